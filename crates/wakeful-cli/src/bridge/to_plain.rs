//! From wakeful to plain REP, ROUTER, PULL and SUB sockets.

use std::error::Error;
use std::time::{Duration, Instant};

use wakeful::{
    Confirmation, ConnectionId, DeclineReason, Event, Outbox, Pressure, Registration, ReplyToken,
    RequestStatus,
};
use zmq::Message;

use super::queue::Queue;
use super::service::Service;
use super::socket::{Awaited, Place, Plain, slices};
use super::{Counts, Direction, Drain, Flags, TIMEOUT};
use crate::lines::{Line, Lines};
use crate::node::answers::Answers;
use crate::node::pace::Pace;

/// How often the bridge looks whether its service is there, and whether callers still wait.
const LOOK_INTERVAL: Duration = Duration::from_millis(10);

/// A server for a plain service. It pauses while its queue is full, and serves only while the service is connected.
pub struct ToService {
    service: Service<Call>,
    registration: Registration,
    timeout: Option<Duration>,
    queue: Queue<Work>,
    answers: Answers,
    looks: Pace,
    is_connected: bool,
    is_paused: bool,
    counts: Counts,
}

enum Work {
    /// It is confirmed when the plain socket has taken it.
    Message(Option<Confirmation>),
    Request(Call),
}

struct Call {
    caller: ConnectionId,
    token: ReplyToken,
    /// `None` if only the caller's own time-out counts.
    deadline: Option<Instant>,
}

impl Call {
    fn is_expired(&self, outbox: &Outbox<'_>, now: Instant) -> bool {
        self.deadline.is_some_and(|at| now >= at)
            || outbox.request_status(&self.token).is_none_or(RequestStatus::is_expired)
    }
}

impl ToService {
    pub fn open(flags: &Flags, place: &Place) -> Result<Self, Box<dyn Error>> {
        Ok(Self {
            service: Service::open(flags, place)?,
            registration: flags
                .mesh
                .clone()
                .map_or(Registration::Server(flags.channel.clone()), Registration::MeshNode),
            timeout: flags.timeout,
            queue: Queue::new(flags.queue()),
            answers: Answers::default(),
            looks: Pace::new(Instant::now(), LOOK_INTERVAL),
            is_connected: false,
            is_paused: false,
            counts: Counts::default(),
        })
    }

    fn decline(&mut self, call: Call, reason: DeclineReason, outbox: &mut Outbox<'_>) {
        self.counts.failed += 1;
        self.answers.give(call.caller, call.token, Err(reason), outbox);
    }

    /// Ends the first record of the queue, which the service has not seen.
    fn refuse_first(&mut self, reason: DeclineReason, outbox: &mut Outbox<'_>) {
        match self.queue.pop() {
            Some((Work::Request(call), _)) => self.decline(call, reason, outbox),
            Some((Work::Message(confirmation), _)) => {
                self.counts.dropped += 1;
                if let Some(confirmation) = confirmation {
                    outbox.confirm_discarded(confirmation);
                }
            }
            None => {}
        }
    }

    /// Passes the queue to the service, until that takes no more.
    fn forward(&mut self, outbox: &mut Outbox<'_>, is_leaving: bool, now: Instant) {
        while let Some((work, record)) = self.queue.front() {
            let slot = match work {
                Work::Message(_) if self.service.send(&slices(record)) => None,
                Work::Message(_) => return,
                Work::Request(call) if is_leaving || call.is_expired(outbox, now) => {
                    self.refuse_first(
                        if is_leaving {
                            DeclineReason::ShuttingDown
                        } else {
                            DeclineReason::DeadlineExceeded
                        },
                        outbox,
                    );
                    continue;
                }
                Work::Request(_) => match self.service.request(&slices(record), &mut self.counts.dropped) {
                    None => return,
                    slot => slot,
                },
            };
            self.counts.forwarded += 1;
            match (self.queue.pop(), slot) {
                (Some((Work::Request(call), _)), Some(slot)) => *slot = Some(call),
                (Some((Work::Message(Some(confirmation)), _)), _) => outbox.confirm(confirmation),
                _ => {}
            }
        }
    }

    fn take_replies(&mut self, outbox: &mut Outbox<'_>) {
        self.service.receive(|call, parts| match call {
            Some(call) => {
                self.counts.replied += 1;
                self.answers.give(call.caller, call.token, Ok(parts), outbox);
            }
            None => self.counts.dropped += 1,
        });
    }

    /// The service may have handled these requests, so the reason must not invite a repeat.
    fn abandon_all(&mut self, outbox: &mut Outbox<'_>) {
        while let Some(call) = self.service.abandon(|_| true) {
            self.decline(call, DeclineReason::DataLost, outbox);
        }
    }

    /// Tells wakeful's callers whether the service is there, so that they can choose another server.
    fn follow_service(&mut self, outbox: &mut Outbox<'_>, lines: &mut Lines, is_draining: bool) {
        // Only room shows that a new connection has passed its handshake.
        let connected =
            self.service.socket.is_connected() && (self.is_connected || self.service.socket.has_room());
        if std::mem::replace(&mut self.is_connected, connected) == connected {
            return;
        }
        // These calls fail only if the state is the wanted one already, or the engine has stopped.
        if !connected {
            let _ = outbox.drain_registration(&self.registration, None);
            self.take_replies(outbox);
            self.abandon_all(outbox);
        } else if !is_draining {
            let _ = (outbox.resume(), outbox.resume_registration(&self.registration));
        }
        lines.print(Line::PlainService { connected });
    }

    fn regulate(&mut self, outbox: &mut Outbox<'_>) {
        // Each change visits all callers, so a pause lasts until the queue is empty.
        let must_pause = if self.is_paused { self.queue.len() > 0 } else { self.queue.is_full() };
        if std::mem::replace(&mut self.is_paused, must_pause) != must_pause {
            outbox.set_pressure(if must_pause { Pressure::Paused } else { Pressure::Running });
        }
    }
}

impl Direction for ToService {
    fn on_event<'a>(&mut self, event: Event<'a>, outbox: &mut Outbox<'_>) -> Option<Event<'a>> {
        self.answers.look_at(&event, outbox);
        let (work, parts) = match event {
            Event::Message { parts, .. } if self.queue.len() == 0 && self.service.send(&parts.slices()) => {
                self.counts.forwarded += 1;
                return None;
            }
            Event::Message { peer, parts, .. } => {
                (Work::Message(outbox.defer_confirmation(peer.connection())), parts)
            }
            Event::Request { peer, parts, token, .. } => {
                let time = self.timeout.or(token.status().time_left.is_none().then_some(TIMEOUT));
                let call = Call {
                    caller: peer.connection(),
                    token: token.claim(),
                    deadline: time.map(|time| Instant::now() + time),
                };
                if !self.service.answers() {
                    self.decline(call, DeclineReason::NotConfigured, outbox);
                    return None;
                }
                (Work::Request(call), parts)
            }
            _ => return Some(event),
        };
        self.queue.push(work, parts.iter().map(Message::from).collect());
        self.regulate(outbox);
        None
    }

    fn pump(&mut self, outbox: &mut Outbox<'_>, lines: &mut Lines, drain: Option<Drain>) -> bool {
        let now = Instant::now();
        self.take_replies(outbox);
        if self.looks.is_due(now) {
            self.follow_service(outbox, lines, drain.is_some());
            while let Some(call) = self.service.abandon(|call| call.is_expired(outbox, now)) {
                self.decline(call, DeclineReason::DeadlineExceeded, outbox);
            }
            self.service.reconnect();
        }
        self.forward(outbox, drain.is_some() || !self.is_connected, now);
        self.regulate(outbox);
        true
    }

    fn awaits<'a>(&'a self, awaited: &mut Awaited<'a>) -> Duration {
        let first = self.queue.front().map(|(work, _)| work);
        self.service.awaits(
            matches!(first, Some(Work::Message(_))),
            matches!(first, Some(Work::Request(_))),
            awaited,
        );
        if self.counts().waiting > 0 { LOOK_INTERVAL } else { Duration::MAX }
    }

    fn give_up(&mut self, outbox: &mut Outbox<'_>) {
        (0..self.queue.len()).for_each(|_| self.refuse_first(DeclineReason::ShuttingDown, outbox));
        self.abandon_all(outbox);
    }

    fn counts(&self) -> Counts {
        let waiting = self.queue.len() + self.service.open_requests();
        Counts { dropped: self.counts.dropped + self.answers.dropped, waiting, ..self.counts }
    }

    fn socket(&self) -> Option<&Plain> {
        Some(&self.service.socket)
    }
}

/// A subscriber that publishes each record again. A PUB socket never waits, and does not tell what it drops.
pub struct ToSubscribers {
    socket: Plain,
    counts: Counts,
}

impl ToSubscribers {
    pub fn open(place: &Place) -> Result<Self, Box<dyn Error>> {
        Ok(Self { socket: place.open(zmq::PUB, false)?, counts: Counts::default() })
    }
}

impl Direction for ToSubscribers {
    fn on_event<'a>(&mut self, event: Event<'a>, _: &mut Outbox<'_>) -> Option<Event<'a>> {
        let Event::Published { topic, parts, .. } = event else { return Some(event) };
        match self.socket.send([topic].into_iter().chain(parts.iter())) {
            Ok(()) => self.counts.forwarded += 1,
            Err(_) => self.counts.dropped += 1,
        }
        None
    }

    fn pump(&mut self, _: &mut Outbox<'_>, _: &mut Lines, _: Option<Drain>) -> bool {
        true
    }

    fn awaits<'a>(&'a self, awaited: &mut Awaited<'a>) -> Duration {
        // Nothing arrives, but the poll lets the socket take new filters, and free the queues of subscribers that are gone.
        awaited.push(self.socket.awaited(zmq::POLLIN));
        Duration::MAX
    }

    fn give_up(&mut self, _: &mut Outbox<'_>) {}

    fn counts(&self) -> Counts {
        self.counts
    }

    fn socket(&self) -> Option<&Plain> {
        Some(&self.socket)
    }
}

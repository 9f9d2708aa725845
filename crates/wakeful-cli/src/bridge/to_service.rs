//! From wakeful to plain REP, ROUTER and PULL sockets: a server that pauses while its queue is full, and serves only while its
//! service is connected.

use std::collections::VecDeque;
use std::error::Error;
use std::time::{Duration, Instant};

use smallvec::SmallVec;
use wakeful::{Confirmation, ConnectionId, DeclineReason, Event, Outbox, Pressure, Registration, ReplyToken};

use super::flags::Receiver;
use super::link::parts_of;
use super::service::Service;
use super::socket::AnyPlain;
use super::{Counts, Direction, Drain, Flags, QUEUE_BYTES_MAX, TIMEOUT, zmtp};
use crate::hosting::answers::{Answer, Answers};
use crate::hosting::pace::Pace;
use crate::lines::{Line, Lines};

const QUEUE_RECORDS_MAX: usize = 1_000;
/// How often a busy bridge looks whether callers still wait.
const REVIEW_INTERVAL: Duration = Duration::from_millis(10);

pub struct ToService {
    service: Service<Call>,
    callers: Callers,
    registration: Registration,
    timeout: Option<Duration>,
    /// What waits for the service, each with its encoded parts.
    queue: VecDeque<(Work, Vec<u8>)>,
    queue_bytes: usize,
    /// The buffers of records that have left the queue.
    spares: Vec<Vec<u8>>,
    reviews: Pace,
    is_connected: bool,
    is_paused: bool,
}

enum Work {
    /// It is confirmed when a link has taken it.
    Message(Option<Confirmation>),
    Request(Call),
}

struct Call {
    caller: ConnectionId,
    token: ReplyToken,
    /// The bridge's own time-out, if it has one.
    deadline: Option<Instant>,
}

#[derive(Default)]
struct Callers {
    answers: Answers,
    counts: Counts,
}

impl Callers {
    fn answer(&mut self, call: Call, answer: Answer<'_>, outbox: &mut Outbox<'_>) {
        *if answer.is_ok() { &mut self.counts.replied } else { &mut self.counts.failed } += 1;
        self.answers.give(call.caller, call.token, answer, outbox);
    }

    /// Declines a call whose time is over. An unsent one must have the time left that it `needs`, and a quarter of all.
    /// Otherwise an overloaded service would get only requests that expire while it handles them.
    fn check(
        &mut self,
        call: Call,
        needs: Option<Duration>,
        outbox: &mut Outbox<'_>,
        now: Instant,
    ) -> Option<Call> {
        let status = outbox.request_status(&call.token).filter(|status| !status.is_expired());
        let left =
            status.and_then(|it| it.time_left).into_iter().chain(call.deadline.map(|at| at - now)).min();
        let reason = match status.zip(left) {
            None | Some((_, Duration::ZERO)) => DeclineReason::DeadlineExceeded,
            Some((status, left))
                if needs.is_some_and(|needs| {
                    left < needs.max(status.waited / 3)
                        || self.answers.bytes_for(call.caller) >= QUEUE_BYTES_MAX
                }) =>
            {
                DeclineReason::CapacityExceeded
            }
            Some(_) => return Some(call),
        };
        self.answer(call, Err(reason), outbox);
        None
    }
}

impl ToService {
    pub fn open(flags: &Flags, kind: Receiver) -> Result<Self, Box<dyn Error>> {
        Ok(Self {
            service: Service::open(flags, kind)?,
            callers: Callers::default(),
            registration: flags
                .mesh
                .clone()
                .map_or(Registration::Server(flags.channel.clone()), Registration::MeshNode),
            timeout: flags.timeout,
            queue: VecDeque::new(),
            queue_bytes: 0,
            spares: Vec::new(),
            reviews: Pace::new(Instant::now(), REVIEW_INTERVAL),
            is_connected: false,
            is_paused: false,
        })
    }

    fn send(&mut self, link: usize, work: Work, parts: &[&[u8]], outbox: &mut Outbox<'_>) {
        match work {
            Work::Message(confirmation) => {
                self.service.send(link, None, parts);
                if let Some(confirmation) = confirmation {
                    outbox.confirm(confirmation);
                }
            }
            Work::Request(call) => {
                let Some(call) = self.callers.check(call, Some(Duration::ZERO), outbox, Instant::now())
                else {
                    return;
                };
                self.service.send(link, Some(call), parts);
            }
        }
        self.callers.counts.forwarded += 1;
    }

    /// Passes the queue to the service, until that takes no more.
    fn forward(&mut self, outbox: &mut Outbox<'_>) {
        while let Some(link) =
            self.queue.front().and_then(|(work, _)| self.service.pick(matches!(work, Work::Message(_))))
        {
            let Some((work, mut record)) = self.queue.pop_front() else { return };
            self.queue_bytes -= record.len();
            self.send(link, work, &parts_of(&record), outbox);
            if record.capacity() <= QUEUE_BYTES_MAX / QUEUE_RECORDS_MAX {
                record.clear();
                self.spares.push(record);
            }
        }
    }

    /// Declines the waiting requests that are overdue, or all of them if their callers had better ask another server.
    fn review_queue(&mut self, is_leaving: bool, outbox: &mut Outbox<'_>, now: Instant) {
        for _ in 0..self.queue.len() {
            let Some((work, record)) = self.queue.pop_front() else { return };
            let kept = match work {
                Work::Request(call) if is_leaving => {
                    self.callers.answer(call, Err(DeclineReason::ShuttingDown), outbox);
                    None
                }
                Work::Request(call) => self
                    .callers
                    .check(call, Some(self.service.reply_time * 3 / 2), outbox, now)
                    .map(Work::Request),
                message @ Work::Message(_) => Some(message),
            };
            match kept {
                Some(work) => self.queue.push_back((work, record)),
                None => self.queue_bytes -= record.len(),
            }
        }
    }

    /// Tells wakeful's callers whether the service is there, so that they can choose another server.
    fn follow_service(&mut self, outbox: &mut Outbox<'_>, lines: &mut Lines, is_draining: bool) {
        let connected = self.service.is_connected();
        if std::mem::replace(&mut self.is_connected, connected) == connected {
            return;
        }
        // These calls fail only if the state is the wanted one already, or the engine has stopped.
        if !connected {
            let _ = outbox.drain_registration(&self.registration, None);
        } else if !is_draining {
            let _ = (outbox.resume(), outbox.resume_registration(&self.registration));
        }
        lines.print(Line::PlainService { connected });
    }

    fn regulate(&mut self, outbox: &mut Outbox<'_>) {
        // Each change visits all callers, so a pause lasts until the queue is half empty.
        let parts = if self.is_paused { 2 } else { 1 };
        let must_pause =
            self.queue.len() >= QUEUE_RECORDS_MAX / parts || self.queue_bytes >= QUEUE_BYTES_MAX / parts;
        if std::mem::replace(&mut self.is_paused, must_pause) != must_pause {
            outbox.set_pressure(if must_pause { Pressure::Paused } else { Pressure::Running });
        }
    }
}

impl Direction for ToService {
    fn on_event<'a>(&mut self, event: Event<'a>, outbox: &mut Outbox<'_>) -> Option<Event<'a>> {
        self.callers.answers.look_at(&event, outbox);
        let free = |is_message| self.queue.is_empty().then(|| self.service.pick(is_message)).flatten();
        let (link, work, parts) = match event {
            Event::Message { peer, parts, .. } => match free(true) {
                None => (None, Work::Message(outbox.defer_confirmation(peer.connection())), parts),
                link => (link, Work::Message(None), parts),
            },
            Event::Request { peer, parts, token, .. } => {
                let time = self.timeout.or(token.status().time_left.is_none().then_some(TIMEOUT));
                let call = Call {
                    caller: peer.connection(),
                    token: token.claim(),
                    deadline: time.map(|time| Instant::now() + time),
                };
                if !self.service.answers() {
                    self.callers.answer(call, Err(DeclineReason::NotConfigured), outbox);
                    return None;
                }
                (free(false), Work::Request(call), parts)
            }
            _ => return Some(event),
        };
        let parts: SmallVec<_, 8> = parts.iter().collect();
        if let Some(link) = link {
            self.send(link, work, &parts, outbox);
        } else {
            let mut record = self.spares.pop().unwrap_or_default();
            zmtp::put_message(&mut record, parts[0], &parts[1..]);
            self.queue_bytes += record.len();
            self.queue.push_back((work, record));
            self.regulate(outbox);
        }
        None
    }

    fn pump(&mut self, outbox: &mut Outbox<'_>, lines: &mut Lines, drain: Option<Drain>) -> bool {
        let now = Instant::now();
        self.service.socket.begin(now);
        self.service.receive(now, |call, parts| match call {
            Some(call) => self.callers.answer(call, parts.ok_or(DeclineReason::InternalFailure), outbox),
            None => self.callers.counts.dropped += 1,
        });
        if self.reviews.is_due(now) {
            self.follow_service(outbox, lines, drain.is_some());
            self.service.review(now, |call| self.callers.check(call, None, outbox, now));
            self.review_queue(drain.is_some() || !self.is_connected, outbox, now);
            // The times of an earlier load say nothing about the next.
            if self.queue.is_empty() && self.service.open_requests() == 0 {
                self.service.reply_time = Duration::ZERO;
            }
        }
        self.forward(outbox);
        // The service may have handled such a request, so the reason must not invite a repeat.
        self.service.finish(now, |call| self.callers.answer(call, Err(DeclineReason::DataLost), outbox));
        self.regulate(outbox);
        true
    }

    fn give_up(&mut self, outbox: &mut Outbox<'_>) {
        self.review_queue(true, outbox, Instant::now());
        for (work, _) in self.queue.drain(..) {
            self.callers.counts.dropped += 1;
            self.callers.counts.cut_off += 1;
            if let Work::Message(Some(confirmation)) = work {
                outbox.confirm_discarded(confirmation);
            }
        }
        self.service.review(Instant::now(), |call| {
            self.callers.answer(call, Err(DeclineReason::DataLost), outbox);
            None
        });
    }

    fn counts(&self) -> Counts {
        let (Callers { answers, counts }, socket) = (&self.callers, &self.service.socket);
        let waiting = self.queue.len() + self.service.open_requests().max(socket.unsent()) + answers.len();
        Counts { dropped: counts.dropped + answers.dropped + socket.dropped, waiting, ..*counts }
    }

    fn socket(&mut self) -> &mut dyn AnyPlain {
        &mut self.service.socket
    }
}

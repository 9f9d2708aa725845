//! Delivers queued events to the host, and orders them against received records.
//!
//! Events such as `Ready` and `Lost` wait in a queue, numbered in order. Records bypass that queue, and go to the
//! handler straight from their buffers. Draining the queue before each record would let a burst of events starve all
//! peers. So three rules apply instead:
//!
//! 1. **A record never overtakes an event that explains it,** such as the `Ready` of its connection. While that event
//!    is queued, the peer gives up its share, and other peers go on.
//! 2. **If the queue was empty when the rotation began, new events go before the next record,** while time is left. An
//!    older backlog gets only the time of the scheduler's events task.
//! 3. **Backpressure.** If the queue is very long and a record's handler adds to it, the next record of that peer waits
//!    for the added events. Otherwise records could cause events faster than the host takes them.

use crate::fanout::PublisherInfo;
use crate::host::{Completion, Event, Host, Outbox, SessionEvent};
use crate::io::{Parts, Taken};
use crate::protocol::session::{closing, output, scan};
use crate::protocol::{flushing, watching};
use crate::rotation::AccountKey;
use crate::state::Core;
use crate::state::events::{BACKLOG_MAX, HostEvent, SessionNews};
use crate::state::ids::ConnectionIx;

use super::batch::Run;
use super::panics;

/// The queue length from which a peer waits for the events that its records cause. Time-outs alone keep up to twice
/// [`BACKLOG_MAX`] events queued, and their handlers may add more. With a lower threshold, they would throttle harmless
/// peers. With a higher one, the queue would take more memory and its events would be older.
const THROTTLE_BACKLOG: usize = 4 * BACKLOG_MAX;

/// A type-erased [`Host`]. Only these two functions are compiled for each type of host, and the rest of a turn only
/// once.
pub(crate) trait AnyHost {
    /// Call this within [`panics::catch`]. Catching in here would copy each event once more.
    fn on_event(&mut self, event: Event<'_>, outbox: &mut Outbox<'_>);

    /// Delivers a run of messages with a single dynamic call. It catches the handler's panics itself.
    fn on_messages(&mut self, run: Run<'_, '_>) -> Taken;
}

impl<H: Host + ?Sized> AnyHost for &mut H {
    fn on_event(&mut self, event: Event<'_>, outbox: &mut Outbox<'_>) {
        H::on_event(self, event, outbox);
    }

    fn on_messages(&mut self, run: Run<'_, '_>) -> Taken {
        run.deliver(*self)
    }
}

/// The host during one rotation.
pub(super) struct ToHost<'a> {
    pub(super) host: &'a mut dyn AnyHost,
    /// Whether the queue was empty when the rotation began, so that new events go before the next record (rule 2).
    are_events_first: bool,
    /// The peer of the next record, if the queue has reached [`THROTTLE_BACKLOG`] (rule 3).
    throttled: Option<AccountKey>,
}

impl<'a> ToHost<'a> {
    pub(super) fn new(core: &Core, host: &'a mut dyn AnyHost) -> Self {
        Self { host, are_events_first: core.events.is_empty(), throttled: None }
    }

    /// Delivers the events that go before a peer's next record. Ends the peer's share if the record must still wait for
    /// an event, or the time is over.
    ///
    /// `update` applies pending topology changes to the peer's connection. It runs again after each event, because any
    /// handler can make such a change.
    #[cold]
    pub(super) fn before_record(&mut self, core: &mut Core, account: AccountKey, update: &dyn Fn(&mut Core)) {
        update(core);
        // Stop at the events queued so far, or a handler that always causes another event would starve the record.
        let last = core.events.last();
        while self.are_events_first && !core.events.is_delivered(last) && has_time(core) {
            deliver_next(core, self.host);
            core.rotation.note_time(core.clock.now());
            update(core);
        }
        if core.awaits_event(account) {
            // `yield_share` needs to know whether the rotation's time is over.
            core.rotation.note_time(core.clock.now());
            core.rotation.yield_share(account);
        } else if !core.rotation.has_time() {
            core.rotation.end_share(account);
        }
        self.throttled = (core.events.len() >= THROTTLE_BACKLOG).then_some(account);
    }

    /// Passes a record to the host. If the peer is throttled, its next record waits for any events that the handler
    /// causes.
    #[inline(always)]
    pub(super) fn pass(&mut self, core: &mut Core, record: Event<'_>) {
        let before = self.throttled.map(|account| (account, core.events.last()));
        panics::catch(&mut Outbox::in_turn(core), |outbox| self.host.on_event(record, outbox));
        let Some((account, last_before)) = before else { return };
        if core.events.last() > last_before {
            core.rotation.await_event(account, core.events.last());
        }
    }

    /// Passes a published record to the host. During that call, `Outbox::sequence` can find its sequence `number` too.
    #[inline(always)]
    pub(super) fn pass_published(
        &mut self,
        core: &mut Core,
        (index, publisher): (ConnectionIx, &PublisherInfo),
        number: u64,
        topic: &[u8],
        parts: Parts<'_>,
    ) {
        core.receiving.published = Some((index, number));
        self.pass(core, Event::Published { publisher, topic, parts, sequence: publisher.sequence(number) });
        core.receiving.published = None;
    }
}

/// Returns whether the rotation has time left. Reads the clock, because the last records may not have been measured.
fn has_time(core: &mut Core) -> bool {
    core.rotation.note_time(core.clock.now());
    core.rotation.has_time()
}

/// Passes every event to the host, including those that its own calls cause. Use this when the engine stops,
/// because no other turn follows.
pub(crate) fn deliver_to_the_last(core: &mut Core, host: &mut dyn AnyHost) {
    deliver_all(core, host);
    panics::resume(core);
}

/// Passes events until none is left, or the handler panics.
pub(super) fn deliver_all(core: &mut Core, host: &mut dyn AnyHost) {
    while !core.events.is_empty() && !core.handler.has_panicked() {
        deliver_next(core, host);
    }
    flushing::flush_open(core);
}

/// Passes the oldest queued event to the host.
pub(super) fn deliver_next(core: &mut Core, host: &mut dyn AnyHost) {
    // `Abandoned` stands for all pending requests of a closed session. It stays at the head of the queue and yields one
    // event for each call, until no request is left. `CallerGone` does the same for the requests of a caller.
    let abandoned = match core.events.first() {
        Some(&HostEvent::Abandoned(key)) => closing::end_request(core, key),
        Some(HostEvent::CallerGone(..)) => watching::report_next(core),
        _ => None,
    };
    let Some(news) = abandoned.or_else(|| core.events.pop()) else { return };
    if let Some(event) = event_of(&news) {
        panics::catch(&mut Outbox::in_turn(core), |outbox| host.on_event(event, outbox));
    }
    match &news {
        // The host may refuse a WebSocket upgrade in this event. So the HTTP response, and any drain notice behind it,
        // have waited until now.
        HostEvent::Session(SessionNews::Opened(session)) if session.request.is_some() => {
            output::flush_soon(&mut core.sessions, session.id.key);
            scan::follow(core, session.id.key);
        }
        _ => {}
    }
}

/// Returns the public form of a queued event, or `None` for a placeholder.
fn event_of(news: &HostEvent) -> Option<Event<'_>> {
    Some(match news {
        HostEvent::Abandoned(_) | HostEvent::CallerGone(..) => return None,
        HostEvent::GivenUp(reply) => Event::GivenUp { reply: *reply },
        HostEvent::StreamWritable(peer, reply) => Event::Writable {
            topology: peer.topology(),
            channel: None,
            peer: Some(peer),
            reply: Some(*reply),
        },
        HostEvent::Session(news) => Event::Session(SessionEvent::of(news)),
        HostEvent::Gap { source, topic, missed } => Event::Gap { publisher: source, topic, missed: *missed },
        HostEvent::CaughtUp { source, filter, run } => {
            Event::CaughtUp { publisher: source, filter: filter.as_deref(), run: *run }
        }
        HostEvent::CatchUpUnsupported(publisher) => Event::CatchUpUnsupported { publisher },
        HostEvent::Subscribers(channel, count) => Event::Subscribers { channel, count: *count },
        HostEvent::Admitted(peer) => Event::Admitted { peer },
        HostEvent::Ready { peer, .. } => Event::Ready { peer },
        HostEvent::StateChanged { peer, state } => Event::StateChanged { peer, state: *state },
        HostEvent::Missed { peer, asks } => Event::Missed { peer, asks: *asks },
        HostEvent::Lost { peer, reason } => Event::Lost { peer, reason: *reason },
        HostEvent::Disconnected { peer, reason, unhandled } => {
            Event::Disconnected { peer, reason: *reason, unhandled: *unhandled }
        }
        HostEvent::PublisherDisconnected(publisher) => Event::PublisherDisconnected { publisher },
        HostEvent::Drained { registration, is_complete } => {
            Event::Drained { registration, is_complete: *is_complete }
        }
        HostEvent::Failed { topology, endpoint, failure, attempt } => {
            Event::Failed { topology, endpoint, failure: *failure, attempt: *attempt }
        }
        HostEvent::Ended { request, why } => {
            Event::Completed { request: *request, outcome: Completion::Unanswered(*why) }
        }
        HostEvent::PeerWritable(peer) => {
            Event::Writable { topology: peer.topology(), channel: None, peer: Some(peer), reply: None }
        }
        HostEvent::ChannelWritable(topology, channel) => {
            Event::Writable { topology, channel: Some(channel), peer: None, reply: None }
        }
        HostEvent::DescriptorsExhausted => Event::DescriptorsExhausted,
        HostEvent::DescriptorsFree { lasted } => Event::DescriptorsFree { lasted: *lasted },
        HostEvent::PublisherReady { source: publisher, .. } => Event::PublisherReady { publisher },
        HostEvent::PublisherLost { source, reason } => {
            Event::PublisherLost { publisher: source, reason: *reason }
        }
        &HostEvent::Stopped { unfinished, is_complete } => Event::Stopped { unfinished, is_complete },
        HostEvent::Stalled { unwatched } => Event::Stalled { unwatched: *unwatched },
    })
}

//! The host as a turn sees it: passes the waiting events to it, and decides which of them go before a record.

use crate::host::{Completion, Event, Host, Outbox, SessionEvent};
use crate::protocol::flushing;
use crate::protocol::session::{closing, output, scan};
use crate::rotation::AccountKey;
use crate::state::Core;
use crate::state::events::{BACKLOG_MAX, HostEvent, SessionNews};

use super::batch::Run;
use super::panics;

/// A host of any type. Only these two functions are compiled for each.
pub(crate) trait AnyHost {
    /// Call this within [`panics::catch`]. Catching in here would copy each event once more.
    fn on_event(&mut self, event: Event<'_>, outbox: &mut Outbox<'_>);

    fn on_messages(&mut self, run: Run<'_, '_>) -> (u32, u64, bool);
}

impl<H: Host + ?Sized> AnyHost for &mut H {
    fn on_event(&mut self, event: Event<'_>, outbox: &mut Outbox<'_>) {
        H::on_event(self, event, outbox);
    }

    fn on_messages(&mut self, run: Run<'_, '_>) -> (u32, u64, bool) {
        run.deliver(*self)
    }
}

/// The host during one rotation.
pub(super) struct ToHost<'a> {
    pub(super) host: &'a mut dyn AnyHost,
    /// Whether new events go before the next record. Events that were left waiting get only the time of their own task, or
    /// they could starve all records.
    are_events_first: bool,
    /// The peer of the next record, if very many events wait.
    throttled: Option<AccountKey>,
}

impl<'a> ToHost<'a> {
    pub(super) fn new(core: &Core, host: &'a mut dyn AnyHost) -> Self {
        Self { host, are_events_first: core.events.is_empty(), throttled: None }
    }

    /// Passes the events that go before the next record of a peer. Ends the peer's share if one is left that explains its
    /// records, or the time is over. `update` lets its connection follow a scan, which each handler can begin.
    #[cold]
    pub(super) fn make_way(&mut self, core: &mut Core, account: AccountKey, update: &dyn Fn(&mut Core)) {
        update(core);
        let last = core.events.last();
        while self.are_events_first && !core.events.is_delivered(last) && has_time(core) {
            deliver_next(core, self.host);
            core.rotation.note_time(core.clock.now());
            update(core);
        }
        if core.awaits_event(account) {
            core.rotation.note_time(core.clock.now());
            core.rotation.yield_share(account);
        } else if !core.rotation.has_time() {
            core.rotation.end_share(account);
        }
        // Time-outs, and the events that their handlers cause, must not reach this alone.
        self.throttled = (core.events.len() >= 4 * BACKLOG_MAX).then_some(account);
    }

    /// Passes a record. If its handler adds to a long queue of events, the next record of its peer waits for them.
    #[inline(always)]
    pub(super) fn pass(&mut self, core: &mut Core, record: Event<'_>) {
        let before = self.throttled.map(|account| (account, core.events.last()));
        panics::catch(&mut Outbox::in_turn(core), |outbox| self.host.on_event(record, outbox));
        if let Some((account, _)) = before.filter(|(_, last)| core.events.last() > *last) {
            core.rotation.await_event(account, core.events.last());
        }
    }
}

/// Reads the clock, because the last records may not have been measured.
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

/// Passes the first event to the host.
pub(super) fn deliver_next(core: &mut Core, host: &mut dyn AnyHost) {
    let abandoned = match core.events.first() {
        Some(&HostEvent::Abandoned(key)) => closing::end_request(core, key),
        _ => None,
    };
    let Some(news) = abandoned.or_else(|| core.events.pop()) else { return };
    if let Some(event) = event_of(&news) {
        panics::catch(&mut Outbox::in_turn(core), |outbox| host.on_event(event, outbox));
    }
    match &news {
        // The answer to its upgrade has waited for this, and so has the notice of a drain.
        HostEvent::Session(SessionNews::Opened(session)) if session.request.is_some() => {
            output::flush_soon(&mut core.sessions, session.id.key);
            scan::follow(core, session.id.key);
        }
        _ => {}
    }
}

fn event_of(news: &HostEvent) -> Option<Event<'_>> {
    Some(match news {
        HostEvent::Abandoned(_) => return None,
        HostEvent::Session(news) => Event::Session(SessionEvent::of(news)),
        HostEvent::Gap { source, topic, missed } => Event::Gap { publisher: source, topic, missed: *missed },
        HostEvent::CaughtUp { source, filter } => {
            Event::CaughtUp { publisher: source, filter: filter.as_deref() }
        }
        HostEvent::CatchUpUnsupported(publisher) => Event::CatchUpUnsupported { publisher },
        HostEvent::Subscribers(channel, count) => Event::Subscribers { channel, count: *count },
        HostEvent::Admitted(peer) => Event::Admitted { peer },
        HostEvent::Ready(peer) => Event::Ready { peer },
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
            Event::Writable { topology: peer.topology(), channel: None, peer: Some(peer) }
        }
        HostEvent::ChannelWritable(topology, channel) => {
            Event::Writable { topology, channel: Some(channel), peer: None }
        }
        HostEvent::DescriptorsExhausted => Event::DescriptorsExhausted,
        HostEvent::DescriptorsFree { lasted } => Event::DescriptorsFree { lasted: *lasted },
        HostEvent::PublisherReady { source: publisher, .. } => Event::PublisherReady { publisher },
        HostEvent::PublisherLost { source, reason } => {
            Event::PublisherLost { publisher: source, reason: *reason }
        }
        HostEvent::Stopped(unfinished) => Event::Stopped { unfinished: *unfinished },
        HostEvent::Stalled { unwatched } => Event::Stalled { unwatched: *unwatched },
    })
}

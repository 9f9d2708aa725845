//! Passes the waiting events to the host.

use crate::host::{Completion, Event, Host, Outbox, SessionEvent};
use crate::protocol::flushing;
use crate::protocol::session::closing;
use crate::state::Core;
use crate::state::events::HostEvent;
use crate::state::events::SessionNews;

/// Passes the pending events to the host. If the host's own calls cause further events, the next call of this
/// function passes them on.
#[inline]
pub(super) fn deliver<H: Host + ?Sized>(core: &mut Core, host: &mut H) {
    if !core.events.is_empty() {
        deliver_all(core, host);
    }
}

/// Passes every event to the host, including those that its own calls cause. Use this when the engine stops,
/// because no other turn follows.
pub(crate) fn deliver_to_the_last<H: Host + ?Sized>(core: &mut Core, host: &mut H) {
    while !core.events.is_empty() {
        deliver(core, host);
    }
}

#[cold]
fn deliver_all<H: Host + ?Sized>(core: &mut Core, host: &mut H) {
    core.schedule.events_owed = core.events.len();
    while core.schedule.events_owed > 0 {
        deliver_next(core, host);
    }
    flushing::flush_open(core);
}

/// Passes the first event to the host.
pub(super) fn deliver_next<H: Host + ?Sized>(core: &mut Core, host: &mut H) {
    core.schedule.note_change();
    let closed = match core.events.front() {
        Some(HostEvent::Session(SessionNews::Closed(session, ..))) => Some(session.id.key),
        _ => None,
    };
    let news = closed.and_then(|key| closing::end_request(core, key)).or_else(|| {
        core.schedule.events_owed = core.schedule.events_owed.saturating_sub(1);
        core.events.pop_front()
    });
    if let Some(news) = news {
        host.on_event(event_of(&news), &mut Outbox::in_turn(core));
    }
}

fn event_of(news: &HostEvent) -> Event<'_> {
    match news {
        HostEvent::Session(news) => Event::Session(SessionEvent::of(news)),
        HostEvent::Gap { source, topic, missed } => Event::Gap { publisher: source, topic, missed: *missed },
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
        HostEvent::PublisherReady(publisher) => Event::PublisherReady { publisher },
        HostEvent::PublisherLost { source, reason } => {
            Event::PublisherLost { publisher: source, reason: *reason }
        }
        HostEvent::Stopped(unfinished) => Event::Stopped { unfinished: *unfinished },
        HostEvent::Stalled { unwatched } => Event::Stalled { unwatched: *unwatched },
    }
}

//! What the other crates of this project share with the library. It is no part of the API, so they need its exact
//! version.

use std::time::Duration;

pub use crate::clock::TestClock;
pub use crate::collections::fair_queue::{FairQueue, Flow};
use crate::engine::Engine;
pub use crate::engine::{OfferFlowControl, with_test_clock};
use crate::error::RegisterError;
use crate::host::{Host, Outbox};
#[cfg(unix)]
pub use crate::io::Binding;
pub use crate::io::direct::handshake;
pub use crate::io::{Backlog, forks};
pub use crate::layer::{
    Answer, Answers, Caller, Goal, Load, Patience, Share, Shares, Source, Start, Ticket, Unread, WaitQueue,
    count_unsent, note_wait, place_wait_max, spares,
};
pub use crate::logs::deferral::{Deferrable, Deferral};
use crate::name::ChannelName;
use crate::protocol::fanout::publishing;
use crate::requests::ReplyToken;
use crate::snapshot::Reach;
#[cfg(feature = "tls")]
pub use crate::tls::{certified_key, pem, server_verifier, x509};
use crate::wire::agreement::Format;
use crate::wire::numbered::TOPICS_MAX;
pub use crate::wire::zmtp;

/// Lets an outbox write when it is dropped, as if `deferred_flush` were off. Unlike `Outbox::flush`, this keeps a strict
/// budget, and leaves older backlogs to the turns.
#[inline]
pub fn flush_at_drop(outbox: &mut Outbox<'_>) {
    outbox.is_urgent = true;
}

/// Returns whether records wait for the next turn because of `deferred_flush`.
pub fn has_deferred(engine: &Engine) -> bool {
    engine.has_deferred()
}

/// Lets a helper turn the engine for a host that may hang. While that `is_absent`, its peers can still judge it, and no feed is read.
pub fn set_absent(engine: &mut Engine, is_absent: bool) {
    crate::protocol::absence::set(&mut engine.outbox().core, is_absent);
}

/// Returns [`Counters::published_dropped`](crate::Counters::published_dropped), which a handler of `Event::Stopped` cannot get from a snapshot.
pub fn published_dropped(outbox: &Outbox<'_>) -> u64 {
    outbox.core.io.dropped()
}

/// Makes the next [`Engine::stop`] end the publishers too. They would otherwise keep the deadline of a drain, and drop their queues after
/// `Event::Stopped`.
pub fn shorten_drain(engine: &mut Engine) {
    engine.shorten_drain();
}

/// Returns what has not reached its peer's machine yet. This costs a system call for each connection.
pub fn backlog(engine: &Engine) -> Backlog {
    engine.backlog()
}

/// Stops an engine with the wait of a drop, but for at most `time_max`, and passes the last events to a host.
pub fn stop_for_good<H: Host + ?Sized>(engine: &mut Engine, time_max: Duration, mut host: &mut H) {
    engine.stop_for_good(time_max, &mut host);
}

/// Does what [`Engine::unregister_sessions`] does, for an interface whose caller names the role.
///
/// # Errors
///
/// `UnknownChannel` if no registration of that role has the name, and `ShuttingDown`.
pub fn unregister_session_end(
    engine: &mut Engine,
    channel: &ChannelName,
    is_listener: bool,
) -> Result<(), RegisterError> {
    engine.unregister_session_end(channel, is_listener)
}

/// Returns what [`Engine::reach`] does.
pub fn reach(outbox: &Outbox<'_>, channel: &ChannelName, topic: &[u8]) -> Option<Reach> {
    Reach::of(&outbox.core, channel, topic)
}

/// Returns the length of the longest filter of any subscriber that matches a topic. libzmq shows no filters.
pub fn longest_filter(outbox: &Outbox<'_>, channel: &ChannelName, topic: &[u8]) -> Option<usize> {
    outbox.core.io.longest_filter(publishing::socket_id(&outbox.core, channel)?, topic)
}

/// Returns how many new topics the numbered publisher of a channel can still take.
pub fn topics_left(outbox: &Outbox<'_>, channel: &ChannelName) -> usize {
    publishing::topics(&outbox.core, channel).map_or(0, |topics| TOPICS_MAX - topics.len())
}

/// Returns whether the record that the host is handling comes from a [numbered](crate::Publisher::numbered) publisher,
/// whose topics are limited. A sequence number does not show that, because an agreed connection has those too.
pub fn is_publisher_numbered(outbox: &Outbox<'_>) -> bool {
    let connection = outbox.core.receiving.published.and_then(|(index, _)| outbox.core.table.get(index));
    connection.is_some_and(|it| it.feed_is(|feed| feed.format() == Format::Numbered))
}

/// How often tokio and Python check the requests that wait for a worker. A request is declined in the last quarter of its time-out
/// at the latest, so with more, time-outs of 200 ms could run out first. With less, a busy server would wake more often.
pub const CHECK_INTERVAL: Duration = Duration::from_millis(25);

/// Returns whether [`Engine::watch_request`] would cause its event at once.
pub fn is_given_up(engine: &Engine, token: &ReplyToken) -> bool {
    engine.is_given_up(token)
}

/// Declines a request that takes no pieces, although its handler has only those. The token is dead afterwards.
pub fn refuse_plain_caller(outbox: &mut Outbox<'_>, token: &ReplyToken) {
    crate::protocol::calls::decline_open(
        &mut outbox.core,
        token,
        crate::wire::DeclineReason::InvalidOperation,
    );
}

/// Returns whether `check_request` could come to decline a request only because time passes.
#[inline]
pub fn needs_checks(token: &ReplyToken) -> bool {
    token.has_rules
}

/// The private parsers, for `crates/fuzz`.
pub mod parsers {
    pub use crate::collections::pool::Pool;
    pub use crate::endpoint::Scheme;
    use crate::endpoint::{Endpoint, EndpointError};
    pub use crate::flow::Assembly;
    use crate::secret::Secret;
    use crate::wire::RejectReason;
    use crate::wire::session::{OwnedPacket, Packet};
    pub use crate::wire::{
        Admission, AdmissionChange, BEACON_PAYLOAD, FanoutRecord, KeptAdmission, RESERVED_TOPIC, Record,
        agreement, batch, calls, classify, credit, limit, numbered, session, streams,
    };

    // A public method of these types would become part of the API, so functions stand in.

    pub fn check_endpoint(text: &str) -> Result<(), EndpointError> {
        Endpoint::check(text)
    }

    pub fn exact_endpoint(text: &str) -> Result<Endpoint, EndpointError> {
        Endpoint::exact(text)
    }

    pub fn owned_packet(packet: Packet<'_>) -> OwnedPacket {
        OwnedPacket::of(packet)
    }

    pub fn presented_secret(secret: &Secret) -> &str {
        secret.presented()
    }

    pub fn accepts_secret(secret: &Secret, shown: &[u8]) -> bool {
        secret.accepts(shown)
    }

    /// Returns the reject that a record earns if it is malformed.
    pub fn reject_reason(head: &[u8], parts: usize) -> Option<RejectReason> {
        RejectReason::for_malformed(head, &Record::parse(head, parts).err()?)
    }
}

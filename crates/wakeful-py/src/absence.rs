//! The hint for a program that loses peers because it does not run its engine, as when it publishes and then sleeps.

use std::time::Duration;

use wakeful as w;

use crate::inbox::Inbox;

/// Peers give up on an engine that is silent for this long. So a connection that ends after a shorter absence has another cause.
pub(crate) const HARMFUL: Duration = Duration::from_secs(10);

/// Turns after an absence of this `length`, and logs the hint if a peer has gone or has abandoned its handshake. Returns whether one has.
#[cold]
pub(crate) fn report_harm(
    engine: &mut w::Engine,
    inbox: &mut Inbox,
    length: Duration,
    has_event_loop: bool,
) -> bool {
    let before = engine.snapshot();
    // An event loop sleeps until the first peer comes, and neglects nobody by that.
    if has_event_loop && ready_peers(&before) == 0 {
        return false;
    }
    // The first turn finds the connections that have ended, and accepts those that wait. The second finds whose diallers have left.
    for _ in 0..2 {
        // The caller's own turn reports a failed poller.
        let _ = engine.turn(inbox);
        let after = engine.snapshot();
        if ready_peers(&after) < ready_peers(&before)
            || after.counters.failed_handshakes > before.counters.failed_handshakes
        {
            log::warn!(
                target: "wakeful::hint",
                "a peer gave up while the program did not run the engine for {length:.0?}; create the engine with \
                 `thread=True` if the program sleeps or computes between its calls"
            );
            return true;
        }
    }
    false
}

fn ready_peers(snapshot: &w::Snapshot) -> usize {
    snapshot.topologies.iter().map(|it| it.ready).sum()
}

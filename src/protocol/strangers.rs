//! Tells the host why a listener has closed a connection in its handshake. No event does, because anyone can connect.

use std::fmt::Display;
use std::time::Duration;

use crate::clock::ClockTime;
use crate::logs::{About, Anonymous, Level, Line, Logs, anonymous};
use crate::state::hints::StrangerLines;
use crate::state::peer::Failure;
use crate::tls::TlsFailure;

/// A listener logs each kind of misconduct at most once in this time. Scanners reach a public port all day.
const LINES_APART: Duration = Duration::from_secs(60);

#[derive(Debug, Clone, Copy)]
pub(crate) enum Misconduct {
    /// The peer has sent something else than this protocol.
    Garbage(&'static str),
    /// Its time is over, or a full listener needs its slot.
    Stall,
    Tls(TlsFailure),
}

/// Logs the misconduct of a peer of the listener `name`, unless such a line is recent.
#[cold]
pub(crate) fn log(
    (logs, now): (&mut Logs, ClockTime),
    name: &(impl Anonymous + Display),
    lines: &mut StrangerLines,
    what: Misconduct,
) {
    let next_at = match what {
        Misconduct::Garbage(_) => &mut lines.garbage,
        Misconduct::Stall => &mut lines.stall,
        Misconduct::Tls(_) => &mut lines.tls,
    };
    if now < *next_at {
        return;
    }
    *next_at = now.plus(LINES_APART);
    let mut warn = |line: Line<'_>| logs.line(now, About::Stranger, Level::Warn, line);
    match what {
        Misconduct::Garbage(protocol) => {
            warn(anonymous!("{}: a connection is closed, because it does not speak {}", name, protocol));
        }
        Misconduct::Stall => {
            warn(anonymous!("{}: a connection is closed, because it has stalled in its handshake", name));
        }
        Misconduct::Tls(failure) => {
            warn(anonymous!("{}: an accepted connection fails: {}", name, Failure::Tls(failure)));
        }
    }
}

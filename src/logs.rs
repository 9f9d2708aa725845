//! The host's log. This module owns the log targets and their limits, and it alone writes log lines. If no
//! logger wants a level, a line costs one comparison. Lines of `Info` and above name no RID, endpoint or
//! connection (contract §9). The types see to that: such a line is a [`Line`], whose values are all [`Anonymous`]. Only a
//! *detail* is free text, and it has the level `Debug`.

#[doc(hidden)]
pub(crate) mod deferral;

use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

pub(crate) use log::Level;

use self::deferral::Deferrable;
use crate::clock::ClockTime;

/// The most lines of one target in one [`INTERVAL`]. The line that reports the number of omitted lines counts
/// towards this limit.
const LINES_MAX: u32 = 10;
const INTERVAL: Duration = Duration::from_secs(1);

/// A value whose text can name no peer and no address. `state/stats/log_text.rs` lists these types.
pub(crate) trait Anonymous {}

/// A text that names no peer and no address.
#[derive(Clone, Copy)]
pub(crate) struct Line<'a>(fmt::Arguments<'a>);

/// Makes a [`Line`] as `format_args!` would, of [`Anonymous`] values. `concat!` keeps the text from capturing any other.
macro_rules! anonymous {
    ($text:literal $(, $value:expr)* $(,)?) => {
        $crate::logs::Line::unchecked(format_args!(concat!($text) $(, $crate::logs::checked(&$value))*))
    };
}
pub(crate) use anonymous;

pub(crate) fn checked<T: Anonymous + ?Sized>(value: &T) -> &T {
    value
}

impl<'a> Line<'a> {
    /// Only [`anonymous!`] may call this.
    pub(crate) fn unchecked(text: fmt::Arguments<'a>) -> Self {
        Self(text)
    }
}

/// A text that a function puts together from [`Line`]s.
pub(crate) struct Composed<F: Fn(&mut dyn FnMut(Line<'_>) -> fmt::Result) -> fmt::Result>(pub(crate) F);

impl<F: Fn(&mut dyn FnMut(Line<'_>) -> fmt::Result) -> fmt::Result> Anonymous for Composed<F> {}

impl<F: Fn(&mut dyn FnMut(Line<'_>) -> fmt::Result) -> fmt::Result> fmt::Display for Composed<F> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0(&mut |line| f.write_fmt(line.0))
    }
}

/// The subject of a line, which selects its target. The targets' names are stable.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum About {
    /// Connections and publishers that are admitted, ready, late or lost.
    Connection,
    /// Failed attempts to connect.
    Intent,
    /// Registrations that begin or end, and their service registries.
    Topology,
    /// The host: its state, its turns, its handlers, its file descriptors.
    Host,
    /// Records that break the protocol.
    Record,
    /// sessions.
    Session,
    /// Peers that look like plain ZeroMQ sockets.
    Plain,
    /// Connections that a listener closes in their handshake.
    Stranger,
    /// This host's own certificates and authorities.
    Tls,
    /// Mistakes of the host that have done harm. Only a [`Hint`] writes these.
    Hint,
}

const ALL: [About; 10] = [
    About::Connection,
    About::Intent,
    About::Topology,
    About::Host,
    About::Record,
    About::Session,
    About::Plain,
    About::Stranger,
    About::Tls,
    About::Hint,
];

impl About {
    const fn target(self) -> &'static str {
        match self {
            Self::Connection => "wakeful::connection",
            Self::Intent => "wakeful::intent",
            Self::Topology => "wakeful::topology",
            Self::Host => "wakeful::host",
            Self::Record => "wakeful::record",
            Self::Session => "wakeful::session",
            Self::Plain => "wakeful::plain",
            Self::Stranger => "wakeful::stranger",
            Self::Tls => "wakeful::tls",
            Self::Hint => "wakeful::hint",
        }
    }
}

/// The number of lines that each target has written.
#[derive(Debug)]
pub(crate) struct Logs {
    /// Indexed by [`About`].
    allowances: [Allowance; ALL.len()],
}

#[derive(Debug, Clone, Copy)]
struct Allowance {
    since: ClockTime,
    lines: u32,
}

impl Logs {
    pub(crate) fn new(now: ClockTime) -> Self {
        Self { allowances: [Allowance { since: now, lines: 0 }; ALL.len()] }
    }

    /// Writes a line, unless its level is off or its target has reached the limit.
    pub(crate) fn line(&mut self, now: ClockTime, about: About, level: Level, line: Line<'_>) {
        if self.may(now, about, level) {
            write(about, level, line);
        }
    }

    /// Writes a line of `Debug`, which may name anything.
    pub(crate) fn detail(&mut self, now: ClockTime, about: About, text: fmt::Arguments<'_>) {
        self.line(now, about, Level::Debug, Line(text));
    }

    /// Writes a line about a change. If `Debug` is on, a second line names the peer or the endpoint.
    pub(crate) fn change(
        &mut self,
        now: ClockTime,
        about: About,
        level: Level,
        what: Line<'_>,
        whom: &dyn fmt::Display,
    ) {
        if self.may(now, about, level) {
            write(about, level, what);
            self.detail(now, about, format_args!("that is {whom}"));
        }
    }

    fn may(&mut self, now: ClockTime, about: About, level: Level) -> bool {
        if !is_read(about, level) {
            return false;
        }
        let Allowance { since, lines } = &mut self.allowances[about as usize];
        if now.since(*since) >= INTERVAL {
            let left_out = lines.saturating_sub(LINES_MAX);
            if left_out > 0 {
                write(about, level, anonymous!("{} more lines were left out", left_out));
            }
            (*since, *lines) = (now, u32::from(left_out > 0));
        }
        *lines += 1;
        *lines <= LINES_MAX
    }
}

/// A warning that names a mistake of the host and its remedy. It is written once in the life of its owner, a registration or an engine.
///
/// Give a hint only for harm that the engine has observed, so that a correct program gets none. docs/troubleshooting.md lists them all.
#[derive(Debug, Default)]
pub(crate) struct Hint {
    is_given: AtomicBool,
}

impl Hint {
    /// Writes the line, unless this hint was given before. A hint that no logger reads stays pending, for a logger that comes later.
    #[cold]
    pub(crate) fn give(&self, line: Line<'_>) {
        if !self.is_given.load(Ordering::Relaxed) && is_read(About::Hint, Level::Warn) {
            self.is_given.store(true, Ordering::Relaxed);
            write(About::Hint, Level::Warn, line);
        }
    }
}

/// Returns true if logging is off at all levels.
pub(crate) fn are_off() -> bool {
    log::max_level() == log::LevelFilter::Off
}

/// Returns whether the host's logger reads this target and level. While the log is off, this costs one comparison.
fn is_read(about: About, level: Level) -> bool {
    level <= log::max_level() && guarded(|| log::log_enabled!(target: about.target(), level)).unwrap_or(false)
}

/// Writes one line without the limit. Callers use this only for lines that cannot repeat.
pub(crate) fn write(about: About, level: Level, line: Line<'_>) {
    guarded(|| log::log!(logger: Deferrable, target: about.target(), level, "{}", Escaped(line.0)));
}

/// Escapes control characters. A name may have them, and they would end the line or command a terminal.
struct Escaped<T>(T);

impl fmt::Display for Escaped<fmt::Arguments<'_>> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::write(&mut Escaped(f), self.0)
    }
}

impl fmt::Write for Escaped<&mut fmt::Formatter<'_>> {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        text.chars().try_for_each(|each| {
            if each.is_control() {
                write!(self.0, "{}", each.escape_debug())
            } else {
                self.0.write_char(each)
            }
        })
    }
}

/// Calls the host's logger. If the logger panics, the turn still has to finish.
fn guarded<T>(call: impl FnOnce() -> T) -> Option<T> {
    catch_unwind(AssertUnwindSafe(call)).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_can_neither_end_a_line_nor_command_a_terminal() {
        let name = "é\n\u{1b}[2J";
        assert_eq!(Escaped(format_args!("{name}: ready")).to_string(), r"é\n\u{1b}[2J: ready");
    }
}

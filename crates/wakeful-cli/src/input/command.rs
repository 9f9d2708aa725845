//! The commands on a node's standard input.

use std::path::PathBuf;
use std::time::Duration;

use wakeful::{ChannelName, Weight};

use super::{Cause, decode, first_word, legible, unquoted};

/// A command to a running node.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
#[expect(missing_docs, reason = "each is the command of its name")]
pub enum Command {
    Prepare,
    Resume,
    Relocate(Option<Duration>),
    Drain(Option<Duration>),
    Pause,
    Run,
    Weight(ChannelName, Weight),
    Allow(PathBuf),
    Keys(PathBuf),
    Secret(PathBuf),
    Snapshot,
    Stop,
    Reload,
    CloseUntrusted,
}

/// Reads one line. A blank line and a comment are no command.
///
/// # Errors
///
/// The command is unknown, or an argument is malformed.
pub fn command(line: &[u8]) -> Result<Option<Command>, Cause> {
    let line = decode(line);
    let (verb, rest) = first_word(&line);
    if verb.is_empty() || verb.starts_with('#') {
        return Ok(None);
    }
    let words: Vec<&str> = legible(rest)?.split_whitespace().collect();
    Ok(Some(match (legible(verb)?.to_ascii_lowercase().as_str(), &words[..]) {
        ("prepare", []) => Command::Prepare,
        ("resume", []) => Command::Resume,
        ("relocate", _) => Command::Relocate(seconds(rest)?),
        ("drain", _) => Command::Drain(seconds(rest)?),
        ("pause", []) => Command::Pause,
        ("run", []) => Command::Run,
        ("weight", [channel, weight]) => Command::Weight(channel.parse()?, weight.parse()?),
        ("allow", [_, ..]) => Command::Allow(unquoted(rest).into()),
        ("keys", [_, ..]) => Command::Keys(unquoted(rest).into()),
        ("secret", [_, ..]) => Command::Secret(unquoted(rest).into()),
        ("reload", []) => Command::Reload,
        ("close-untrusted", []) => Command::CloseUntrusted,
        ("snapshot", []) => Command::Snapshot,
        ("stop", []) => Command::Stop,
        _ => return Err(Cause::NoCommand),
    }))
}

fn seconds(text: &str) -> Result<Option<Duration>, Cause> {
    if text.is_empty() {
        return Ok(None);
    }
    let number = crate::time::fractional_seconds(text);
    // The bound keeps the deadline within the range of the clock.
    let number = number.filter(|number| *number <= f64::from(u32::MAX));
    number.and_then(|number| Duration::try_from_secs_f64(number).ok()).map(Some).ok_or(Cause::Seconds)
}

//! The engine's log on standard error.

use std::fmt::Display;

use log::LevelFilter;

use crate::output::say;

pub const CERTIFICATES: &str = "wakeful::tls";
pub const HINTS: &str = "wakeful::hint";
pub const PLAIN_PEERS: &str = "wakeful::plain";
pub const STRANGERS: &str = "wakeful::stranger";

/// The advice of the engine's hints and errors, and what a user of the command can do instead.
const ADVICE: &[(&str, &str)] = &[
    ("`queue_bytes_max`", "--queue-bytes"),
    ("`queue_records_max`", "--queue-records"),
    ("`message_bytes_max`", "--message-bytes"),
    ("`allow_origin`", "--allow-origin"),
    ("`numbered`", "--numbered"),
    ("`classic`", "--classic"),
    ("`publisher_channel`", "--publisher-channel"),
    ("report_caught_up", "--once"),
    (", or wait for room with `try_publish` (`publish_wait` in tokio and Python)", ""),
    ("turn off `shed_load`", "add --no-shed-load"),
    ("turn on `shed_load`", "leave out --no-shed-load"),
    ("`shared_memory_bytes_max`", "--shared-memory"),
];

pub enum Logger {
    Verbose,
    /// Only the warnings of these targets, which no other output has.
    Warnings(&'static [&'static str]),
}

impl Logger {
    pub fn install(&'static self) {
        if log::set_logger(self).is_ok() {
            log::set_max_level(if matches!(self, Self::Verbose) {
                LevelFilter::Debug
            } else {
                LevelFilter::Warn
            });
        }
    }
}

impl log::Log for Logger {
    fn enabled(&self, metadata: &log::Metadata<'_>) -> bool {
        match self {
            Self::Verbose => metadata.target().starts_with("wakeful"),
            Self::Warnings(targets) => targets.contains(&metadata.target()),
        }
    }

    fn log(&self, record: &log::Record<'_>) {
        match self {
            _ if !self.enabled(record.metadata()) => {}
            Self::Verbose => say!("{} {}", record.level(), text_of(record)),
            Self::Warnings(_) => say!("warning: {}", text_of(record)),
        }
    }

    fn flush(&self) {}
}

fn text_of(record: &log::Record<'_>) -> String {
    if record.target() == HINTS { with_flags(record.args()) } else { record.args().to_string() }
}

/// Returns a message of the engine, with the command's flags in place of the library's settings.
pub fn with_flags(message: &impl Display) -> String {
    ADVICE.iter().fold(message.to_string(), |text, (setting, flag)| text.replace(setting, flag))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_hint_names_flags_instead_of_settings() {
        let text = |target| {
            let hint = format_args!("raise `shared_memory_bytes_max`");
            text_of(&log::Record::builder().target(target).args(hint).build())
        };
        assert_eq!(text(HINTS), "raise --shared-memory");
        assert_eq!(text(PLAIN_PEERS), "raise `shared_memory_bytes_max`");
    }
}

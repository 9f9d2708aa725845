//! The engine's log on standard error.

use log::LevelFilter;

use crate::output::say;

pub const CERTIFICATES: &str = "wakeful::tls";
pub const HINTS: &str = "wakeful::hint";
pub const PLAIN_PEERS: &str = "wakeful::plain";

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
            Self::Verbose => say!("{} {}", record.level(), record.args()),
            Self::Warnings(_) => say!("warning: {}", record.args()),
        }
    }

    fn flush(&self) {}
}

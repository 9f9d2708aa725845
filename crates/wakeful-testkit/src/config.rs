//! The settings that many tests vary, as a plain struct.

use std::time::Duration;

use wakeful::EngineBuilder;

/// Some settings of an engine. [`EngineBuilder`] documents them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Config {
    pub share_bytes_max: u64,
    pub share_time_max: Duration,
    pub receiving_time_max: Duration,
    pub queue_frames_max: u16,
    pub pause_records_max: u32,
    pub pause_bytes_max: u64,
    pub snapshot_entries_max: u32,
    pub connections_max: u32,
    pub requests_max: u32,
    pub replies_max: u32,
    pub retry_wait_max: Duration,
    pub seed: Option<u64>,
}

impl Default for Config {
    /// Returns the defaults that the engine's API docs state.
    fn default() -> Self {
        Self {
            share_bytes_max: 256 << 10,
            share_time_max: Duration::from_micros(250),
            receiving_time_max: Duration::from_millis(2),
            queue_frames_max: 128,
            pause_records_max: 10_000,
            pause_bytes_max: 64 << 20,
            snapshot_entries_max: 10_000,
            connections_max: 10_000,
            requests_max: 65_536,
            replies_max: 65_536,
            retry_wait_max: Duration::from_secs(5),
            seed: None,
        }
    }
}

impl Config {
    /// Returns a builder with the settings that the test has changed. The others keep the engine's own defaults.
    pub fn builder(self) -> EngineBuilder {
        let (mut builder, default) = (EngineBuilder::new(), Self::default());
        macro_rules! set_if_changed {
            ($($setting:ident),+) => {$(
                if self.$setting != default.$setting {
                    builder = builder.$setting(self.$setting);
                }
            )+};
        }
        set_if_changed!(share_bytes_max, share_time_max, receiving_time_max, queue_frames_max);
        set_if_changed!(pause_records_max, pause_bytes_max, snapshot_entries_max, connections_max);
        set_if_changed!(requests_max, replies_max, retry_wait_max);
        self.seed.into_iter().fold(builder, EngineBuilder::seed)
    }
}

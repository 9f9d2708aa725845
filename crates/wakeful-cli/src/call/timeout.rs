//! The value of `--timeout`. A bare number counts milliseconds, and users often mean seconds.

use std::str::FromStr;
use std::time::Duration;

use crate::time;

/// A shorter time-out is no reason to suspect the peer or the network.
const SHORT: Duration = Duration::from_millis(200);

#[derive(Clone, Copy)]
pub struct Timeout {
    pub time: Duration,
    has_unit: bool,
}

impl FromStr for Timeout {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        Ok(Self { time: time::millis(text)?, has_unit: text.contains(char::is_alphabetic) })
    }
}

impl Timeout {
    pub fn is_short(self) -> bool {
        self.time < SHORT
    }

    /// Returns the words that follow an error which this time-out has caused. There are none unless seconds were probably meant.
    pub fn advice(self) -> String {
        if self.has_unit || !self.is_short() {
            return String::new();
        }
        let millis = self.time.div_duration_f64(Duration::from_millis(1));
        format!("; the command had to succeed within {millis} ms: for seconds, write --timeout {millis}s")
    }
}

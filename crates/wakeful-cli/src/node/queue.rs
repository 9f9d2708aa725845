//! The flags that bound a publisher's queue for each subscriber.

use std::error::Error;

use clap::Args;
use wakeful::{Engine, Publisher, Transport};

use crate::connection::ConnectionFlags;
use crate::errors::usage;
use crate::size;

#[derive(Args)]
pub struct QueueFlags {
    /// The most bytes that wait for one subscriber, such as 256M. A record of over a quarter of that is refused. It needs --recommended and the direct transport [default: 64M, for records of any size].
    #[arg(long, value_name = "BYTES", requires = "recommended", conflicts_with = "queue_records")]
    #[arg(value_parser = |text: &str| size::within(text, 128 << 10..=1 << 40))]
    queue_bytes: Option<u64>,
    /// Bound that queue in records instead. It holds up to twice as many, however large they are [default where bytes cannot be counted: 1000; in a bridge 10000].
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(2..=1_000_000))]
    queue_records: Option<u32>,
    /// What a bridge takes instead of the engine's default.
    #[arg(skip)]
    pub default_records: Option<u32>,
}

impl QueueFlags {
    pub fn are_given(&self) -> bool {
        self.queue_bytes.is_some() || self.queue_records.is_some()
    }

    pub fn bound(&self, publisher: Publisher, counts_bytes: bool) -> Result<Publisher, Box<dyn Error>> {
        match self.queue_bytes {
            Some(bytes) if counts_bytes => {
                Ok(publisher.queue_bytes_max(bytes, u32::try_from(bytes / 4).unwrap_or(u32::MAX)))
            }
            Some(_) => {
                Err(usage("on libzmq and with --keep-latest, a queue counts records: give --queue-records"))
            }
            None => {
                let records = self.queue_records.or(self.default_records.filter(|_| !counts_bytes));
                Ok(records.into_iter().fold(publisher, Publisher::queue_records_max))
            }
        }
    }
}

/// Returns whether the engine bounds a publisher's queues in bytes, unless the command sets a bound in records.
pub fn counts_bytes(flags: &ConnectionFlags, engine: &Engine) -> bool {
    flags.recommended && engine.transport() == Transport::Direct
}

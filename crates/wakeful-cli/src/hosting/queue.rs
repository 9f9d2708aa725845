//! The flags that bound a publisher's queue for each subscriber.

use std::error::Error;

use clap::Args;
use wakeful::{Engine, Publisher, Transport};

use crate::errors::usage;
use crate::size;

#[derive(Args)]
pub struct QueueFlags {
    /// The most bytes that wait for one subscriber, 16K to 1024G. It needs the direct transport [default: 64M; with --keep-latest 1G].
    #[arg(long, value_name = "BYTES", conflicts_with = "queue_records")]
    #[arg(value_parser = |text: &str| size::within(text, 16 << 10..=1 << 40))]
    queue_bytes: Option<u64>,
    /// On libzmq, the most records that wait for one subscriber, 2 to 1000000. The queue holds up to twice as many, however large they are, and with --numbered a batch counts as one [default: 1000; in a bridge 10000].
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(2..=1_000_000))]
    queue_records: Option<u32>,
    /// What a bridge takes instead of the engine's default on libzmq.
    #[arg(skip)]
    pub default_records: Option<u32>,
}

impl QueueFlags {
    pub fn are_given(&self) -> bool {
        self.queue_bytes.is_some() || self.queue_records.is_some()
    }

    pub fn bound(&self, publisher: Publisher, engine: &Engine) -> Result<Publisher, Box<dyn Error>> {
        let is_direct = engine.transport() == Transport::Direct;
        // The engine would ask for a limit on the size of a record, which the command does not have.
        if self.queue_bytes.is_some() && !is_direct {
            return Err(usage("libzmq cannot count bytes: give --queue-records, or --transport direct"));
        }
        let records = self.queue_records.or(self.default_records.filter(|_| !is_direct));
        let publisher = self.queue_bytes.into_iter().fold(publisher, Publisher::queue_bytes_max);
        Ok(records.into_iter().fold(publisher, Publisher::queue_records_max))
    }
}

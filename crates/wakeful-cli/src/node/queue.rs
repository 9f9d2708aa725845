//! The flags that bound a publisher's queue for each subscriber.

use std::error::Error;

use clap::Args;
use wakeful::{Engine, Publisher, Transport};

use crate::errors::usage;
use crate::node::flags::PublisherFlags;
use crate::size;

#[derive(Args)]
pub struct QueueFlags {
    /// The most bytes that wait for one subscriber, 128K to 1024G. It needs the direct transport [default: 64M].
    #[arg(long, value_name = "BYTES", conflicts_with = "queue_records")]
    #[arg(value_parser = |text: &str| size::within(text, 128 << 10..=1 << 40))]
    queue_bytes: Option<u64>,
    /// Bound that queue in records instead, 2 to 1000000. It holds up to twice as many, however large they are, and with --numbered a batch counts as one [default where bytes are not counted: 1000; in a bridge 10000].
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

    pub fn bound(
        &self,
        publisher: Publisher,
        engine: &Engine,
        flags: &PublisherFlags,
    ) -> Result<Publisher, Box<dyn Error>> {
        let records = match self.queue_bytes {
            Some(_) if engine.transport() != Transport::Direct => {
                return Err(usage("libzmq cannot count bytes: give --queue-records, or --transport direct"));
            }
            Some(_) if flags.keep_latest => {
                return Err(usage("--keep-latest counts records: give --queue-records"));
            }
            Some(_) => None,
            None if engine.transport() == Transport::Direct => self.queue_records,
            None => self.queue_records.or(self.default_records),
        };
        let publisher = self.queue_bytes.into_iter().fold(publisher, Publisher::queue_bytes_max);
        Ok(records.into_iter().fold(publisher, Publisher::queue_records_max))
    }
}

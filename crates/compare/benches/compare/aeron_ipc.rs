//! Aeron's IPC, with exclusive publications. The server embeds the media driver, which only moves the publishers' limits and cleans
//! their buffers. A receiver reads the fragments of a large message in place, without assembling them.

use std::ffi::CString;

use wakeful_benchkit::job::{Job, Library, Sink, Source, Trips, announce, read_all};

use crate::aeron::{Aeron, End};

const THERE: i32 = 1;
const BACK: i32 = 2;
/// The driver has no core of its own, so the server runs it after this many polls or bytes.
const POLLS_MAX: usize = 10_000;
const BYTES_MAX: usize = 128 << 10;

pub enum AeronIpc {
    Default,
    /// The largest fragments, and terms so short that they stay in the cache.
    Compact,
}

impl AeronIpc {
    fn channel(&self, job: Job) -> CString {
        match self {
            Self::Default => c"aeron:ipc".into(),
            Self::Compact => {
                CString::new(format!("aeron:ipc?mtu=65504|term-length={}", (8 * job.bytes).max(1 << 20)))
                    .unwrap()
            }
        }
    }
}

impl Library for AeronIpc {
    fn supports(&self, job: Job) -> bool {
        job.spins || !job.has_requests()
    }

    fn can_spin(&self) -> bool {
        true
    }

    fn has_ipc(&self) -> bool {
        true
    }

    fn serve(&self, job: Job, mut sink: Sink) {
        let mut end = Aeron::Default.start();
        let input = end.subscribe(&self.channel(job), THERE);
        let replies = job.has_requests().then(|| end.publish(&self.channel(job), BACK));
        announce(end.folder.clone());
        let mut received = 0;
        loop {
            let before = received;
            for _ in 0..POLLS_MAX {
                let take = |fragment: &[u8], _| {
                    received += fragment.len();
                    match &replies {
                        Some(replies) => end.offer(replies, fragment),
                        None if fragment.len() == job.bytes || received % job.bytes == 0 => {
                            sink.take(fragment)
                        }
                        None => read_all(fragment),
                    }
                };
                input.poll_fn(take, 256).unwrap();
                if received - before >= BYTES_MAX {
                    break;
                }
            }
            end.work();
            if received > 0 {
                end.unlink();
            }
        }
    }

    fn stream(&self, job: Job, folder: &str, mut source: Source) {
        let end = End::join(folder);
        let output = end.publish(&self.channel(job), THERE);
        loop {
            let (record, count) = source.burst();
            (0..count).for_each(|_| end.offer(&output, record));
            end.work();
        }
    }

    fn ask(&self, job: Job, folder: &str, trips: &mut Trips) {
        let end = End::join(folder);
        let replies = end.subscribe(&self.channel(job), BACK);
        let requests = end.publish(&self.channel(job), THERE);
        end.until(|| replies.is_connected().then_some(()));
        let payload = job.payload();
        while trips.due().is_some() {
            end.offer(&requests, &payload);
            end.work();
            while replies.poll_fn(|reply, _| read_all(reply), 1).unwrap() == 0 {}
            trips.replied();
        }
    }
}

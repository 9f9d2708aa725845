//! Aeron: UDP on loopback, with exclusive publications. Each process embeds a media driver in C, and runs it on the
//! application's thread, so that two ends need only two cores. Aeron has no blocking calls, so both ends always spin.

use std::ffi::{CStr, CString};
use std::net::UdpSocket;
use std::{fs, process};

use rusteron_media_driver::bindings::aeron_threading_mode_t::AERON_THREADING_MODE_INVOKER;
use rusteron_media_driver::{
    Aeron as Client, AeronContext, AeronDriver, AeronDriverContext, AeronExclusivePublication,
    AeronSubscription, Handlers,
};
use wakeful_benchkit::job::{Job, Library, Sink, Source, Traffic, Trips, announce};

const STREAM: i32 = 1;

pub enum Aeron {
    Default,
    /// Datagrams as large as TCP's segments on loopback, and a window of 2 MiB.
    Wide,
}

pub struct End {
    client: Client,
    driver: Option<AeronDriver>,
    /// The folder of the shared memory, until it is removed.
    pub folder: Option<String>,
}

fn channel(address: &str) -> CString {
    CString::new(format!("aeron:udp?endpoint={address}")).unwrap()
}

impl Aeron {
    pub fn start(&self) -> End {
        let folder = format!("/dev/shm/wakeful-bench-{}", process::id());
        let path = CString::new(folder.clone()).unwrap();
        let settings = AeronDriverContext::new().unwrap();
        settings.set_dir(&path).unwrap();
        settings.set_threading_mode(AERON_THREADING_MODE_INVOKER).unwrap();
        // As in Aeron's own samples, the buffers cause no page faults later.
        settings.set_term_buffer_sparse_file(false).unwrap();
        if matches!(self, Self::Wide) {
            settings.set_mtu_length(65_504).unwrap();
            settings.set_socket_so_rcvbuf(2 << 20).unwrap();
            settings.set_rcv_initial_window_length(2 << 20).unwrap();
        }
        let driver = AeronDriver::new(&settings).unwrap();
        driver.start(true).unwrap();
        driver.main_do_work().unwrap();
        End { driver: Some(driver), folder: Some(folder.clone()), ..End::join(&folder) }
    }
}

impl End {
    /// Becomes a client of the driver in this folder.
    pub fn join(folder: &str) -> Self {
        let settings = AeronContext::new().unwrap();
        settings.set_dir(&CString::new(folder).unwrap()).unwrap();
        settings.set_use_conductor_agent_invoker(true).unwrap();
        settings.set_pre_touch_mapped_memory(true).unwrap();
        let client = Client::new(&settings).unwrap();
        client.start().unwrap();
        Self { client, driver: None, folder: None }
    }

    pub fn work(&self) {
        if let Some(driver) = &self.driver {
            driver.main_do_work().unwrap();
        }
        self.client.main_do_work().unwrap();
    }

    pub fn until<T>(&self, mut poll: impl FnMut() -> Option<T>) -> T {
        loop {
            match poll() {
                Some(result) => return result,
                None => self.work(),
            }
        }
    }

    pub fn subscribe(&self, channel: &CStr, stream: i32) -> AeronSubscription {
        let adding = self.client.async_add_subscription(channel, stream, Handlers::NONE, Handlers::NONE);
        let adding = adding.unwrap();
        self.until(|| adding.poll().unwrap())
    }

    pub fn publish(&self, channel: &CStr, stream: i32) -> AeronExclusivePublication {
        let adding = self.client.async_add_exclusive_publication(channel, stream).unwrap();
        self.until(|| adding.poll().unwrap())
    }

    pub fn offer(&self, publication: &AeronExclusivePublication, record: &[u8]) {
        self.until(|| {
            publication.offer(record).map_err(|error| assert!(error.is_retryable(), "{error:?}")).ok()
        });
    }

    /// The parent kills this process, so it removes its files as soon as all of them are mapped.
    pub fn unlink(&mut self) {
        if let Some(folder) = self.folder.take() {
            fs::remove_dir_all(folder).unwrap();
        }
    }
}

impl Library for Aeron {
    /// Larger messages would need reassembly.
    fn supports(&self, job: Job) -> bool {
        job.spins || matches!(job.traffic, Traffic::Bursts | Traffic::Singles) && job.bytes <= 1 << 10
    }

    fn can_spin(&self) -> bool {
        matches!(self, Self::Default)
    }

    fn serve(&self, job: Job, mut sink: Sink) {
        let free = [(); 2].map(|()| UdpSocket::bind("127.0.0.1:0").unwrap());
        let [there, back] = free.map(|socket| socket.local_addr().unwrap().to_string());
        let mut end = self.start();
        let (input, replies) = (
            end.subscribe(&channel(&there), STREAM),
            job.has_requests().then(|| end.publish(&channel(&back), STREAM)),
        );
        announce([format!("{there},{back}")]);
        loop {
            end.work();
            let take = |record: &[u8], _| match &replies {
                Some(replies) => end.offer(replies, record),
                None => sink.take(record),
            };
            if input.poll_fn(take, 4_096).unwrap() > 0 {
                end.unlink();
            }
        }
    }

    fn stream(&self, _: Job, endpoint: &str, mut source: Source) {
        let mut end = self.start();
        let output = end.publish(&channel(endpoint.split_once(',').unwrap().0), STREAM);
        end.unlink();
        loop {
            let (record, count) = source.burst();
            (0..count).for_each(|_| end.offer(&output, record));
            end.work();
        }
    }

    fn ask(&self, job: Job, endpoint: &str, trips: &mut Trips) {
        let ((there, back), mut end, payload) =
            (endpoint.split_once(',').unwrap(), self.start(), job.payload());
        let (replies, requests) =
            (end.subscribe(&channel(back), STREAM), end.publish(&channel(there), STREAM));
        while trips.due().is_some() {
            end.offer(&requests, &payload);
            end.until(|| (replies.poll_fn(|_, _| {}, 1).unwrap() > 0).then_some(()));
            trips.replied();
            end.unlink();
        }
    }
}

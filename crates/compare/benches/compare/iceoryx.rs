//! iceoryx2: publish-subscribe on its single-threaded IPC service, set up as in its own benchmark. A sender copies its payload into a
//! loaned sample, and waits for a full subscriber. A receiver spins, except in round trips that sleep, which use an event service.

use iceoryx2::port::listener::Listener;
use iceoryx2::port::notifier::Notifier;
use iceoryx2::port::publisher::Publisher;
use iceoryx2::port::subscriber::Subscriber;
use iceoryx2::prelude::*;
use iceoryx2::service::port_factory::{event, publish_subscribe};
use wakeful_benchkit::job::{Job, Library, Sink, Source, Trips, announce, read_all};

/// How many samples a subscriber of a stream can queue. Few stay in the cache, and many absorb delays.
pub struct Iceoryx(pub usize);

/// One direction.
struct Channel {
    samples: publish_subscribe::PortFactory<ipc::Service, [u8], ()>,
    events: Option<event::PortFactory<ipc::Service>>,
    bytes: usize,
}

struct Output(Publisher<ipc::Service, [u8], ()>, Option<Notifier<ipc::Service>>);
struct Input(Subscriber<ipc::Service, [u8], ()>, Option<Listener<ipc::Service>>);

/// Makes a node, which also removes the files of killed ones.
pub fn node() -> Node<ipc::Service> {
    set_log_level(LogLevel::Error);
    NodeBuilder::new().signal_handling_mode(SignalHandlingMode::Disabled).create().unwrap()
}

impl Iceoryx {
    /// Opens the channels to and from a server.
    fn channels(&self, node: &Node<ipc::Service>, job: Job, server: &str) -> [Channel; 2] {
        ["there", "back"].map(|direction| {
            let name = ServiceName::new(&format!("{server}/{direction}")).unwrap();
            let samples = node
                .service_builder(&name)
                .publish_subscribe::<[u8]>()
                .max_publishers(1)
                .max_subscribers(1)
                .history_size(0)
                .subscriber_max_buffer_size(if job.has_requests() { 1 } else { self.0 })
                .enable_safe_overflow(job.has_requests());
            let sleeps = job.has_requests() && !job.spins;
            Channel {
                samples: samples.open_or_create().unwrap(),
                events: sleeps.then(|| node.service_builder(&name).event().open_or_create().unwrap()),
                bytes: job.bytes,
            }
        })
    }
}

impl Channel {
    fn output(&self) -> Output {
        let publisher = self.samples.publisher_builder().initial_max_slice_len(self.bytes);
        Output(
            publisher.backpressure_strategy(BackpressureStrategy::RetryUntilDelivered).create().unwrap(),
            self.events.as_ref().map(|it| it.notifier_builder().create().unwrap()),
        )
    }

    fn input(&self) -> Input {
        Input(
            self.samples.subscriber_builder().create().unwrap(),
            self.events.as_ref().map(|it| it.listener_builder().create().unwrap()),
        )
    }
}

impl Output {
    fn send(&self, record: &[u8]) {
        self.0.loan_slice_uninit(record.len()).unwrap().write_from_slice(record).send().unwrap();
        if let Some(notifier) = &self.1 {
            notifier.notify().unwrap();
        }
    }
}

impl Input {
    fn receive(&self, take: impl FnOnce(&[u8])) {
        loop {
            if let Some(listener) = &self.1 {
                listener.blocking_wait(|_| {}).unwrap();
            }
            if let Some(sample) = self.0.receive().unwrap() {
                return take(&sample);
            }
        }
    }
}

impl Library for Iceoryx {
    fn supports(&self, job: Job) -> bool {
        if job.has_requests() { self.0 == 4 } else { self.0 * job.bytes <= 64 << 20 }
    }

    fn can_spin(&self) -> bool {
        true
    }

    fn has_ipc(&self) -> bool {
        true
    }

    fn serve(&self, job: Job, mut sink: Sink) {
        let name = format!("wakeful-bench-{}", std::process::id());
        let node = node();
        let [there, back] = self.channels(&node, job, &name);
        let input = there.input();
        let replies = job.has_requests().then(|| back.output());
        announce([name]);
        loop {
            input.receive(|record| match &replies {
                Some(replies) => replies.send(record),
                None => sink.take(record),
            });
        }
    }

    fn stream(&self, job: Job, endpoint: &str, mut source: Source) {
        let node = node();
        let [there, _] = self.channels(&node, job, endpoint);
        let output = there.output();
        loop {
            let (record, count) = source.burst();
            (0..count).for_each(|_| output.send(record));
        }
    }

    fn ask(&self, job: Job, endpoint: &str, trips: &mut Trips) {
        let node = node();
        let [there, back] = self.channels(&node, job, endpoint);
        let replies = back.input();
        let requests = there.output();
        let payload = job.payload();
        while trips.due().is_some() {
            requests.send(&payload);
            replies.receive(read_all);
            trips.replied();
        }
    }
}

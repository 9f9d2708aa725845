//! zenoh: peers over TCP on loopback, without scouting. Publishers are declared and block under congestion.
//! What must not wait for a batch is sent express, and the server handles samples in callbacks.

use std::net::TcpListener;
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use wakeful_benchkit::job::{Job, Library, Sink, Source, Trips, announce};
use zenoh::handlers::FifoChannel;
use zenoh::pubsub::Publisher;
use zenoh::qos::CongestionControl;
use zenoh::query::ConsolidationMode;
use zenoh::{Config, Session, Wait};

#[derive(PartialEq, Eq)]
pub enum Zenoh {
    /// A request is a sample, and so is its reply.
    Samples,
    /// The same in express mode. Only for pipelined requests, because single ones always use it.
    ExpressSamples,
    /// Requests are queries. Only for pipelined ones.
    Queries,
}

fn open(listen: &[&str], connect: &[&str]) -> Session {
    let mut config = Config::default();
    for (key, value) in [
        ("mode", "'peer'"),
        ("scouting/multicast/enabled", "false"),
        ("scouting/gossip/enabled", "false"),
        ("scouting/delay", "0"),
        // Without this list, a peer listens on all interfaces.
        ("listen/endpoints", &format!("{listen:?}")),
        ("connect/endpoints", &format!("{connect:?}")),
    ] {
        config.insert_json5(key, value).unwrap();
    }
    zenoh::open(config).wait().unwrap()
}

fn publisher(session: &Session, key: &'static str, is_express: bool) -> Publisher<'static> {
    session
        .declare_publisher(key)
        .congestion_control(CongestionControl::Block)
        .express(is_express)
        .wait()
        .unwrap()
}

/// Returns a publisher that has found the server's subscriber. Earlier samples would be dropped.
fn to_server(session: &Session, is_express: bool) -> Publisher<'static> {
    let publisher = publisher(session, "out", is_express);
    while !publisher.matching_status().wait().unwrap().matching() {
        thread::sleep(Duration::from_millis(1));
    }
    publisher
}

impl Zenoh {
    fn is_express(&self, job: Job) -> bool {
        *self == Self::ExpressSamples || !job.is_pipelined()
    }
}

impl Library for Zenoh {
    fn supports(&self, job: Job) -> bool {
        job.sockets() == 1 && (*self == Self::Samples || job.is_pipelined())
    }

    fn serve(&self, job: Job, mut sink: Sink) {
        let free = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
        let endpoint = format!("tcp/{free}");
        let session = open(&[&endpoint], &[]);
        let back = publisher(&session, "back", self.is_express(job));
        let subscriber = session.declare_subscriber("out").callback_mut(move |sample| {
            if job.has_requests() {
                back.put(sample.payload().clone()).wait().unwrap();
            } else {
                // A large payload lies in several slices. The sink reads only its start, so they are not joined.
                sink.take(sample.payload().slices().next().unwrap());
            }
        });
        subscriber.background().wait().unwrap();
        let queryable = session.declare_queryable("ask").callback(|query| {
            // This fails when the parent has killed the asker.
            _ = query.reply("ask", query.payload().unwrap().clone()).wait();
        });
        queryable.background().wait().unwrap();
        announce([endpoint]);
        loop {
            thread::park();
        }
    }

    fn stream(&self, _: Job, endpoint: &str, mut source: Source) {
        let session = open(&[], &[endpoint]);
        let publisher = to_server(&session, source.pause.is_some());
        loop {
            let (record, count) = source.burst();
            (0..count).for_each(|_| publisher.put(record).wait().unwrap());
            source.sleep();
        }
    }

    fn ask(&self, job: Job, endpoint: &str, trips: &mut Trips) {
        let session = open(&[], &[endpoint]);
        let payload = job.payload();
        if *self == Self::Queries {
            return query(&session, &payload, trips);
        }
        let replies = session.declare_subscriber("back").with(FifoChannel::new(2_048)).wait().unwrap();
        let publisher = to_server(&session, self.is_express(job));
        while let Some(count) = trips.due() {
            (0..count).for_each(|_| publisher.put(&payload[..]).wait().unwrap());
            replies.recv().unwrap();
            trips.replied();
            replies.drain().for_each(|_| trips.replied());
        }
    }
}

fn query(session: &Session, payload: &[u8], trips: &mut Trips) {
    let querier = session.declare_querier("ask").consolidation(ConsolidationMode::None).wait().unwrap();
    while !querier.matching_status().wait().unwrap().matching() {
        thread::sleep(Duration::from_millis(1));
    }
    let (replied, replies) = mpsc::channel();
    while let Some(count) = trips.due() {
        for _ in 0..count {
            let replied = replied.clone();
            let query = querier.get().payload(payload).callback(move |reply| _ = replied.send(reply));
            query.wait().unwrap();
        }
        for reply in [replies.recv().unwrap()].into_iter().chain(replies.try_iter()) {
            reply.into_result().unwrap();
            trips.replied();
        }
    }
}

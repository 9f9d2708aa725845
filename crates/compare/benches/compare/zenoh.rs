//! zenoh: peers over TCP on loopback, without scouting. Publishers are declared and block under congestion.
//! What must not wait for a batch is sent express, and the server handles samples in callbacks.

use std::net::TcpListener;
use std::thread;
use std::time::Duration;

use wakeful_benchkit::job::{Job, Library, Sink, Source, Trips, announce};
use zenoh::pubsub::Publisher;
use zenoh::qos::CongestionControl;
use zenoh::{Config, Session, Wait};

pub struct Zenoh;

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

impl Library for Zenoh {
    fn supports(&self, job: Job) -> bool {
        job.sockets() == 1
    }

    fn serve(&self, job: Job, mut sink: Sink) {
        let free = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
        let endpoint = format!("tcp/{free}");
        let session = open(&[&endpoint], &[]);
        let back = publisher(&session, "back", true);
        let subscriber = session.declare_subscriber("out").callback_mut(move |sample| {
            if job.has_requests() {
                back.put(sample.payload().clone()).wait().unwrap();
            } else {
                // A large payload lies in several slices. The sink reads only its start, so they are not joined.
                sink.take(sample.payload().slices().next().unwrap());
            }
        });
        subscriber.background().wait().unwrap();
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
        let replies = session.declare_subscriber("back").wait().unwrap();
        let (publisher, payload) = (to_server(&session, true), job.payload());
        while trips.due().is_some() {
            publisher.put(&payload[..]).wait().unwrap();
            replies.recv().unwrap();
            trips.replied();
        }
    }
}

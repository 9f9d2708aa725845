//! The round trip of a session, beside the bare loops that it could at best be.

use std::net::{TcpListener, TcpStream};

use tungstenite::{Bytes, Message};
use wakeful_benchkit::contest::Show::{P50, P99};
use wakeful_benchkit::contest::{Column, Contest, Row};
use wakeful_benchkit::job::{Job, Library, Sink, Source, Traffic, Trips, announce};
use wakeful_benchkit::session::Session;
use wakeful_benchkit::tcp::{Tcp, without_delay};

const TRIP: Job = Job::new(Traffic::Closed(1), 64);

pub const CONTEST: Contest = Contest {
    name: "sessions",
    unit: "round trip of 64 B, µs",
    rounds: 5,
    columns: &[
        Column("session", "session over TCP", &[&Session("tcp")]),
        Column("tcp", "TCP with a poller", &[&Tcp::Polled]),
        Column("websocket", "session over WebSocket", &[&Session("ws")]),
        Column("tungstenite", "tungstenite with a poller", &[&Tungstenite]),
    ],
    versus: &["tcp"],
    rows: &[Row("trip", "p50", TRIP, P50), Row("trip", "p99", TRIP, P99)],
};

/// Binary messages over a socket that waits in a poller.
struct Tungstenite;

/// tungstenite zeroes its whole read buffer before each read, so the default of 128 KiB is slower.
fn config() -> Option<tungstenite::protocol::WebSocketConfig> {
    tungstenite::protocol::WebSocketConfig::default().read_buffer_size(4 << 10).into()
}

impl Library for Tungstenite {
    fn supports(&self, job: Job) -> bool {
        job.traffic == Traffic::Closed(1)
    }

    fn serve(&self, job: Job, _: Sink) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        announce([listener.local_addr().unwrap().to_string()]);
        let stream = without_delay(listener.accept().unwrap().0);
        let mut socket = tungstenite::accept_with_config(stream, config()).unwrap();
        let mut wait = Tcp::Polled.waiter(job, socket.get_ref());
        while let Ok(message) = socket.read() {
            socket.send(message).unwrap();
            wait();
        }
    }

    fn stream(&self, _: Job, _: &str, _: Source) {
        unreachable!("only round trips are supported");
    }

    fn ask(&self, job: Job, endpoint: &str, trips: &mut Trips) {
        let stream = without_delay(TcpStream::connect(endpoint).unwrap());
        let (mut socket, _) =
            tungstenite::client::client_with_config(format!("ws://{endpoint}"), stream, config()).unwrap();
        let (payload, mut wait) = (Bytes::from(job.payload()), Tcp::Polled.waiter(job, socket.get_ref()));
        while trips.due().is_some() {
            socket.send(Message::Binary(payload.clone())).unwrap();
            wait();
            assert_eq!(socket.read().unwrap().len(), payload.len());
            trips.replied();
        }
    }
}

//! What does the engine add to rustls, and what does a crowd of handshakes do to its other peers?
#![expect(clippy::disallowed_methods, reason = "a bench measures time")]

mod crowd;

use std::io::{BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use wakeful_benchkit::tcp::Tcp;

use rustls::{ClientConfig, ClientConnection, Connection, ServerConnection};
use wakeful::{Engine, EngineBuilder, Tls};
use wakeful_benchkit::contest::Show::{P50, Rate};
use wakeful_benchkit::contest::{Column, Contest, Row};
use wakeful_benchkit::engine::{self, await_ready, channel};
use wakeful_benchkit::job::{Job, Library, Sink, Source, Traffic, Trips, announce};
use wakeful_benchkit::process::play_role;
use wakeful_testkit::tls::{USUAL, address, anonymous_dialler};

const TRIP: Job = Job::new(Traffic::Closed(1), 64);

const TLS: Contest = Contest {
    name: "tls",
    unit: "under TLS",
    rounds: 5,
    columns: &[
        Column("wakeful", "wakeful, direct", &[&Secured(None), &Secured(Some(16 << 20))]),
        Column("rustls", "bare rustls", &[&Bare(0, Tcp::Blocking), &Bare(256 << 10, Tcp::Blocking)]),
        Column("polled", "rustls with a poller", &[&Bare(0, Tcp::Polled)]),
    ],
    versus: &["rustls"],
    rows: &[
        Row("trip", "round trip p50, µs", TRIP, P50),
        Row("1k", "1 KiB, thousand messages a second", Job::new(Traffic::Bursts, 1 << 10), Rate),
        Row("64k", "64 KiB, thousand messages a second", Job::new(Traffic::Bursts, 64 << 10), Rate),
    ],
};

fn main() {
    play_role(|role| {
        TLS.play(role);
        crowd::play(role);
    });
    TLS.print();
    crowd::print();
}

/// Puts the authority of this process behind an endpoint, as one word.
fn with_authority(endpoint: &str) -> String {
    format!("{endpoint}#{}", USUAL.0.pem.replace(' ', "_").replace('\n', "~"))
}

/// Returns the endpoint and the authority of such a word.
fn split(word: &str) -> (&str, String) {
    let (endpoint, authority) = word.split_once('#').unwrap();
    (endpoint, authority.replace('_', " ").replace('~', "\n"))
}

/// Two engines, with the default window or this one.
struct Secured(Option<u32>);

impl Secured {
    fn engine(&self, tls: Tls) -> Engine {
        let builder = EngineBuilder::new().tls(tls);
        self.0.into_iter().fold(builder, EngineBuilder::window_bytes_max).build().unwrap()
    }

    fn dial(&self, word: &str) -> Engine {
        let (endpoint, authority) = split(word);
        let mut engine = self.engine(Tls::new().authorities(authority).unwrap());
        engine::dial(&mut engine, "client", endpoint);
        await_ready(&mut engine, 1);
        engine
    }
}

impl Library for Secured {
    fn supports(&self, job: Job) -> bool {
        self.0.is_none() || job.bytes >= 4 << 10
    }

    fn serve(&self, job: Job, sink: Sink) {
        let mut engine = self.engine(USUAL.1.shown());
        announce([with_authority(&engine::listen(&mut engine))]);
        engine::serve(&mut engine, job, sink);
    }

    fn stream(&self, job: Job, endpoint: &str, source: Source) {
        engine::stream(&mut self.dial(endpoint), (&channel()).into(), job, source);
    }

    fn ask(&self, job: Job, endpoint: &str, trips: &mut Trips) {
        engine::ask(&mut self.dial(endpoint), (&channel()).into(), job, trips);
    }
}

/// rustls without framing, on a socket that waits as this one does. It reads the socket by itself, or through a buffer of this size.
struct Bare(usize, Tcp);

struct Link(Connection, BufReader<TcpStream>);

impl Bare {
    fn link(&self, mut connection: Connection, mut socket: TcpStream) -> Link {
        socket.set_nodelay(true).unwrap();
        connection.set_buffer_limit(None);
        connection.complete_io(&mut socket).unwrap();
        Link(connection, BufReader::with_capacity(self.0, socket))
    }

    fn dial(&self, word: &str) -> Link {
        let (endpoint, authority) = split(word);
        let (connection, socket) = connect(endpoint, &anonymous_dialler(&authority));
        self.link(connection.into(), socket)
    }
}

fn connect(endpoint: &str, config: &Arc<ClientConfig>) -> (ClientConnection, TcpStream) {
    let to = address(&endpoint.parse().unwrap());
    (ClientConnection::new(config.clone(), to.ip().into()).unwrap(), TcpStream::connect(to).unwrap())
}

/// Each call returns `None` once the parent has ended the other process.
impl Link {
    fn write(&mut self, bytes: &[u8]) -> Option<()> {
        self.0.writer().write_all(bytes).ok()?;
        while self.0.wants_write() {
            self.0.write_tls(self.1.get_mut()).ok()?;
        }
        Some(())
    }

    fn read(&mut self, mut into: &mut [u8]) -> Option<()> {
        while !into.is_empty() {
            if let Ok(bytes @ 1..) = self.0.reader().read(into) {
                into = &mut into[bytes..];
            } else {
                self.0.read_tls(&mut self.1).ok().filter(|bytes| *bytes > 0)?;
                self.0.process_new_packets().unwrap();
            }
        }
        Some(())
    }
}

impl Library for Bare {
    fn supports(&self, job: Job) -> bool {
        self.1 == Tcp::Blocking || job.has_requests()
    }
    fn serve(&self, job: Job, mut sink: Sink) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        announce([with_authority(&format!("tcp://{}", listener.local_addr().unwrap()))]);
        let connection = ServerConnection::new(USUAL.1.listener()).unwrap();
        let (mut link, mut record) =
            (self.link(connection.into(), listener.accept().unwrap().0), job.payload());
        let mut wait = self.1.waiter(job, link.1.get_ref());
        while link.read(&mut record).is_some() {
            if job.has_requests() {
                link.write(&record);
                wait();
            } else {
                sink.take(&record);
            }
        }
    }

    fn stream(&self, job: Job, endpoint: &str, mut source: Source) {
        let (mut link, mut batch) = (self.dial(endpoint), Vec::new());
        loop {
            let (record, _) = source.burst();
            batch.clear();
            if job.batch() > 1 {
                (0..job.batch()).for_each(|_| batch.extend_from_slice(record));
            }
            let Some(()) = link.write(if batch.is_empty() { record } else { &batch }) else { return };
        }
    }

    fn ask(&self, job: Job, endpoint: &str, trips: &mut Trips) {
        let (mut link, mut record) = (self.dial(endpoint), job.payload());
        let mut wait = self.1.waiter(job, link.1.get_ref());
        while trips.due().is_some() {
            link.write(&record).unwrap();
            wait();
            link.read(&mut record).unwrap();
            trips.replied();
        }
    }
}

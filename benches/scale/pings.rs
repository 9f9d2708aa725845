//! What the heartbeat of idle sessions costs, beside a bare loop that sends the same pings to the same clients.

use std::collections::VecDeque;
use std::io::{Read, Write};
use std::time::{Duration, Instant};

use mio::net::{TcpListener, TcpStream};
use mio::{Events, Interest, Poll, Token};
use wakeful::Event;
use wakeful_benchkit::engine::{PATIENCE, engine, step};
use wakeful_benchkit::process::Child;
use wakeful_benchkit::session;

use crate::idle::percent_of_a_core;

const PING: &[u8] = b"\x00\x1A\0\0\0\0\xF2\x05\0\0\x15$zlink.heartbeat.ping";
const INTERVAL: Duration = Duration::from_secs(1);
const LISTENER: Token = Token(usize::MAX);

pub fn with_engine(count: usize) -> f64 {
    let mut engine = engine();
    let _crowd = Child::start(&["sessions", &count.to_string(), &session::listen(&mut engine, "tcp")]);
    session::await_opened(&mut engine, count);
    percent_of_a_core(|left| {
        step(&mut engine, left, |event, _| assert!(!matches!(event, Event::Session(_)), "{event:?}"));
    })
}

pub fn bare(count: usize) -> f64 {
    let (poll, mut listener) =
        (Poll::new().unwrap(), TcpListener::bind("127.0.0.1:0".parse().unwrap()).unwrap());
    poll.registry().register(&mut listener, LISTENER, Interest::READABLE).unwrap();
    let endpoint = format!("tcp://{}", listener.local_addr().unwrap());
    let _crowd = Child::start(&["sessions", &count.to_string(), &endpoint]);
    let mut bare = Bare {
        poll,
        events: Events::with_capacity(256),
        listener,
        streams: Vec::new(),
        pings: VecDeque::new(),
    };
    let begin = Instant::now();
    while bare.streams.len() < count {
        bare.step(INTERVAL);
        assert!(begin.elapsed() < PATIENCE, "only {} clients came in time", bare.streams.len());
    }
    percent_of_a_core(|left| bare.step(left))
}

/// Makes one write for each ping and one read for each pong, and judges nobody.
struct Bare {
    poll: Poll,
    events: Events,
    listener: TcpListener,
    streams: Vec<TcpStream>,
    pings: VecDeque<(Instant, usize)>,
}

impl Bare {
    fn step(&mut self, wait_max: Duration) {
        let wait = self.pings.front().map_or(wait_max, |(at, _)| wait_max.min(*at - Instant::now()));
        self.poll.poll(&mut self.events, Some(wait)).unwrap();
        let now = Instant::now();
        for event in &self.events {
            if event.token() != LISTENER {
                // A wake-up can be for bytes that the last read has taken.
                let read = self.streams[event.token().0].read(&mut [0; 256]);
                assert!(!matches!(read, Ok(0)), "a client has left");
                continue;
            }
            while let Ok((mut stream, _)) = self.listener.accept() {
                stream.set_nodelay(true).unwrap();
                self.poll
                    .registry()
                    .register(&mut stream, Token(self.streams.len()), Interest::READABLE)
                    .unwrap();
                self.pings.push_back((now + INTERVAL, self.streams.len()));
                self.streams.push(stream);
            }
        }
        while let Some(&(_, number)) = self.pings.front().filter(|(at, _)| *at <= now) {
            self.streams[number].write_all(PING).unwrap();
            self.pings.pop_front();
            self.pings.push_back((now + INTERVAL, number));
        }
    }
}

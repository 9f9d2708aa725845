//! Plain TCP, as the limit: blocking sockets with `TCP_NODELAY`, records of a known size, and no framing.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::fd::{AsFd, AsRawFd};
use std::os::unix::net::{UnixListener, UnixStream};
use std::time::Duration;

use mio::unix::SourceFd;
use mio::{Events, Interest, Poll, Token};
use rustix::io::Errno;
use rustix::net::{RecvFlags, recv};

use crate::job::{Job, Library, Sink, Source, Traffic, Trips, announce};

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Tcp {
    Blocking,
    /// Waits in a poller before each read, as a loop with several sockets must. Only for round trips.
    Polled,
}

impl Tcp {
    /// Returns what to call before each read.
    pub fn waiter<S: AsFd>(self, job: Job, stream: &S) -> impl FnMut() + use<S> {
        let (mut poll, mut events) = (Poll::new().unwrap(), Events::with_capacity(1));
        if self == Self::Polled {
            poll.registry()
                .register(&mut SourceFd(&stream.as_fd().as_raw_fd()), Token(0), Interest::READABLE)
                .unwrap();
        }
        let spun = job.spins.then(|| stream.as_fd().try_clone_to_owned().unwrap());
        move || {
            if let Some(stream) = &spun {
                let is_empty =
                    || recv(stream, &mut [0], RecvFlags::PEEK | RecvFlags::DONTWAIT) == Err(Errno::AGAIN);
                while is_empty() {}
            } else if self == Self::Polled {
                // A loop with timers has a time-out, which the kernel must set and cancel.
                poll.poll(&mut events, Some(Duration::from_secs(1))).unwrap();
            }
        }
    }
}

pub fn without_delay(stream: TcpStream) -> TcpStream {
    stream.set_nodelay(true).unwrap();
    stream
}

impl Library for Tcp {
    fn supports(&self, job: Job) -> bool {
        !matches!(job.traffic, Traffic::Flood { .. })
    }

    fn can_spin(&self) -> bool {
        *self == Self::Blocking
    }

    fn has_ipc(&self) -> bool {
        true
    }

    fn serve(&self, job: Job, sink: Sink) {
        if job.is_ipc {
            let path = std::env::temp_dir().join(format!("wakeful-bench-{}", std::process::id()));
            let listener = UnixListener::bind(&path).unwrap();
            announce([path.display().to_string()]);
            let stream = listener.accept().unwrap().0;
            std::fs::remove_file(path).unwrap();
            return self.serve_on(job, stream, sink);
        }
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        announce([listener.local_addr().unwrap().to_string()]);
        self.serve_on(job, without_delay(listener.accept().unwrap().0), sink);
    }

    fn stream(&self, job: Job, endpoint: &str, mut source: Source) {
        let (mut stream, mut buffer) = (without_delay(TcpStream::connect(endpoint).unwrap()), Vec::new());
        let batch = if job.traffic == Traffic::Singles { 1 } else { job.batch() };
        let (record, _) = source.burst();
        // A record that travels alone needs no copy.
        while stream.write_all(if batch == 1 { record } else { &buffer }).is_ok() {
            buffer.clear();
            (0..batch).filter(|_| batch > 1).for_each(|_| buffer.extend_from_slice(record));
        }
    }

    fn ask(&self, job: Job, endpoint: &str, trips: &mut Trips) {
        if job.is_ipc {
            self.ask_on(job, UnixStream::connect(endpoint).unwrap(), trips);
        } else {
            self.ask_on(job, without_delay(TcpStream::connect(endpoint).unwrap()), trips);
        }
    }
}

impl Tcp {
    fn serve_on(self, job: Job, mut stream: impl Read + Write + AsFd, mut sink: Sink) {
        let mut buffer = vec![0; job.bytes * if job.has_requests() { 1 } else { job.batch() }];
        let mut wait = self.waiter(job, &stream);
        while stream.read_exact(&mut buffer).is_ok() {
            if job.has_requests() {
                stream.write_all(&buffer).unwrap();
                wait();
            } else {
                buffer.chunks(job.bytes).for_each(|record| sink.take(record));
            }
        }
    }

    fn ask_on(self, job: Job, mut stream: impl Read + Write + AsFd, trips: &mut Trips) {
        let mut record = job.payload();
        let mut wait = self.waiter(job, &stream);
        while trips.due().is_some() {
            stream.write_all(&record).unwrap();
            wait();
            stream.read_exact(&mut record).unwrap();
            trips.replied();
        }
    }
}

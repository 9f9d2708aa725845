//! Runs the engine in an existing epoll loop, beside other sockets.
//!
//! `cargo run --release --example epoll_loop`
//!
//! This example is for proxies, gateways and servers that already have an epoll loop. The same three calls
//! work with kqueue or with the poller of a framework. The gateway here accepts lines of text over plain TCP.
//! It sends each line as a request to a server, and writes the reply back. A caller that closes its side of
//! the connection gets no more replies. It needs one thread and one `epoll_wait`.
#![allow(clippy::disallowed_methods, reason = "a host has its own clock")]

#[cfg(target_os = "linux")]
#[path = "support/backend.rs"]
mod backend;

#[cfg(not(target_os = "linux"))]
fn main() {
    println!("epoll exists only on Linux; docs/loop.md has other loops");
}

#[cfg(target_os = "linux")]
fn main() -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
    // Shows the engine's advice if the program makes a mistake. `RUST_LOG=info` shows more.
    env_logger::init_from_env(env_logger::Env::new().default_filter_or("wakeful::hint"));
    gateway::run()
}

#[cfg(target_os = "linux")]
mod gateway {
    use std::collections::HashMap;
    use std::error::Error;
    use std::io::{BufRead, BufReader, Read, Write};
    use std::net::{SocketAddr, TcpListener, TcpStream};
    use std::thread;
    use std::time::{Duration, Instant};

    use rustix::buffer::spare_capacity;
    use rustix::event::Timespec;
    use rustix::event::epoll::{self, CreateFlags, EventData, EventFlags};
    use rustix::io::Errno;
    use wakeful::{ChannelName, Client, Completion, EngineBuilder, Event, Host, Outbox, RequestId, Rid};

    use crate::backend::Backend;

    /// Event data: these two numbers stand for the engine and the listener, and higher numbers for callers.
    const ENGINE: u64 = 0;
    const LISTENER: u64 = 1;
    const FIRST_CALLER: u64 = 2;

    /// The host: the callers with their unread input, and the caller of each request.
    #[derive(Default)]
    struct Gateway {
        callers: HashMap<u64, (TcpStream, Vec<u8>)>,
        asked: HashMap<RequestId, u64>,
    }

    impl Host for Gateway {
        fn on_event(&mut self, event: Event<'_>, _: &mut Outbox<'_>) {
            let Event::Completed { request, outcome } = event else { return };
            let caller = self.asked.remove(&request).and_then(|caller| self.callers.get_mut(&caller));
            let Some((stream, _)) = caller else { return };
            let mut line = match outcome {
                Completion::Reply(parts) => parts.iter().flatten().copied().collect(),
                Completion::Declined(reason) => format!("declined: {reason}").into_bytes(),
                Completion::Unanswered(why) => format!("no answer: {why}").into_bytes(),
                _ => return,
            };
            line.push(b'\n');
            // A real gateway would keep the bytes that the socket does not accept.
            let _ = stream.write_all(&line);
        }
    }

    pub fn run() -> Result<(), Box<dyn Error + Send + Sync>> {
        let backend = Backend::start()?;
        let echo = ChannelName::new("echo")?;
        let mut engine = EngineBuilder::new().build()?;
        engine
            .connect(Client::new(echo.clone(), Rid::unique("gateway")?).server(backend.endpoint.clone()))?;

        let listener = TcpListener::bind("127.0.0.1:0")?;
        listener.set_nonblocking(true)?;
        let poller = epoll::create(CreateFlags::CLOEXEC)?;
        epoll::add(&poller, &engine, EventData::new_u64(ENGINE), EventFlags::IN)?;
        epoll::add(&poller, &listener, EventData::new_u64(LISTENER), EventFlags::IN)?;
        let address = listener.local_addr()?;
        let caller = thread::spawn(move || ask(address));

        let (mut gateway, mut next_caller) = (Gateway::default(), FIRST_CALLER);
        let mut events = Vec::with_capacity(64);
        while !caller.is_finished() {
            // Waits until the engine's next due time at the latest. That time can change with each turn.
            let due = engine.next_due().map(|due| due.at.saturating_duration_since(Instant::now()));
            let timeout = due.map_or(Duration::from_millis(50), |due| due.min(Duration::from_millis(50)));
            events.clear();
            match epoll::wait(&poller, spare_capacity(&mut events), Some(&Timespec::try_from(timeout)?)) {
                // A signal has ended the wait. So does SIGCONT after the process was stopped.
                Err(Errno::INTR) => {}
                waited => {
                    waited?;
                }
            }
            for event in &events {
                match event.data.u64() {
                    // The engine reads its input in the turn below.
                    ENGINE => {}
                    LISTENER => {
                        let Ok((stream, _)) = listener.accept() else {
                            // The process may be out of file descriptors. The next callers wait.
                            thread::sleep(Duration::from_millis(1));
                            continue;
                        };
                        stream.set_nonblocking(true)?;
                        epoll::add(&poller, &stream, EventData::new_u64(next_caller), EventFlags::IN)?;
                        gateway.callers.insert(next_caller, (stream, Vec::new()));
                        next_caller += 1;
                    }
                    caller => {
                        for line in lines(&mut gateway, caller) {
                            match engine.request(&echo, &[&line], Duration::from_secs(2)) {
                                Ok(request) => drop(gateway.asked.insert(request, caller)),
                                Err(error) => refuse(&mut gateway, caller, &error),
                            }
                        }
                    }
                }
            }
            engine.turn(&mut gateway).polled()?;
        }
        let replies = caller.join().expect("the caller's thread does not panic")?;
        println!("a caller without ZeroMQ got {replies} replies");
        engine.stop(&mut gateway);
        Ok(())
    }

    /// Returns the complete lines that have arrived from a caller. Removes a caller that has gone.
    fn lines(gateway: &mut Gateway, caller: u64) -> Vec<Vec<u8>> {
        let Some((stream, unread)) = gateway.callers.get_mut(&caller) else { return Vec::new() };
        let mut buffer = [0; 1024];
        match stream.read(&mut buffer) {
            Ok(count) if count > 0 => unread.extend(&buffer[..count]),
            Err(error) if error.kind() == std::io::ErrorKind::WouldBlock => {}
            // Dropping the stream also removes it from the epoll set.
            _ => drop(gateway.callers.remove(&caller)),
        }
        let Some((_, unread)) = gateway.callers.get_mut(&caller) else { return Vec::new() };
        let mut lines = Vec::new();
        while let Some(end) = unread.iter().position(|byte| *byte == b'\n') {
            let mut line: Vec<u8> = unread.drain(..=end).collect();
            line.pop();
            lines.push(line);
        }
        lines
    }

    fn refuse(gateway: &mut Gateway, caller: u64, error: &wakeful::SendError) {
        if let Some((stream, _)) = gateway.callers.get_mut(&caller) {
            let _ = writeln!(stream, "the request was not sent: {error}");
        }
    }

    /// Plays a caller that asks until it has ten replies. At first no server is ready, so the first requests
    /// fail.
    fn ask(gateway: SocketAddr) -> std::io::Result<usize> {
        let mut stream = TcpStream::connect(gateway)?;
        let mut answers = BufReader::new(stream.try_clone()?);
        let mut replies = 0;
        while replies < 10 {
            stream.write_all(b"hello\n")?;
            let mut answer = String::new();
            answers.read_line(&mut answer)?;
            if answer == "hello\n" {
                replies += 1;
            } else {
                thread::sleep(Duration::from_millis(10));
            }
        }
        Ok(replies)
    }
}

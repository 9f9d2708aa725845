//! Runs the engine on a dedicated thread. Other threads send requests through it.
//!
//! `cargo run --release --example worker_thread`
//!
//! This example is for programs with threads and without a loop: a thread pool, a GUI, a blocking server. The
//! engine is `Send` but not `Sync`, so one thread owns it. Another thread puts its call into a channel and
//! wakes the engine's thread. The calling thread then waits for its own reply.
#![allow(clippy::disallowed_methods, reason = "a host has its own clock")]

#[path = "support/backend.rs"]
mod backend;

use std::collections::HashMap;
use std::error::Error;
use std::io::ErrorKind;
use std::os::fd::AsRawFd;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender, TryRecvError, sync_channel};
use std::thread;
use std::time::{Duration, Instant};

use backend::Backend;
use mio::unix::SourceFd;
use mio::{Events, Interest, Poll, Token, Waker};
use wakeful::{
    ChannelName, Client, Completion, Engine, EngineBuilder, Event, Host, Outbox, RequestId, Rid, SendError,
};

/// The longest wait for a reply, the wait for a ready server included.
const TIMEOUT: Duration = Duration::from_secs(2);
const ENGINE: Token = Token(0);
const CALLS: Token = Token(1);

type Reply = Result<Vec<u8>, String>;

/// A request from another thread, and the channel for its result.
struct Call {
    text: Vec<u8>,
    /// The latest time for the reply.
    end: Instant,
    reply: SyncSender<Reply>,
}

/// The access to the engine for other threads. Clone it for each thread.
#[derive(Clone)]
struct Calls {
    sender: SyncSender<Call>,
    waker: Arc<Waker>,
}

impl Calls {
    /// Sends a request and blocks the calling thread until the request has ended.
    fn request(&self, text: &[u8]) -> Reply {
        let (reply, replied) = sync_channel(1);
        let call = Call { text: text.to_vec(), end: Instant::now() + TIMEOUT, reply };
        self.sender.send(call).map_err(|_| "the engine is gone".to_owned())?;
        self.waker.wake().map_err(|error| error.to_string())?;
        replied.recv().map_err(|_| "the engine is gone".to_owned())?
    }
}

/// The host: the calls that have not ended.
struct Waiting {
    channel: ChannelName,
    /// The channel of the waiting thread, for each request.
    replies: HashMap<RequestId, SyncSender<Reply>>,
    /// A call that was refused because no server was ready or the queue was full. Later calls wait behind it.
    refused: Option<Call>,
}

impl Waiting {
    /// Sends the request of a call, or keeps the call until an event says that a server may take it.
    fn ask(&mut self, call: Call, outbox: &mut Outbox<'_>) {
        let left = call.end.saturating_duration_since(Instant::now());
        match outbox.request(&self.channel, &[&call.text], left) {
            Ok(request) => drop(self.replies.insert(request, call.reply)),
            Err(SendError::WouldBlock | SendError::RouteNotConnected(_)) if !left.is_zero() => {
                self.refused = Some(call);
            }
            Err(error) => drop(call.reply.send(Err(error.to_string()))),
        }
    }

    /// Fails the refused call if its time is over.
    fn expire(&mut self) {
        if let Some(call) = self.refused.take_if(|call| call.end <= Instant::now()) {
            let _ = call.reply.send(Err("no server took the request in time".to_owned()));
        }
    }
}

impl Host for Waiting {
    fn on_event(&mut self, event: Event<'_>, outbox: &mut Outbox<'_>) {
        if let Event::Ready { .. } | Event::StateChanged { .. } | Event::Writable { .. } = event {
            if let Some(call) = self.refused.take() {
                self.ask(call, outbox);
            }
        } else if let Event::Completed { request, outcome } = event {
            let Some(reply) = self.replies.remove(&request) else { return };
            let _ = reply.send(match outcome {
                Completion::Reply(parts) => Ok(parts.iter().flatten().copied().collect()),
                Completion::Declined(reason) => Err(format!("declined: {reason}")),
                Completion::Unanswered(why) => Err(why.to_string()),
                _ => Err("the request ended in an unknown way".to_owned()),
            });
        }
    }
}

/// Drives the engine until all senders of calls are dropped.
fn drive(
    mut engine: Engine,
    mut poll: Poll,
    calls: &Receiver<Call>,
) -> Result<(), Box<dyn Error + Send + Sync>> {
    let channel = ChannelName::new("echo")?;
    poll.registry().register(&mut SourceFd(&engine.as_raw_fd()), ENGINE, Interest::READABLE)?;
    let mut events = Events::with_capacity(8);
    let mut waiting = Waiting { channel, replies: HashMap::new(), refused: None };
    loop {
        let due = engine.next_due().map(|due| due.at);
        let wake = due.into_iter().chain(waiting.refused.as_ref().map(|call| call.end)).min();
        match poll.poll(&mut events, wake.map(|at| at.saturating_duration_since(Instant::now()))) {
            // A signal has ended the wait. So does SIGCONT after the process was stopped.
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            polled => polled?,
        }
        engine.turn(&mut waiting).polled()?;
        waiting.expire();
        let mut outbox = engine.outbox();
        while waiting.refused.is_none() {
            match calls.try_recv() {
                Ok(call) => waiting.ask(call, &mut outbox),
                Err(TryRecvError::Empty) => break,
                Err(TryRecvError::Disconnected) => return Ok(()),
            }
        }
    }
}

fn main() -> Result<(), Box<dyn Error + Send + Sync>> {
    // Shows the engine's advice if the program makes a mistake. `RUST_LOG=info` shows more.
    env_logger::init_from_env(env_logger::Env::new().default_filter_or("wakeful::hint"));
    let backend = Backend::start()?;
    let mut engine = EngineBuilder::new().build()?;
    let client =
        Client::new(ChannelName::new("echo")?, Rid::unique("threads")?).server(backend.endpoint.clone());
    engine.connect(client)?;
    let poll = Poll::new()?;
    let waker = Arc::new(Waker::new(poll.registry(), CALLS)?);
    let (sender, receiver) = sync_channel(64);
    let driver = thread::spawn(move || drive(engine, poll, &receiver));

    let calls = Calls { sender, waker };
    thread::scope(|scope| {
        let ask = |thread: usize, calls: Calls| {
            (0..10).try_for_each(|number| {
                let text = format!("thread {thread}, call {number}");
                let reply = calls.request(text.as_bytes())?;
                assert_eq!(reply, text.as_bytes(), "each thread gets its own reply");
                Ok::<_, String>(())
            })
        };
        let threads: Vec<_> = (0..4)
            .map(|number| {
                let calls = calls.clone();
                scope.spawn(move || ask(number, calls))
            })
            .collect();
        threads.into_iter().try_for_each(|thread| thread.join().expect("the thread does not panic"))
    })?;
    println!("4 threads got 10 replies each");
    let Calls { sender, waker } = calls;
    drop(sender);
    waker.wake()?;
    driver.join().expect("the thread does not panic")
}

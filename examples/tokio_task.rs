//! Runs the engine in a tokio program. A single task drives it. Other tasks send requests through it and
//! await the replies.
//!
//! `cargo run --release --example tokio_task`
//!
//! This example is for services whose other parts are async. The engine has no lock and no runtime, so one
//! task owns it. That task waits for the engine's descriptor (`AsyncFd`), for the engine's next due time, and
//! for a channel of calls. Each call carries the channel for its reply.
#![allow(clippy::disallowed_methods, reason = "a host has its own clock")]

#[path = "support/backend.rs"]
mod backend;

use std::collections::HashMap;
use std::error::Error;
use std::time::Duration;

use backend::Backend;
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;
use wakeful::{
    ChannelName, Client, Completion, Config, Engine, Event, Host, Outbox, RequestId, Rid, SendError,
};

/// The longest wait for a reply, the wait for a ready server included.
const PATIENCE: Duration = Duration::from_secs(2);

/// A request from another task, and the channel for its result.
struct Call {
    text: Vec<u8>,
    /// The latest time for the reply.
    end: Instant,
    reply: oneshot::Sender<Result<Vec<u8>, String>>,
}

/// The access to the engine for other tasks. Clone it for each task.
#[derive(Clone)]
struct Calls(mpsc::Sender<Call>);

impl Calls {
    /// Sends a request and awaits its reply.
    async fn request(&self, text: &[u8]) -> Result<Vec<u8>, String> {
        let (reply, replied) = oneshot::channel();
        let call = Call { text: text.to_vec(), end: Instant::now() + PATIENCE, reply };
        self.0.send(call).await.map_err(|_| "the engine is gone".to_owned())?;
        replied.await.map_err(|_| "the engine is gone".to_owned())?
    }
}

/// The host: the calls that have not ended.
struct Waiting {
    channel: ChannelName,
    /// The channel of the waiting task, for each request.
    replies: HashMap<RequestId, oneshot::Sender<Result<Vec<u8>, String>>>,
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
            // A task that no longer waits has dropped its receiver.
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
async fn drive(engine: Engine, mut calls: mpsc::Receiver<Call>) -> std::io::Result<()> {
    let channel = ChannelName::new("echo").expect("a valid name");
    // The replacement of this function is `unsafe`, because other types may change their descriptor. The
    // engine keeps its descriptor for its whole life.
    #[allow(deprecated, reason = "this package has no unsafe code")]
    let mut engine = AsyncFd::with_interest(engine, Interest::READABLE)?;
    let mut waiting = Waiting { channel, replies: HashMap::new(), refused: None };
    loop {
        let due = engine.get_mut().next_due().map(|due| Instant::from_std(due.at));
        let wake = due.into_iter().chain(waiting.refused.as_ref().map(|call| call.end)).min();
        tokio::select! {
            ready = engine.readable_mut() => {
                // Clear the flag before the turn. Otherwise input that arrives during the turn would be
                // missed.
                ready?.clear_ready();
            }
            () = sleep_until(wake) => waiting.expire(),
            call = calls.recv(), if waiting.refused.is_none() => match call {
                Some(call) => waiting.ask(call, &mut engine.get_mut().outbox()),
                None => return Ok(()),
            },
        }
        engine.get_mut().turn(&mut waiting).polled().map_err(std::io::Error::other)?;
    }
}

/// Sleeps until `time`, or for ever without a time.
async fn sleep_until(time: Option<Instant>) {
    match time {
        Some(time) => tokio::time::sleep_until(time).await,
        None => std::future::pending().await,
    }
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error + Send + Sync>> {
    let backend = Backend::start()?;
    let mut engine = Engine::new(Config::default())?;
    let client = Client::new(ChannelName::new("echo")?, Rid::new("tokio")?).server(backend.endpoint.clone());
    engine.connect(client)?;
    let (calls, receiver) = mpsc::channel(64);
    let driver = tokio::spawn(drive(engine, receiver));

    let tasks: Vec<_> = (0..10)
        .map(|task| {
            let calls = Calls(calls.clone());
            tokio::spawn(async move {
                for number in 0..10 {
                    let text = format!("task {task}, call {number}");
                    let reply = calls.request(text.as_bytes()).await?;
                    assert_eq!(reply, text.as_bytes(), "each task gets its own reply");
                }
                Ok::<_, String>(())
            })
        })
        .collect();
    for task in tasks {
        task.await??;
    }
    println!("10 tasks got 10 replies each");
    drop(calls);
    driver.await??;
    Ok(())
}

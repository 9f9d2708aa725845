//! A server for the examples. It has its own engine and thread, and answers each request with the parts of
//! the request.

use std::error::Error;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use wakeful::{ChannelName, Endpoint, EngineBuilder, Event, Outbox, Rid, Server};

/// Serves the channel `echo` until it is dropped.
pub struct Backend {
    pub endpoint: Endpoint,
    over: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl Backend {
    pub fn start() -> Result<Self, Box<dyn Error + Send + Sync>> {
        let mut engine = EngineBuilder::new().build()?;
        let bind = "tcp://127.0.0.1:0".parse()?;
        let bound = engine.serve(Server::new(ChannelName::new("echo")?, Rid::new("backend")?, bind))?;
        let over = Arc::new(AtomicBool::new(false));
        let is_over = over.clone();
        let thread = thread::spawn(move || {
            while !is_over.load(Ordering::Relaxed) {
                engine.wait(Some(Duration::from_millis(50))).expect("the poller works");
                let _ = engine.turn(&mut echo);
            }
            engine.stop(&mut echo);
        });
        Ok(Self { endpoint: Endpoint::try_from(&bound)?, over, thread: Some(thread) })
    }
}

impl Drop for Backend {
    fn drop(&mut self) {
        self.over.store(true, Ordering::Relaxed);
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

fn echo(event: Event<'_>, outbox: &mut Outbox<'_>) {
    if let Event::Request { token, parts, .. } = event {
        let _ = outbox.reply(token, &parts.slices());
    }
}

//! The logger of all tests, and what it may do with a handle.

use std::cell::RefCell;
use std::io::ErrorKind;
use std::sync::{Mutex, mpsc};
use std::time::Duration;

use wakeful::{Client, LostReason, OwnedEvent, Publisher, Registration, ResolveError, Subscriber, Transport};
use wakeful_tokio::{Handle, Incoming, Names, Published};

use crate::support::*;

struct Warnings(Mutex<Vec<String>>);

static WARNINGS: Warnings = Warnings(Mutex::new(Vec::new()));

thread_local! {
    /// The engine through which the lines of this thread are published.
    static OUTLET: RefCell<Option<Handle>> = const { RefCell::new(None) };
}

impl log::Log for Warnings {
    fn enabled(&self, _: &log::Metadata<'_>) -> bool {
        true
    }

    fn log(&self, record: &log::Record<'_>) {
        let (target, text) = (record.target(), record.args().to_string());
        // The borrow would panic if the logger were re-entered.
        OUTLET.with_borrow_mut(|outlet| {
            if let Some(handle) = outlet {
                handle
                    .with(|engine| engine.publish(&channel("log"), target.as_bytes(), &[text.as_bytes()]))
                    .unwrap();
            }
        });
        if target.starts_with("wakeful_tokio") {
            self.0.lock().unwrap().push(text);
        }
    }

    fn flush(&self) {}
}

/// Returns the layer's warnings that contain this word, since the first call.
pub fn warnings(word: &str) -> Vec<String> {
    let _ = log::set_logger(&WARNINGS);
    log::set_max_level(log::LevelFilter::Warn);
    WARNINGS.0.lock().unwrap().iter().filter(|line| line.contains(word)).cloned().collect()
}

async fn feed(transport: Transport, from: &Handle, to: &Handle, name: &str) -> Incoming<Published> {
    let publisher = publisher(transport, &channel(name));
    let at = from.with(|engine| engine.bind_publisher(publisher)).unwrap();
    let subscriber = subscriber(transport, &channel(name)).filter(b"").publisher((&at).try_into().unwrap());
    to.with(|engine| engine.subscribe(subscriber)).unwrap();
    event(to, |event| matches!(event, OwnedEvent::PublisherReady { .. }).then_some(())).await;
    to.published(&channel(name))
}

/// Runs a scene with an engine that publishes its warnings, and with a peer. Waits for a published line of `target` with `words`.
fn is_published(
    target: &'static str,
    words: &'static str,
    scene: impl AsyncFn(Transport, &Handle, Handle) + Send + 'static,
) {
    warnings("");
    let (done, ended) = mpsc::channel();
    // No time-out within the runtime could end a deadlock.
    std::thread::spawn(move || {
        for transport in [Transport::Direct, Transport::Libzmq] {
            tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
                let build = || builder(transport).build().unwrap();
                let [host, reader, peer] = [(); 3].map(|()| wakeful_tokio::spawn(build()).unwrap());
                let mut lines = feed(transport, &host, &reader, "log").await;
                OUTLET.set(Some(host.clone()));
                scene(transport, &host, peer).await;
                let is_it = |line: Published| {
                    line.topic() == target.as_bytes()
                        && String::from_utf8_lossy(&line.parts[0]).contains(words)
                };
                while !is_it(lines.recv().await.unwrap()) {}
                OUTLET.take();
            });
        }
        done.send(()).unwrap();
    });
    ended.recv_timeout(LONG).unwrap();
}

#[test]
fn a_logger_publishes_that_a_queue_overflows() {
    is_published("wakeful_tokio::queue", "are discarded", async |transport, host, peer| {
        let ticks = feed(transport, &peer, host, "flood").await.bounded(1, 1 << 10);
        while ticks.discarded() == 0 {
            peer.publish(&channel("flood"), b"oil", &[b"80"]).await.unwrap();
        }
    });
}

#[test]
fn a_logger_publishes_that_a_peer_is_lost() {
    is_published("wakeful::connection", "lost", async |_, host, peer| {
        // A classic publisher ends without a notice, as if it were killed.
        let at = peer
            .with(|engine| engine.bind_publisher(Publisher::new(channel("mortal"), any_port()).classic()))
            .unwrap();
        let subscriber = Subscriber::new(channel("mortal")).filter(b"").publisher((&at).try_into().unwrap());
        host.with(|engine| engine.subscribe(subscriber)).unwrap();
        event(host, |event| matches!(event, OwnedEvent::PublisherReady { .. }).then_some(())).await;
        peer.with(|engine| engine.unregister(&Registration::Publisher(channel("mortal")))).unwrap();
        let reason = event(host, |event| match event {
            OwnedEvent::PublisherLost { reason, .. } => Some(reason),
            _ => None,
        });
        assert_eq!(reason.await, LostReason::Transport);
    });
}

#[test]
fn a_logger_publishes_the_warning_of_a_call() {
    is_published("wakeful_tokio::causes", "found no peer", async |_, host, _| {
        host.with(|engine| engine.connect(Client::new(channel("lonely"), rid("client")).servers_later()))
            .unwrap();
        host.request(&channel("lonely"), &[b"?"], Duration::from_millis(1)).await.unwrap_err();
    });
}

#[test]
fn a_logger_publishes_that_a_host_name_does_not_resolve() {
    is_published("wakeful::names", "does not resolve", async |_, host, _| {
        host.with(|engine| engine.connect(Client::new(channel("typo"), rid("client")).servers_later()))
            .unwrap();
        let names = Names::new(["tcp://typo:1".parse().unwrap()])
            .resolver(|_| Err(ResolveError::Unresolved { kind: ErrorKind::NotFound }));
        host.follow(&Registration::Client(channel("typo")), names).unwrap();
    });
}

#[test]
fn every_line_of_the_layer_can_be_deferred() {
    for file in std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/src")).unwrap() {
        let path = file.unwrap().path();
        for call in std::fs::read_to_string(&path).unwrap().split(" log::").skip(1) {
            let arguments = call.split_once('(').unwrap().1.trim_start();
            assert!(arguments.starts_with("logger: Deferrable"), "{}: log::{call:.80}", path.display());
        }
    }
}

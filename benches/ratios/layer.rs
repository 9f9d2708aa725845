//! A caller with many open requests, under tokio and in a plain loop. Their server has a thread of its own.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use tokio::task::JoinSet;
use wakeful::{ChannelName, Completion, Engine, Event};
use wakeful_benchkit::engine::{PATIENCE, await_ready, channel, dial, engine, listen, step};
use wakeful_benchkit::options::full_or;
use wakeful_benchkit::table::whole;
use wakeful_tokio::Handle;

use crate::{RECORD, compare, nanos_each};

/// Stops the server, also if the bench fails.
struct Stop<'a>(&'a AtomicBool);

impl Drop for Stop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

fn ask_in_a_loop(client: &mut Engine, open: usize, count: usize) {
    let (channel, mut asked, mut answered) = (channel(), open, 0);
    (0..open).for_each(|_| _ = client.request(&channel, &[RECORD], PATIENCE).unwrap());
    while answered < count {
        step(client, PATIENCE, |event, outbox| {
            let Event::Completed { outcome, .. } = event else { return };
            assert!(matches!(outcome, Completion::Reply(_)), "{outcome:?}");
            answered += 1;
            if asked < count {
                asked += 1;
                outbox.request(&channel, &[RECORD], PATIENCE).unwrap();
            }
        });
    }
}

async fn ask_in_tasks(handle: &Handle, open: usize, each: usize) {
    let ask = |handle: Handle, channel: ChannelName| async move {
        for _ in 0..each {
            handle.request(&channel, &[RECORD], PATIENCE).await.unwrap();
        }
    };
    let channel = channel();
    (0..open).map(|_| ask(handle.clone(), channel.clone())).collect::<JoinSet<_>>().join_all().await;
}

pub fn print(open: usize) {
    let (mut server, is_over, each) = (engine(), AtomicBool::new(false), full_or(100, 3));
    let endpoint = listen(&mut server);
    thread::scope(|scope| {
        let _stop = Stop(&is_over);
        scope.spawn(|| {
            while !is_over.load(Ordering::Relaxed) {
                step(&mut server, Duration::from_millis(50), |event, outbox| {
                    if let Event::Request { token, .. } = event {
                        outbox.reply(token, &[RECORD]).unwrap();
                    }
                });
            }
        });
        let [mut plain, spawned] = ["plain", "tokio"].map(|name| {
            let mut client = engine();
            dial(&mut client, name, &endpoint);
            await_ready(&mut client, 1);
            client
        });
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let handle = runtime.block_on(async { wakeful_tokio::spawn(spawned).unwrap() });
        compare(
            &format!("a caller with {} open requests: tokio; the plain loop", whole(open)),
            |has_tokio| {
                nanos_each(open * each, || {
                    if has_tokio {
                        runtime.block_on(ask_in_tasks(&handle, open, each));
                    } else {
                        ask_in_a_loop(&mut plain, open, open * each);
                    }
                })
            },
        );
    });
}

//! The program on tokio. `crates/wakeful-py/tests/torture.py` does the same in Python. An id is the callee's seat, the caller's, a
//! task and a number.

use std::collections::HashMap;
use std::future::poll_fn;
use std::io::{self, Write};
use std::task::Poll;
use std::time::{Duration, Instant};

use tokio::runtime::Builder;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use wakeful::{
    ChannelName, Client, DeclineReason, Endpoint, EngineBuilder, Publisher, Registration, Server, Subscriber,
    Transport,
};
use wakeful_testkit::{Dice, any, ms, rid, s};
use wakeful_tokio::{Handle, RequestError};

use super::SEATS;
use crate::record::draw_size;

fn say(word: &str, what: impl std::fmt::Display) {
    io::stderr().write_all(format!("{word} {what}\n").as_bytes()).unwrap();
}

fn channel(seat: usize) -> ChannelName {
    format!("c{seat}").parse().unwrap()
}

pub fn play(numbers: &str) -> ! {
    let numbers: Vec<u64> = numbers.split(',').map(|number| number.parse().unwrap()).collect();
    let (seat, mut dice) = (numbers[0] as usize, crate::scene::dice(numbers[1]));
    let transport = if dice.roll(2) == 0 { Transport::Direct } else { Transport::Libzmq };
    let builder = EngineBuilder::new().transport(transport).window_bytes_max(64 << 10).queue_frames_max(4);
    let mut engine = builder.deferred_flush(dice.roll(2) == 0).build().unwrap();
    let mut server = Server::new(channel(seat), rid("server"), any());
    if dice.roll(2) == 0 {
        server = server.skip_expired_requests().request_wait_max(ms(20));
    }
    let publisher = Publisher::new(format!("p{seat}").parse().unwrap(), any()).keep_latest();
    let publisher = if is_numbered(seat) { publisher.numbered() } else { publisher };
    println!("{} {}", engine.serve(server).unwrap(), engine.bind_publisher(publisher).unwrap());
    let line = io::stdin().lines().next().unwrap().unwrap();
    let endpoints: Vec<Endpoint> = line.split(' ').map(|text| text.parse().unwrap()).collect();
    for (other, pair) in endpoints.chunks(2).enumerate() {
        engine
            .connect(Client::new(channel(other), rid(&format!("seat{seat}"))).server(pair[0].clone()))
            .unwrap();
        let subscriber = Subscriber::new(format!("p{other}").parse().unwrap()).keep_latest();
        let subscriber = if is_numbered(other) { subscriber.numbered() } else { subscriber };
        engine.subscribe(subscriber.filter(b"").publisher(pair[1].clone())).unwrap();
    }
    let mut runtime =
        if dice.roll(2) == 0 { Builder::new_current_thread() } else { Builder::new_multi_thread() };
    runtime.worker_threads(2).enable_all().build().unwrap().block_on(async {
        let (handle, end) = (wakeful_tokio::spawn(engine).unwrap(), Instant::now() + ms(numbers[2]));
        let (mut callers, mut readers) = (JoinSet::new(), JoinSet::new());
        for task in 0..6 {
            callers.spawn(call(handle.clone(), format!("{seat}-{task}"), Dice(dice.roll(1 << 32)), end));
        }
        readers.spawn(answer(handle.clone(), seat, Dice(dice.roll(1 << 32))));
        readers.spawn(take(handle.clone(), seat, Dice(dice.roll(1 << 32))));
        (0..SEATS).for_each(|other| drop(tokio::spawn(watch(handle.clone(), other))));
        callers.spawn(publish(handle.clone(), seat, end));
        callers.join_all().await;
        if dice.roll(2) == 0 {
            handle.drain_registration(&Registration::Server(channel(seat)), s(20)).await.unwrap();
            while readers.join_next().await.transpose().unwrap().is_some() {}
        }
        let drained = handle.drain(ms(dice.pick(&[0, 50, 3_000]).unwrap())).await;
        readers.join_all().await;
        say("end", drained.unconfirmed);
    });
    std::process::exit(0)
}

/// Makes calls, and awaits, cancels or forgets each. Its own server is always there, so a call to it must end well.
async fn call(handle: Handle, own: String, mut dice: Dice, end: Instant) {
    let (mut forgotten, mut number) = (Vec::new(), 0);
    while Instant::now() < end {
        number += 1;
        let (seat, is_request, filler) =
            (dice.index(SEATS), dice.roll(2) == 0, vec![7; draw_size(&mut dice, 200_000)]);
        let (id, handle, time) = (format!("{seat}-{own}-{number}"), handle.clone(), ms(1 + dice.roll(200)));
        let (text, to) = (id.clone(), channel(seat));
        let mut future = Box::pin(async move {
            let parts = [id.as_bytes(), &filler];
            if !is_request {
                return say(if handle.send(&to, &parts).await.is_ok() { "sent" } else { "void" }, &id);
            }
            match handle.request(&to, &parts, time).await {
                Ok(reply) => {
                    say("replied", reply.iter().eq(parts).then_some(&id).expect("its own reply"));
                }
                Err(RequestError::Unanswered(_) | RequestError::Declined(DeclineReason::InternalFailure)) => {
                }
                Err(_) => say("void", &id),
            }
        });
        let has_ended = match dice.roll(8) {
            0 if poll_fn(|context| Poll::Ready(future.as_mut().poll(context).is_pending())).await => {
                forgotten.push(future);
                continue;
            }
            0 => true,
            1 | 2 => timeout(Duration::from_micros(dice.roll(3_000)), future).await.is_ok(),
            _ if own.starts_with(&seat.to_string()) => {
                timeout(s(20), future).await.map(|()| true).expect("a call hangs")
            }
            _ => timeout(ms(300), future).await.is_ok(),
        };
        if !has_ended && !is_request {
            say("void", text);
        }
        if dice.roll(16) == 0 && !forgotten.is_empty() {
            let _ = timeout(ms(dice.roll(3)), forgotten.swap_remove(dice.index(forgotten.len()))).await;
        }
    }
}

async fn answer(handle: Handle, seat: usize, mut dice: Dice) {
    let mut requests = handle.requests(&channel(seat)).bounded(1 + dice.index(64), usize::MAX);
    while let Some(request) = requests.recv().await {
        say("got", request.parts[0].escape_ascii());
        match dice.roll(16) {
            0 => continue,
            1 => sleep(ms(dice.roll(40))).await,
            2 => std::thread::sleep(ms(dice.roll(20))),
            _ => {}
        }
        let _ = request.responder.reply(&request.parts.slices());
    }
}

async fn take(handle: Handle, seat: usize, mut dice: Dice) {
    let mut messages = handle.messages(&channel(seat)).bounded(1 + dice.index(64), usize::MAX);
    loop {
        match timeout(Duration::from_micros(dice.roll(5_000)), messages.recv()).await {
            Ok(Some(message)) => say("got", message.parts[0].escape_ascii()),
            Ok(None) => return,
            Err(_) => sleep(ms(dice.roll(20))).await,
        }
    }
}

async fn publish(handle: Handle, seat: usize, end: Instant) {
    let channel = format!("p{seat}").parse().unwrap();
    for number in (1..u64::MAX).take_while(|_| Instant::now() < end) {
        handle
            .publish(&channel, &[(number % 3) as u8], &[&number.to_be_bytes(), &[7; 20_000]])
            .await
            .unwrap();
        sleep(ms(1)).await;
    }
}

/// Returns whether both ends of a seat's feed are numbered. Otherwise they set nothing.
fn is_numbered(seat: usize) -> bool {
    seat == 1
}

async fn watch(handle: Handle, seat: usize) {
    let (mut records, mut last) = (handle.published(&format!("p{seat}").parse().unwrap()), HashMap::new());
    while let Some(record) = records.recv().await {
        let number = record.parts[0].to_vec();
        if last.insert(record.topic().to_vec(), number.clone()) >= Some(number) || records.queued() > 3 {
            say("fault", "a published record is stale");
            std::process::exit(1);
        }
        sleep(ms(10)).await;
    }
}

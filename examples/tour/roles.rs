//! The processes that embed the engine. Each prints its events as short lines for the guide.

use std::collections::{BTreeMap, HashMap};
use std::error::Error;
use std::io::{self, Read, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use wakeful::{
    ChannelName, Client, Completion, Delivery, Engine, EngineBuilder, Event, Generation, Lanes, LostReason,
    MeshName, MeshNode, Outbox, Publisher, PublisherDescriptor, Rid, SendError, Server, Subscriber,
    Transport, Weight,
};

use crate::{CONSUMER, JOB_TIME, JOBS, PRODUCER, SERVER};

const CHANNEL: &str = "prices";
const MESH: &str = "compass";
const JOB_CHANNEL: &str = "jobs";

/// Makes an engine on the transport that the guide has chosen for this process.
fn engine() -> Result<Engine, Box<dyn Error>> {
    let transport =
        if std::env::var_os(crate::DIRECT).is_some() { Transport::Direct } else { Transport::default() };
    Ok(EngineBuilder::new().transport(transport).build()?)
}

/// Runs a server that answers every request, until standard input ends.
pub fn server() -> Result<(), Box<dyn Error>> {
    let mut engine = engine()?;
    let listening = "tcp://127.0.0.1:0".parse()?;
    let endpoint = engine.serve(Server::new(ChannelName::new(CHANNEL)?, Rid::new(SERVER)?, listening))?;
    say(&format!("listens {}", endpoint.as_str()));

    let mut messages = 0;
    let mut second = Instant::now();
    let guide_gone = input_ended();
    while !guide_gone.load(Ordering::Relaxed) {
        engine.wait(Some(Duration::from_millis(20)))?;
        let _ = engine.turn(&mut |event: Event<'_>, outbox: &mut Outbox<'_>| match event {
            Event::Message { .. } => messages += 1,
            Event::Request { token, .. } => {
                // If the reply cannot be sent now, the caller's request times out.
                let _ = outbox.reply(token, &[b"101.25"]);
            }
            other => say_who(&other),
        });
        if second.elapsed() >= Duration::from_secs(1) {
            second = Instant::now();
            say(&format!("messages {messages}"));
        }
    }
    Ok(())
}

/// Runs a client that sends a message and a request ten times a second, until standard input ends.
pub fn client(name: &str, endpoint: &str) -> Result<(), Box<dyn Error>> {
    let channel = ChannelName::new(CHANNEL)?;
    let mut engine = engine()?;
    engine.connect(Client::new(channel.clone(), Rid::new(name)?).server(endpoint.parse()?))?;

    let (mut answered, mut slowest, mut asked_at) = (0, Duration::ZERO, None);
    let (mut tenth, mut second) = (Instant::now(), Instant::now());
    let guide_gone = input_ended();
    while !guide_gone.load(Ordering::Relaxed) {
        engine.wait(Some(Duration::from_millis(20)))?;
        let _ = engine.turn(&mut |event: Event<'_>, _: &mut Outbox<'_>| match event {
            Event::Completed { outcome, .. } => {
                let took = asked_at.take().map_or(Duration::ZERO, |at: Instant| at.elapsed());
                if let Completion::Reply(_) = outcome {
                    answered += 1;
                    slowest = slowest.max(took);
                }
            }
            other => say_who(&other),
        });
        if tenth.elapsed() >= Duration::from_millis(100) && asked_at.is_none() {
            tenth = Instant::now();
            let mut outbox = engine.outbox();
            // If no server is ready, nothing is sent. The next attempt follows soon.
            let _ = outbox.send(&channel, &[b"bid", b"100.75"]);
            if outbox.request(&channel, &[b"price?"], Duration::from_secs(2)).is_ok() {
                asked_at = Some(Instant::now());
            }
        }
        if second.elapsed() >= Duration::from_secs(1) {
            second = Instant::now();
            say(&format!("answered {answered} {}", slowest.as_millis()));
            slowest = Duration::ZERO;
        }
    }
    Ok(())
}

/// Runs a publisher that publishes its price ten times a second, until standard input ends.
pub fn publisher(name: &str) -> Result<(), Box<dyn Error>> {
    let channel = ChannelName::new(CHANNEL)?;
    let mut engine = engine()?;
    let endpoint = engine.bind_publisher(Publisher::new(channel.clone(), "tcp://127.0.0.1:0".parse()?))?;
    say(&format!("listens {}", endpoint.as_str()));

    let mut tenth = Instant::now();
    let guide_gone = input_ended();
    while !guide_gone.load(Ordering::Relaxed) {
        engine.wait(Some(Duration::from_millis(20)))?;
        let _ = engine.turn(&mut |event: Event<'_>, _: &mut Outbox<'_>| say_who(&event));
        if tenth.elapsed() >= Duration::from_millis(100) {
            tenth = Instant::now();
            engine.publish(&channel, name.as_bytes(), &[b"101.25"])?;
        }
    }
    Ok(())
}

/// Runs a subscriber until standard input ends. Each publisher is given as a name and an endpoint.
pub fn subscriber(publishers: &[&str]) -> Result<(), Box<dyn Error>> {
    let mut options = Subscriber::new(ChannelName::new(CHANNEL)?).filter(b"");
    for &[rid, endpoint] in publishers.as_chunks().0 {
        options = options.described_publisher(PublisherDescriptor {
            rid: Rid::new(rid)?,
            endpoint: endpoint.parse()?,
            generation: Generation::new(1)?,
        });
    }
    let mut engine = engine()?;
    engine.subscribe(options)?;

    let mut heard: BTreeMap<Vec<u8>, u32> = BTreeMap::new();
    let mut second = Instant::now();
    let guide_gone = input_ended();
    while !guide_gone.load(Ordering::Relaxed) {
        engine.wait(Some(Duration::from_millis(20)))?;
        let _ = engine.turn(&mut |event: Event<'_>, _: &mut Outbox<'_>| match event {
            Event::Published { topic, .. } => *heard.entry(topic.to_vec()).or_default() += 1,
            other => say_who(&other),
        });
        if second.elapsed() >= Duration::from_secs(1) {
            second = Instant::now();
            for (topic, count) in &heard {
                say(&format!("heard {} {count}", String::from_utf8_lossy(topic)));
            }
        }
    }
    Ok(())
}

/// Runs a node of the mesh until standard input ends. It calls the channel ten times a second, and answers
/// calls to it. `run` is the number of this run.
pub fn node(name: &str, run: &str, bind: &str, others: &[&str]) -> Result<(), Box<dyn Error>> {
    let (mesh, channel) = (MeshName::new(MESH)?, ChannelName::new(CHANNEL)?);
    let mut options = MeshNode::new(mesh.clone(), Rid::new(name)?)
        .generation(Generation::new(run.parse()?)?)
        .listen(Lanes { application: bind.parse()?, completion: "tcp://127.0.0.1:0".parse()? })
        .serve(channel.clone(), Weight::new(100)?);
    for other in others {
        options = options.peer(other.parse()?);
    }
    let mut engine = engine()?;
    let bound = engine.join(options)?.ok_or("the node does not listen")?;
    say(&format!("listens {}", bound.application.as_str()));

    let mut asked = HashMap::new();
    // The number of answers in this second and the slowest one, for each answering node.
    let mut got: BTreeMap<Vec<u8>, (u32, Duration)> = BTreeMap::new();
    let (mut tenth, mut second) = (Instant::now(), Instant::now());
    let guide_gone = input_ended();
    while !guide_gone.load(Ordering::Relaxed) {
        engine.wait(Some(Duration::from_millis(20)))?;
        let _ = engine.turn(&mut |event: Event<'_>, outbox: &mut Outbox<'_>| match event {
            Event::Request { token, .. } => {
                let _ = outbox.reply(token, &[name.as_bytes()]);
            }
            Event::Completed { request, outcome } => {
                let took = asked.remove(&request).map_or(Duration::ZERO, |at: Instant| at.elapsed());
                if let Completion::Reply(parts) = outcome {
                    let (count, slowest) = got.entry(parts.get(0).unwrap_or_default().to_vec()).or_default();
                    *count += 1;
                    *slowest = took.max(*slowest);
                } else {
                    say("unanswered");
                }
            }
            Event::Ready { peer } => say(&format!("ready {} {}", peer.rid(), peer.generation())),
            other => say_who(&other),
        });
        if tenth.elapsed() >= Duration::from_millis(100) {
            tenth = Instant::now();
            let sent = engine.request((&mesh, &channel), &[b"price?"], Duration::from_secs(2));
            if let Ok(request) = sent {
                asked.insert(request, Instant::now());
            }
        }
        if second.elapsed() >= Duration::from_secs(1) {
            second = Instant::now();
            for (whom, (count, slowest)) in &mut got {
                say(&format!("got {} {count} {}", String::from_utf8_lossy(whom), slowest.as_millis()));
                (*count, *slowest) = (0, Duration::ZERO);
            }
        }
    }
    Ok(())
}

/// Runs a server with a slow handler until standard input ends. It fails if a job is out of order.
pub fn consumer() -> Result<(), Box<dyn Error>> {
    let mut engine = engine()?;
    let listening = "tcp://127.0.0.1:0".parse()?;
    let endpoint =
        engine.serve(Server::new(ChannelName::new(JOB_CHANNEL)?, Rid::new(CONSUMER)?, listening))?;
    say(&format!("listens {}", endpoint.as_str()));

    let mut handled = 0_u32;
    let guide_gone = input_ended();
    while !guide_gone.load(Ordering::Relaxed) {
        engine.wait(Some(Duration::from_millis(20)))?;
        let _ = engine.turn(&mut |event: Event<'_>, _: &mut Outbox<'_>| match event {
            Event::Message { parts, .. } => {
                assert_eq!(parts.get(0), Some(&handled.to_be_bytes()[..]), "jobs arrive once and in order");
                thread::sleep(JOB_TIME);
                handled += 1;
                say(&format!("handled {handled}"));
            }
            other => say_who(&other),
        });
    }
    Ok(())
}

/// Runs a client until standard input ends. It sends numbered jobs as fast as the engine accepts them.
pub fn producer(endpoint: &str) -> Result<(), Box<dyn Error>> {
    let channel = ChannelName::new(JOB_CHANNEL)?;
    let mut engine = engine()?;
    engine.connect(Client::new(channel.clone(), Rid::new(PRODUCER)?).server(endpoint.parse()?))?;

    let (mut sent, mut may_send, mut consumer) = (0, false, None);
    let guide_gone = input_ended();
    while !guide_gone.load(Ordering::Relaxed) {
        engine.wait(Some(Duration::from_millis(20)))?;
        let _ = engine.turn(&mut |event: Event<'_>, _: &mut Outbox<'_>| {
            say_who(&event);
            match event {
                Event::Ready { peer } => (may_send, consumer) = (true, Some(peer.connection())),
                Event::Writable { .. } => may_send = true,
                _ => {}
            }
        });
        while may_send && sent < JOBS {
            match engine.send(&channel, &[&sent.to_be_bytes(), &[0; 4000]]) {
                Ok(()) => sent += 1,
                Err(SendError::WouldBlock) => {
                    may_send = false;
                    say(&format!("full {sent}"));
                }
                Err(error) => return Err(error.into()),
            }
        }
        let delivery = consumer.and_then(|connection| engine.delivery_to(connection));
        if sent == JOBS && delivery.is_some_and(Delivery::is_confirmed) {
            consumer = None;
            say(&format!("confirmed {sent}"));
        }
    }
    Ok(())
}

fn say_who(event: &Event<'_>) {
    match event {
        Event::Ready { peer } => say(&format!("ready {}", peer.rid())),
        Event::Missed { peer, asks } => say(&format!("missed {} {asks}", peer.rid())),
        Event::Lost { peer, reason } => say_lost(Some(peer.rid()), *reason),
        Event::PublisherReady { publisher } => say(&format!("ready {}", name(publisher.rid()))),
        Event::PublisherLost { publisher, reason } => say_lost(publisher.rid(), *reason),
        Event::Writable { .. } => say("writable"),
        Event::Stalled { unwatched } => say(&format!("stalled {}", unwatched.as_millis())),
        _ => {}
    }
}

fn say_lost(whom: Option<&Rid>, reason: LostReason) {
    let reason = match reason {
        LostReason::Silence(_) => "silence".to_owned(),
        LostReason::Transport => "transport".to_owned(),
        LostReason::Rejected(_) => "rejected".to_owned(),
        other => format!("{other:?}"),
    };
    say(&format!("lost {} {reason}", name(whom)));
}

/// Returns the name of a publisher. Only a descriptor can name it.
fn name(rid: Option<&Rid>) -> String {
    rid.map_or_else(|| "unnamed".to_owned(), Rid::to_string)
}

fn say(line: &str) {
    // If the guide has ended, standard input ends too, and this process stops.
    let _ = writeln!(io::stdout(), "{line}");
}

/// Returns a flag that is set once standard input ends. The guide has ended then, or wants this process to
/// stop.
fn input_ended() -> Arc<AtomicBool> {
    let ended = Arc::new(AtomicBool::new(false));
    let flag = Arc::clone(&ended);
    thread::spawn(move || {
        let _ = io::stdin().read_to_end(&mut Vec::new());
        flag.store(true, Ordering::Relaxed);
    });
    ended
}

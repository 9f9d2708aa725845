//! The Rust host of `bench/run`. It does the same as `host.cpp`, which explains the arguments.
#![allow(clippy::disallowed_methods, reason = "a host has its own clock")]

use std::error::Error;
use std::hint::black_box;
use std::time::{Duration, Instant};

use wakeful::{
    ChannelName, Client, Completion, Engine, EngineBuilder, Event, Host, Outbox, Rid, SendError, Server,
};

type Result<T = ()> = std::result::Result<T, Box<dyn Error>>;

const BURST: u32 = 256;

#[derive(Default)]
#[allow(clippy::struct_excessive_bools, reason = "one for each event that a host waits for")]
struct Seen {
    ready: bool,
    lost: bool,
    writable: bool,
    replied: bool,
    bytes: usize,
}

impl Host for Seen {
    fn on_event(&mut self, event: Event<'_>, outbox: &mut Outbox<'_>) {
        match event {
            Event::Message { parts, .. } => self.bytes += parts.get(0).map_or(0, <[u8]>::len),
            Event::Request { parts, token, .. } => {
                outbox.reply(token, &parts.slices()).expect("a reply has room");
            }
            Event::Completed { outcome: Completion::Reply(_), .. } => self.replied = true,
            Event::Ready { .. } => self.ready = true,
            Event::Writable { .. } => self.writable = true,
            Event::Lost { .. } => self.lost = true,
            _ => {}
        }
    }
}

struct End {
    engine: Engine,
    seen: Seen,
    channel: ChannelName,
    payload: Vec<u8>,
}

impl End {
    fn until(&mut self, flag: fn(&mut Seen) -> &mut bool) -> Result {
        while !std::mem::take(flag(&mut self.seen)) {
            self.engine.wait(None)?;
            self.engine.turn(&mut self.seen).polled()?;
        }
        Ok(())
    }

    fn trip(&mut self) -> Result {
        loop {
            match self.engine.request(&self.channel, &[&self.payload], Duration::from_secs(10)) {
                Ok(_) => return self.until(|seen| &mut seen.replied),
                Err(SendError::WouldBlock) => self.until(|seen| &mut seen.writable)?,
                Err(error) => return Err(error.into()),
            }
        }
    }

    fn burst(&mut self) -> Result<u32> {
        let (mut outbox, mut sent) = (self.engine.outbox(), 0);
        while sent < BURST && outbox.send(&self.channel, &[&self.payload]).is_ok() {
            sent += 1;
        }
        drop(outbox);
        if sent < BURST {
            self.until(|seen| &mut seen.writable)?;
        } else {
            self.engine.turn(&mut self.seen).polled()?;
        }
        Ok(sent)
    }
}

fn main() -> Result {
    let (engine, channel) = (EngineBuilder::new().build()?, ChannelName::new("bench")?);
    let mut end = End { engine, seen: Seen::default(), channel: channel.clone(), payload: Vec::new() };
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [endpoint, work, bytes, millis] = &*arguments else {
        let server = Server::new(channel, Rid::new("server")?, "tcp://127.0.0.1:0".parse()?);
        println!("{}", end.engine.serve(server)?);
        end.until(|seen| &mut seen.lost)?;
        black_box(end.seen.bytes);
        return Ok(());
    };
    end.payload = vec![b'x'; bytes.parse()?];
    end.engine.connect(Client::new(channel, Rid::new("client")?).server(endpoint.parse()?))?;
    end.until(|seen| &mut seen.ready)?;
    let time = Duration::from_millis(millis.parse()?);
    for time in [time / 5, time] {
        let (begun, mut done) = (Instant::now(), 0);
        while begun.elapsed() < time {
            done += if work == "trip" { end.trip().map(|()| 1) } else { end.burst() }?;
        }
        end.trip()?;
        println!("{done} {}", begun.elapsed().as_nanos());
    }
    Ok(())
}

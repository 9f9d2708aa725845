//! The other programs of the game, each on a thread: the accounts node and the bots.

use std::collections::HashMap;
use std::thread;

use wakeful::{
    BindEndpoint, ChannelName, DeclineReason, Endpoint, Engine, EngineBuilder, Event, Host, Lanes, MeshName,
    MeshNode, Packet, Rid, SessionDialler, SessionEvent, Weight, host_fn,
};

use crate::game::{ACCOUNTS_MAX, NAME_BYTES_MAX};
use crate::{LOOPBACK, Result, TIMEOUT};

/// A bot moves once in so many states.
const STATES_PER_MOVE: usize = 15;

/// Starts the mesh node that gives each name a lasting number. Returns its endpoint.
pub fn start_accounts(mesh: MeshName, channel: ChannelName) -> Result<Endpoint> {
    let mut engine = EngineBuilder::new().build()?;
    let node = MeshNode::new(mesh, Rid::new("accounts")?)
        .listen(Lanes { application: LOOPBACK.parse()?, completion: LOOPBACK.parse()? })
        .serve(channel, Weight::new(100)?);
    let bound = engine.join(node)?.ok_or("the accounts node does not listen")?;
    let mut numbers = HashMap::new();
    let host = host_fn(move |event, outbox| {
        let Event::Request { parts, token, .. } = event else { return };
        let (name, next) = (parts.get(0).unwrap_or_default(), numbers.len() as u32 + 1);
        let _ = if !(1..=NAME_BYTES_MAX).contains(&name.len()) {
            outbox.decline(token, DeclineReason::Rejected)
        } else if numbers.len() >= ACCOUNTS_MAX && !numbers.contains_key(name) {
            outbox.decline(token, DeclineReason::CapacityExceeded)
        } else {
            outbox.reply(token, &[&numbers.entry(name.to_vec()).or_insert(next).to_be_bytes(), name])
        };
    });
    run_in_background(engine, host);
    Ok(Endpoint::try_from(&bound.application)?)
}

/// Starts bots that join, and walk in squares of different sizes.
pub fn start_bots(gateway: &BindEndpoint, bots: u8) -> Result<()> {
    let mut engine = EngineBuilder::new().build()?;
    for bot in 1..=bots {
        engine.dial_session(SessionDialler::new(format!("bot-{bot}").parse()?, gateway.try_into()?))?;
    }
    // For each session, the side of its square and the states that it has got.
    let mut walks = HashMap::new();
    let host = host_fn(move |event, outbox| match event {
        Event::Session(SessionEvent::Opened { session, .. }) => {
            walks.insert(session.id(), (walks.len() % 4 + 3, walks.len() * STATES_PER_MOVE * 7));
            let join = Packet::new("join", session.channel().as_str().as_bytes());
            let _ = outbox.session_request(session.id(), join, TIMEOUT);
        }
        Event::Session(SessionEvent::Message { session, .. }) => {
            let Some((side, states)) = walks.get_mut(&session.id()) else { return };
            if *states % STATES_PER_MOVE == 0 {
                let direction = ["north", "east", "south", "west"][*states / STATES_PER_MOVE / *side % 4];
                let _ = outbox.push(session.id(), Packet::new("move", direction.as_bytes()));
            }
            *states += 1;
        }
        Event::Session(SessionEvent::Closed { session, .. }) => drop(walks.remove(&session.id())),
        _ => {}
    });
    run_in_background(engine, host);
    Ok(())
}

/// Turns an engine until the process ends.
fn run_in_background(mut engine: Engine, mut host: impl Host + Send + 'static) {
    thread::spawn(move || {
        loop {
            if let Err(error) = engine.wait(None).and_then(|()| engine.turn(&mut host).polled()) {
                return eprintln!("an engine cannot poll: {error}");
            }
        }
    });
}

//! `ping`: waits for answers to the engine's own probes. The peer's loop must turn for them, and no handler runs.

use std::collections::BTreeMap;
use std::time::Instant;

use clap::{ArgAction, ArgGroup, Args};
use wakeful::{CHECK_INTERVAL, ChannelName, Codec, Event, Failure, HostState, MeshName, RejectReason};

use crate::call::caller::{Caller, Remote};
use crate::call::flags::{DialFlags, NOT_WITH_SESSION};
use crate::call::{Outcome, wait};
use crate::errors::usage;
use crate::{output, signals};

#[derive(Args)]
#[command(group = ArgGroup::new("topology").args(["channel", "mesh", "fanout", "session"]).multiple(true).required(true))]
#[command(mut_arg("connect", |flag| flag.action(ArgAction::Set).help("The address or host name to check")))]
pub struct Flags {
    /// Check a server of this channel.
    #[arg(long, conflicts_with_all = ["mesh", "fanout"])]
    channel: Option<ChannelName>,
    /// Check a node of this mesh.
    #[arg(long)]
    mesh: Option<MeshName>,
    /// Check a publisher of this channel, or without a name of any channel. It answers no probes, so ping waits 5 s longer than --timeout for its beacon.
    #[arg(long, value_name = "CHANNEL", conflicts_with_all = ["count", "mesh", "session", "registry_file"])]
    #[expect(clippy::option_option, reason = "clap takes this for a flag whose value is optional")]
    fanout: Option<Option<ChannelName>>,
    /// Check a listener of sessions, by its heartbeat.
    #[arg(long, conflicts_with = "count", conflicts_with_all = NOT_WITH_SESSION)]
    session: bool,
    /// The number of round trips. The first probe leaves at once, and the others 5 s apart.
    #[arg(long, short, value_name = "N", default_value = "1", value_parser = clap::value_parser!(u32).range(1..))]
    count: u32,
    #[command(flatten)]
    dial: DialFlags,
}

pub fn run(flags: &Flags) -> Outcome {
    let (unnamed, takes_any_channel) = (ChannelName::new("ping")?, flags.fanout == Some(None));
    if takes_any_channel && flags.dial.registry.is_given() {
        return Err(usage("a registry lists publishers by their channel, so name one after --fanout"));
    }
    let remote = (flags.channel.as_ref().filter(|_| !flags.session).map(Remote::Server))
        .or(flags.mesh.as_ref().map(|mesh| Remote::Node(mesh, None)))
        .or(flags.fanout.as_ref().map(|channel| Remote::Publisher(channel.as_ref().unwrap_or(&unnamed))))
        .unwrap_or(Remote::Sessions("", Codec::Raw));
    let mut end = Instant::now() + flags.dial.timeout() + CHECK_INTERVAL * flags.fanout.is_some().into();
    let mut caller = Caller::dial(remote, &flags.dial)?;
    let (mut answers, mut trips) = (0, BTreeMap::new());
    while answers < flags.count {
        if Instant::now() >= end {
            return Err(caller
                .explain_time_out(if answers == 0 { "not ready" } else { "a probe got no answer" })
                .into());
        }
        let mut lines = Vec::new();
        signals::check()?;
        wait(&mut caller.engine, None)?;
        let began = Instant::now();
        caller.turn(|event| lines.extend(ready_publisher(event, takes_any_channel)))?;
        let turn = began.elapsed();
        let seen = caller.engine.snapshot();
        // A listener that refuses a session sends only its closing notice, which ends the session.
        let heard = seen.sessions.iter().filter(|status| status.received.records > 0);
        lines.extend(
            heard.map(|status| format!("the listener at {} is ready", status.session.channel().as_str())),
        );
        for status in &seen.connections {
            let (peer, state) = (&status.peer, status.host_state);
            let at = peer.endpoint().map_or("", |endpoint| endpoint.as_str());
            let Some(trip) = status.round_trip else { continue };
            if state != HostState::Serving {
                caller.troubles.insert(at.to_owned(), format!("its host is {state}"));
            } else if trips.insert(peer.connection(), trip) != Some(trip) {
                // The engine's time stands still in a turn, and one turn can have both the probe and its answer.
                let millis = if trip.last.is_zero() { turn } else { trip.last }.as_secs_f64() * 1e3;
                lines.push(format!("{} at {at} is ready: round trip {millis:.3} ms", peer.rid()));
            }
        }
        for line in lines.iter().take((flags.count - answers) as usize) {
            output::line(&crate::text::printable(line))?;
            (answers, end) = (answers + 1, Instant::now() + CHECK_INTERVAL + flags.dial.timeout());
        }
    }
    Ok(())
}

fn ready_publisher(event: &Event<'_>, takes_any_channel: bool) -> Option<String> {
    match event {
        Event::PublisherReady { publisher } => {
            Some(format!("the publisher at {} is ready", publisher.endpoint()))
        }
        Event::Failed { endpoint, failure: Failure::Unexpected(RejectReason::ChannelMismatch), .. }
            if takes_any_channel =>
        {
            Some(format!("the publisher at {endpoint} is ready"))
        }
        // The numbered subscriber has got a beacon on a classic connection.
        Event::Failed { endpoint, failure: Failure::NotNumbered, .. } => {
            Some(format!("the publisher at {endpoint} is ready; it is not numbered, so it names no channel"))
        }
        _ => None,
    }
}

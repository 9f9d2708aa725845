//! Builds an engine and its registrations from keyword arguments.

use std::time::Duration;

use pyo3::prelude::*;
use wakeful::{self as w, Registration};
use wakeful_dns::{Follower, Name, Names};

use crate::arguments::{Options, TextOrBytes, apply, parse};
use crate::errors;
use crate::inbox::Inbox;
use crate::process::Process;
use crate::state::State;

/// The weight of a node's channels, as that of a server.
const WEIGHT: w::Weight = match w::Weight::new(100) {
    Ok(weight) => weight,
    Err(_) => unreachable!(),
};

/// Returns the engine, its inbox, whether it gets a thread, and whether its budget is strict.
pub(crate) fn engine(options: Options<'_>) -> PyResult<(w::Engine, Inbox, bool, bool)> {
    // This argument chooses nothing.
    options.take::<bool>("recommended")?;
    let is_strict: bool = options.take("strict_budget")?.unwrap_or(false);
    let mut builder = w::EngineBuilder::new().deferred_flush(!is_strict).strict_budget(is_strict);
    apply!(options, builder: transport, queue_frames_max, connections_max, requests_max);
    apply!(options, builder: replies_max, receiving_time_max, retry_wait_max, seed);
    apply!(options, builder: tls, window_bytes_max, window_budget_bytes, spin_time_max, reserve_connections);
    apply!(options, builder: source_address, dscp, cap_retransmission, shared_memory_bytes_max, ring_bytes);
    apply!(options, builder: share_time_max, share_bytes_max, tls_time_max, pause_records_max, pause_bytes_max);
    let bound = |name| match options.take(name)? {
        Some(0) => Err(errors::argument(name, "it must be at least 1")),
        given => Ok(given),
    };
    let inbox = Inbox::new(bound("inbox_records_max")?, bound("inbox_bytes_max")?);
    let has_thread = options.take("thread")?.unwrap_or(false);
    options.finish()?;
    let mut engine = builder.build().map_err(errors::start)?;
    engine.note_run_by_binding();
    Ok((engine, inbox, has_thread, is_strict))
}

/// Returns the given RID, or a random one.
fn rid(options: &Options<'_>) -> PyResult<w::Rid> {
    let random = || w::Rid::unique("py").map_err(|error| errors::argument("rid", error));
    options.take("rid")?.map_or_else(random, Ok)
}

/// Applies what servers, clients and nodes have in common, and what the two that take requests have.
macro_rules! apply_to_calls {
    ($options:ident, $end:ident) => {
        $end = $end.generation(Process::own().next_generation());
        apply!($options, $end: secret, tls, message_bytes_max, window_bytes_max, queue_bytes_max);
    };
    ($options:ident, $end:ident, serving) => {
        apply_to_calls!($options, $end);
        apply!($options, $end: advertised, shed_load, request_wait_max; require_flow_control, skip_expired_requests);
    };
}

pub(crate) fn server(channel: w::ChannelName, bind: &str, options: Options<'_>) -> PyResult<w::Server> {
    let mut end = w::Server::new(channel, rid(&options)?, parse("bind", bind)?);
    apply_to_calls!(options, end, serving);
    apply!(options, end: weight);
    options.finish().map(|()| end)
}

pub(crate) fn client(channel: w::ChannelName, options: Options<'_>) -> PyResult<w::Client> {
    let mut end = w::Client::new(channel, rid(&options)?).servers_later();
    apply_to_calls!(options, end);
    apply!(options, end: balancing, requests_per_member_max; keep_key_order);
    options.finish().map(|()| end)
}

pub(crate) fn node(mesh: w::MeshName, options: Options<'_>) -> PyResult<w::MeshNode> {
    let mut end = w::MeshNode::new(mesh, rid(&options)?);
    let weight = options.take("weight")?.unwrap_or(WEIGHT);
    for channel in options.take::<Vec<w::ChannelName>>("serves")?.unwrap_or_default() {
        end = end.serve(channel, weight);
    }
    apply_to_calls!(options, end, serving);
    apply!(options, end: listen, balancing, requests_per_member_max; keep_key_order);
    options.finish().map(|()| end)
}

macro_rules! apply_to_fanout {
    ($options:ident, $end:ident) => {
        apply!($options, $end: secret, tls, queue_records_max, queue_bytes_max, message_bytes_max; keep_latest);
        $end = match ($options.take("numbered")?, $options.take("classic")?) {
            (Some(true), Some(true)) => return Err(errors::argument("classic", "it excludes `numbered`")),
            (Some(true), _) => $end.numbered(),
            (_, Some(true)) => $end.classic(),
            _ => $end,
        };
    };
}

pub(crate) fn publisher(
    channel: w::ChannelName,
    binds: Vec<w::BindEndpoint>,
    options: Options<'_>,
) -> PyResult<w::Publisher> {
    let mut binds = binds.into_iter();
    let first = binds.next().ok_or_else(|| errors::argument("bind", "a publisher needs an endpoint"))?;
    let mut end = binds.fold(w::Publisher::new(channel, first), w::Publisher::also_bind);
    apply_to_fanout!(options, end);
    apply!(options, end: filters_max, filters_queued_max, subscribers_max, retain_latest; report_subscribers);
    apply!(options, end: require_subscribers);
    options.finish().map(|()| end)
}

pub(crate) fn subscriber(channel: w::ChannelName, options: Options<'_>) -> PyResult<w::Subscriber> {
    // The default is all topics, so a subscriber lacks filters only if the program has said so.
    let mut end = w::Subscriber::new(channel).filters_later();
    let default = (options.take("filters_later")? != Some(true)).then(TextOrBytes::default);
    for prefix in options.take("filters")?.unwrap_or_else(|| Vec::from_iter(default)) {
        end = end.filter(&prefix.0);
    }
    apply_to_fanout!(options, end);
    apply!(options, end: publisher_channel; report_caught_up, backpressure);
    options.finish().map(|()| end)
}

macro_rules! apply_to_sessions {
    ($options:ident, $end:ident) => {
        apply!($options, $end: tls, payload_bytes_max, queue_bytes_max, unsent_bytes_max, bytes_per_second_min,
            handshake_time_max, frame_time_max, write_time_max);
        if let Some((ping, silence)) = $options.take::<(Duration, Duration)>("heartbeat")? {
            $end = $end.heartbeat(ping, silence);
        }
    };
}

pub(crate) fn listener(channel: &str, bind: &str, options: Options<'_>) -> PyResult<w::SessionListener> {
    let mut end = w::SessionListener::new(parse("channel", channel)?, parse("bind", bind)?);
    apply_to_sessions!(options, end);
    apply!(options, end: sessions_max, sessions_per_address_max, queue_budget_bytes, login_time_max, idle_time_max,
        proxy_protocol, tcp_health_checks, input_budget_bytes);
    for name in options.take::<Vec<String>>("subprotocols")?.unwrap_or_default() {
        end = end.subprotocol(&name);
    }
    for origin in options.take::<Vec<String>>("allow_origins")?.unwrap_or_default() {
        end = end.allow_origin(&origin);
    }
    options.finish().map(|()| end)
}

pub(crate) fn dialler(
    channel: &str,
    endpoint: w::Endpoint,
    options: Options<'_>,
) -> PyResult<w::SessionDialler> {
    let mut end = w::SessionDialler::new(parse("channel", channel)?, endpoint);
    apply_to_sessions!(options, end);
    if let Some(path) = options.take::<String>("path")? {
        end = end.path(&path);
    }
    options.finish().map(|()| end)
}

/// Returns the registration of a role, or `None` for the two roles of sessions.
pub(crate) fn named(role: &str, name: &str) -> PyResult<Option<Registration>> {
    Ok(Some(match role {
        "server" => Registration::Server(parse("name", name)?),
        "client" => Registration::Client(parse("name", name)?),
        "node" => Registration::MeshNode(parse("name", name)?),
        "publisher" => Registration::Publisher(parse("name", name)?),
        "subscriber" => Registration::Subscriber(parse("name", name)?),
        "listener" | "dialler" => return Ok(None),
        _ => {
            let roles = "server, client, node, publisher, subscriber, listener, dialler";
            return Err(errors::argument("role", format_args!("{role:?} is none of {roles}")));
        }
    }))
}

pub(crate) fn not_for(role: &str) -> PyErr {
    errors::argument("role", format_args!("a {role} has no such setting"))
}

/// Completes a new registration: it dials. If that fails, it is taken back.
pub(crate) fn adopt(state: &mut State, end: Registration, remotes: Option<Vec<Name>>) -> PyResult<()> {
    if let Err(error) = remotes.map_or(Ok(()), |remotes| dial(state, &end, remotes)) {
        let _ = state.engine.unregister(&end);
        return Err(error);
    }
    state.forbid_early_accepts();
    if !matches!(end, Registration::Subscriber(_)) {
        state.inbox.ends.push(end);
    }
    Ok(())
}

/// Replaces what a registration dials. Host names are followed by threads of their own.
pub(crate) fn dial(state: &mut State, end: &Registration, remotes: Vec<Name>) -> PyResult<()> {
    let State { engine, names: followers, of_one_family, .. } = state;
    let addresses: Result<Vec<w::Endpoint>, _> = remotes.iter().map(|name| name.as_str().parse()).collect();
    if let Ok(addresses) = addresses {
        match end {
            Registration::Client(name) => engine.set_server_endpoints(name, &addresses),
            Registration::Subscriber(name) => engine.set_publisher_endpoints(name, &addresses),
            Registration::MeshNode(name) => {
                let nodes = addresses.into_iter().map(|endpoint| w::NodeEndpoint { endpoint, rid: None });
                engine.set_node_endpoints(name, 0, &nodes.collect::<Vec<_>>())
            }
            _ => return Err(not_for("listening end")),
        }
        .map_err(errors::register)?;
        followers.remove(end);
        return Ok(());
    }
    let names = Names::new(remotes);
    let names = if of_one_family.contains(end) { names.one_family() } else { names };
    if let Some(follower) = followers.get_mut(end) {
        return follower.set_names(names).map_err(errors::io);
    }
    if matches!(end, Registration::Server(_) | Registration::Publisher(_)) {
        return Err(not_for("listening end"));
    }
    followers.insert(end.clone(), Follower::of(engine, end, names).map_err(errors::io)?);
    Ok(())
}

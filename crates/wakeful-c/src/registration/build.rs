//! Turns the fields of a registration into the engine's builders.

use std::fmt::Display;
use std::str::FromStr;
use std::time::Duration;

use wakeful::{
    AllowedKey, Balancing, BindEndpoint, ChannelName, Client, Engine, Generation, KeyPair, Lanes, MeshNode,
    Publisher, Secret, Server, SessionDialler, SessionListener, Subscriber, Tls,
};

use super::{read_role, wakeful_flag, wakeful_registration, wakeful_role};
#[allow(clippy::enum_glob_use, reason = "the variants carry the prefix of C")]
use super::{wakeful_flag::*, wakeful_role::*};
use crate::abi::{array, lookup, read_all, wakeful_text};
use crate::remotes::{each, read_serves, wakeful_remote};
use crate::state::{read_keys, read_secret, read_weight};
use crate::status::{Result, invalid};
use crate::tls::read_tls;
use crate::values::OBJECT_ROLES;

const FLAGS_KNOWN: u64 = 2 * WAKEFUL_FLAG_ALLOW_ANY_KEY as u64 - 1;

/// Calls a builder's method only for what the host has given.
trait Builder: Sized {
    fn with<T>(self, values: impl IntoIterator<Item = T>, set: impl FnMut(Self, T) -> Self) -> Self {
        values.into_iter().fold(self, set)
    }

    fn when(self, is_set: bool, set: impl FnOnce(Self) -> Self) -> Self {
        if is_set { set(self) } else { self }
    }
}

impl<B> Builder for B {}

fn given<T: Default + PartialEq>(number: T) -> Option<T> {
    (number != T::default()).then_some(number)
}

fn time(nanos: u64) -> Option<Duration> {
    given(nanos).map(Duration::from_nanos)
}

/// Returns the items of a text that has commas between them.
fn list<'a>(text: &'a wakeful_text, what: &str) -> Result<impl Iterator<Item = &'a str> + use<'a>> {
    let all = text.is_given().then(|| text.read(what)).transpose()?;
    Ok(all.into_iter().flat_map(|all| all.split(',').map(str::trim)))
}

fn lanes<T: FromStr<Err: Display>>(
    first: wakeful_text,
    second: wakeful_text,
    what: &str,
) -> Result<Option<Lanes<T>>> {
    if !first.is_given() && !second.is_given() {
        return Ok(None);
    }
    Ok(Some(Lanes {
        application: first.parse(what)?,
        completion: second.parse(&format!("{what}_completion"))?,
    }))
}

/// Sets what the listener and the dialler of sessions have in common.
macro_rules! session_limits {
    ($from:ident, $end:ident, $place:expr) => {{
        let (apart, silence) =
            (Duration::from_nanos($from.ping_time_apart), Duration::from_nanos($from.silence_time_max));
        let queue = u32::try_from($from.queue_bytes_max)
            .map_err(|_| invalid("queue_bytes_max", "it is too large"))?;
        $end::new($from.name.parse("name")?, $place)
            .with(given($from.message_bytes_max), $end::payload_bytes_max)
            .with(given(queue), $end::queue_bytes_max)
            .with($from.tls()?, $end::tls)
            .when(!apart.max(silence).is_zero(), |end| end.heartbeat(apart, silence))
            .with(time($from.frame_time_max), $end::frame_time_max)
            .with(time($from.write_time_max), $end::write_time_max)
            .with(time($from.handshake_time_max), $end::handshake_time_max)
            .with(given($from.unsent_bytes_max), $end::unsent_bytes_max)
            .with(given($from.bytes_per_second_min), $end::bytes_per_second_min)
    }};
}

impl wakeful_registration {
    /// Returns where the new end listens.
    pub(crate) fn register(&self, engine: &mut Engine) -> Result<[Option<BindEndpoint>; 2]> {
        let role = read_role(self.role)?;
        self.check_fields(role)?;
        // SAFETY: Only the caller makes this struct, and its arrays are valid for the call.
        let remotes = unsafe { read_all(self.remotes, self.remote_count, "remotes") }?;
        let (one, none) = (|bound| [Some(bound), None], |()| [None, None]);
        let two = |lanes: Lanes<_>| [Some(lanes.application), Some(lanes.completion)];
        Ok(match role {
            WAKEFUL_SERVER => engine.serve(self.server()?).map(one),
            WAKEFUL_CLIENT => engine.connect(self.client(&remotes)?).map(none),
            WAKEFUL_MESH_NODE => {
                engine.join(self.node(&remotes)?).map(|bound| bound.map_or([None, None], two))
            }
            WAKEFUL_PUBLISHER => engine.bind_publisher(self.publisher()?).map(one),
            WAKEFUL_SUBSCRIBER => engine.subscribe(self.subscriber(&remotes)?).map(none),
            WAKEFUL_SESSION_LISTENER => engine.listen_sessions(self.listener()?).map(one),
            WAKEFUL_SESSION_DIALLER => engine.dial_session(self.dialler(&remotes)?).map(none),
        }?)
    }

    /// Returns the name of a registered session dialler, and the scheme of its endpoint.
    pub(super) fn dialled_scheme(&self) -> Option<(ChannelName, String)> {
        read_role(self.role).ok().filter(|role| *role == WAKEFUL_SESSION_DIALLER)?;
        // SAFETY: As in `register`.
        let remotes = unsafe { read_all(self.remotes, self.remote_count, "remotes") }.ok()?;
        let endpoint = remotes.first()?.plain().ok()?;
        Some((self.name.parse("name").ok()?, endpoint.as_str().split_once("://")?.0.to_owned()))
    }

    /// Refuses what the role would ignore. A host must not believe in a secret or a limit that has no effect.
    fn check_fields(&self, role: wakeful_role) -> Result {
        let [server, client, node] = [WAKEFUL_SERVER, WAKEFUL_CLIENT, WAKEFUL_MESH_NODE].map(|it| it == role);
        let [publisher, subscriber] = [WAKEFUL_PUBLISHER, WAKEFUL_SUBSCRIBER].map(|it| it == role);
        let [listener, dialler] = [WAKEFUL_SESSION_LISTENER, WAKEFUL_SESSION_DIALLER].map(|it| it == role);
        let (answers, fanout, session) = (server || node, publisher || subscriber, listener || dialler);
        let fields = [
            ("rid", self.rid.is_given(), answers || client),
            ("remotes", self.remote_count != 0, client || node || subscriber || dialler),
            ("bind", self.bind.is_given(), answers || publisher || listener),
            ("also_bind", self.also_bind_count != 0, publisher),
            ("bind_completion", self.bind_completion.is_given(), node),
            ("advertised", self.advertised.is_given(), answers),
            ("advertised_completion", self.advertised_completion.is_given(), node),
            ("serves", self.serve_count != 0, node),
            ("filters", self.filter_count != 0, subscriber),
            ("publisher_channel", self.publisher_channel.is_given(), subscriber),
            ("secret", self.shared_secret()?.is_some(), !session),
            ("public_key", self.keys()?.is_some(), !session),
            ("allowed", self.allowed_keys()?.is_some(), answers || publisher),
            ("security", self.security.is_given(), answers || client),
            ("generation", self.generation != 0, answers || client),
            ("request_wait_max", self.request_wait_max != 0, answers),
            ("weight", self.weight != 0, server),
            ("object_role", self.object_role != 0, node),
            ("queue_records_max", self.queue_records_max != 0, fanout),
            ("window_bytes_max", self.window_bytes_max != 0, answers || client),
            ("requests_per_member_max", self.requests_per_member_max != 0, client || node),
            ("filters_max", self.filters_max != 0, publisher),
            ("retain_latest", self.retain_latest != 0, publisher),
            ("require_subscribers", self.require_subscribers != 0, publisher),
            ("subscribers_max", self.subscribers_max != 0, publisher),
            ("filters_queued_max", self.filters_queued_max != 0, publisher),
            ("sessions_max", self.sessions_max != 0, listener),
            ("ping_time_apart", self.ping_time_apart != 0, session),
            ("silence_time_max", self.silence_time_max != 0, session),
            ("frame_time_max", self.frame_time_max != 0, session),
            ("write_time_max", self.write_time_max != 0, session),
            ("path", self.path.is_given(), dialler),
            ("handshake_time_max", self.handshake_time_max != 0, session),
            ("unsent_bytes_max", self.unsent_bytes_max != 0, session),
            ("bytes_per_second_min", self.bytes_per_second_min != 0, session),
            ("queue_budget_bytes", self.queue_budget_bytes != 0, listener),
            ("sessions_per_address_max", self.sessions_per_address_max != 0, listener),
            ("input_budget_bytes", self.input_budget_bytes != 0, listener),
            ("subprotocols", self.subprotocols.is_given(), listener),
            ("allow_origins", self.allow_origins.is_given(), listener),
            ("login_time_max", self.login_time_max != 0, listener),
            ("idle_time_max", self.idle_time_max != 0, listener),
            ("WAKEFUL_FLAG_DESCRIBED", self.has(WAKEFUL_FLAG_DESCRIBED), client || subscriber),
            ("WAKEFUL_FLAG_FEWEST_PENDING", self.has(WAKEFUL_FLAG_FEWEST_PENDING), client || node),
            ("WAKEFUL_FLAG_REQUIRE_FLOW_CONTROL", self.has(WAKEFUL_FLAG_REQUIRE_FLOW_CONTROL), answers),
            ("WAKEFUL_FLAG_SKIP_EXPIRED_REQUESTS", self.has(WAKEFUL_FLAG_SKIP_EXPIRED_REQUESTS), answers),
            ("WAKEFUL_FLAG_SHED_LOAD", self.has(WAKEFUL_FLAG_SHED_LOAD), answers),
            ("WAKEFUL_FLAG_NO_SHED_LOAD", self.has(WAKEFUL_FLAG_NO_SHED_LOAD), answers),
            ("WAKEFUL_FLAG_NUMBERED", self.has(WAKEFUL_FLAG_NUMBERED), fanout),
            ("WAKEFUL_FLAG_REPORT_SUBSCRIBERS", self.has(WAKEFUL_FLAG_REPORT_SUBSCRIBERS), publisher),
            ("WAKEFUL_FLAG_SERVERS_LATER", self.has(WAKEFUL_FLAG_SERVERS_LATER), client),
            ("WAKEFUL_FLAG_PROXY_PROTOCOL", self.has(WAKEFUL_FLAG_PROXY_PROTOCOL), listener),
            ("WAKEFUL_FLAG_TCP_HEALTH_CHECKS", self.has(WAKEFUL_FLAG_TCP_HEALTH_CHECKS), listener),
            ("WAKEFUL_FLAG_KEEP_KEY_ORDER", self.has(WAKEFUL_FLAG_KEEP_KEY_ORDER), client || node),
            ("WAKEFUL_FLAG_KEEP_LATEST", self.has(WAKEFUL_FLAG_KEEP_LATEST), fanout),
            ("WAKEFUL_FLAG_BACKPRESSURE", self.has(WAKEFUL_FLAG_BACKPRESSURE), subscriber),
            ("WAKEFUL_FLAG_REPORT_CAUGHT_UP", self.has(WAKEFUL_FLAG_REPORT_CAUGHT_UP), subscriber),
            ("WAKEFUL_FLAG_STICKY_NAMES", self.has(WAKEFUL_FLAG_STICKY_NAMES), client || node || subscriber),
            ("WAKEFUL_FLAG_ONE_FAMILY", self.has(WAKEFUL_FLAG_ONE_FAMILY), client || node || subscriber),
            ("WAKEFUL_FLAG_CLASSIC", self.has(WAKEFUL_FLAG_CLASSIC), fanout),
            ("WAKEFUL_FLAG_FILTERS_LATER", self.has(WAKEFUL_FLAG_FILTERS_LATER), subscriber),
            ("WAKEFUL_FLAG_ALLOW_ANY_KEY", self.has(WAKEFUL_FLAG_ALLOW_ANY_KEY), answers || publisher),
            ("an unknown flag", self.flags > FLAGS_KNOWN, false),
        ];
        match fields.iter().find(|(_, is_given, is_taken)| *is_given && !is_taken) {
            Some((field, ..)) => Err(invalid(field, "this role does not take it")),
            None => Ok(()),
        }
    }

    pub(super) fn has(&self, flag: wakeful_flag) -> bool {
        flag.is_in(self.flags)
    }

    fn balancing(&self) -> Option<Balancing> {
        self.has(WAKEFUL_FLAG_FEWEST_PENDING).then_some(Balancing::FewestPending)
    }

    fn member_limit(&self) -> Result<Option<u32>> {
        let limit = u32::try_from(self.requests_per_member_max);
        limit.map(given).map_err(|_| invalid("requests_per_member_max", "it is too large"))
    }

    fn sheds_load(&self) -> Result<Option<bool>> {
        match (self.has(WAKEFUL_FLAG_SHED_LOAD), self.has(WAKEFUL_FLAG_NO_SHED_LOAD)) {
            (true, true) => {
                Err(invalid("flags", "WAKEFUL_FLAG_NO_SHED_LOAD excludes WAKEFUL_FLAG_SHED_LOAD"))
            }
            (is_on, is_off) => Ok((is_on || is_off).then_some(is_on)),
        }
    }

    fn is_classic(&self) -> Result<bool> {
        if self.has(WAKEFUL_FLAG_CLASSIC) && self.has(WAKEFUL_FLAG_NUMBERED) {
            return Err(invalid("flags", "WAKEFUL_FLAG_CLASSIC excludes WAKEFUL_FLAG_NUMBERED"));
        }
        Ok(self.has(WAKEFUL_FLAG_CLASSIC))
    }

    fn keys(&self) -> Result<Option<KeyPair>> {
        let is_given = self.public_key.is_given() || self.secret_key.is_given();
        is_given.then(|| read_keys(self.public_key, self.secret_key)).transpose()
    }

    fn tls(&self) -> Result<Option<Tls>> {
        // SAFETY: As in `register`.
        (!self.tls.is_null()).then(|| unsafe { read_tls(self.tls) }).transpose()
    }

    fn shared_secret(&self) -> Result<Option<Secret>> {
        let is_given = self.secret.is_given() || self.other_secret.is_given();
        is_given.then(|| read_secret(self.secret, self.other_secret)).transpose()
    }

    fn allowed_keys(&self) -> Result<Option<Vec<AllowedKey>>> {
        // SAFETY: As in `register`.
        let all = unsafe { read_all(self.allowed, self.allowed_count, "allowed") }?;
        let is_given = !all.is_empty() || self.has(WAKEFUL_FLAG_ALLOW_LIST);
        let listens_with_keys = self.bind.is_given() && self.keys()?.is_some();
        match (is_given, self.has(WAKEFUL_FLAG_ALLOW_ANY_KEY)) {
            (true, true) => {
                return Err(invalid("flags", "WAKEFUL_FLAG_ALLOW_ANY_KEY excludes a list of allowed keys"));
            }
            (false, false) if listens_with_keys => {
                let advice = "it is empty; set WAKEFUL_FLAG_ALLOW_ANY_KEY to admit every key, or WAKEFUL_FLAG_ALLOW_LIST to admit none";
                return Err(invalid("allowed", advice));
            }
            _ => {}
        }
        is_given.then(|| each(&all, wakeful_remote::allowed)).transpose()
    }

    pub(crate) fn server(&self) -> Result<Server> {
        Ok(Server::new(self.name.parse("name")?, self.rid.rid()?, self.bind.parse("bind")?)
            .with(Generation::new(self.generation), Server::generation)
            .with(self.security.optional("security")?, Server::security)
            .with(self.keys()?, Server::keys)
            .with(self.tls()?, Server::tls)
            .with(self.shared_secret()?, Server::secret)
            .with(self.allowed_keys()?, Server::allowed_keys)
            .with(self.advertised.optional("advertised")?, Server::advertised)
            .with(given(self.weight).map(read_weight).transpose()?, Server::weight)
            .with(given(self.message_bytes_max), Server::message_bytes_max)
            .with(given(self.window_bytes_max), Server::window_bytes_max)
            .with(given(self.queue_bytes_max), Server::queue_bytes_max)
            .with(self.sheds_load()?, Server::shed_load)
            .with(time(self.request_wait_max), Server::request_wait_max)
            .when(self.has(WAKEFUL_FLAG_REQUIRE_FLOW_CONTROL), Server::require_flow_control)
            .when(self.has(WAKEFUL_FLAG_SKIP_EXPIRED_REQUESTS), Server::skip_expired_requests))
    }

    pub(crate) fn client(&self, remotes: &[wakeful_remote]) -> Result<Client> {
        let client = Client::new(self.name.parse("name")?, self.rid.rid()?)
            .with(Generation::new(self.generation), Client::generation)
            .with(self.security.optional("security")?, Client::security)
            .with(self.keys()?, Client::keys)
            .with(self.tls()?, Client::tls)
            .with(self.shared_secret()?, Client::secret)
            .with(given(self.message_bytes_max), Client::message_bytes_max)
            .with(given(self.window_bytes_max), Client::window_bytes_max)
            .with(given(self.queue_bytes_max), Client::queue_bytes_max)
            .when(self.has(WAKEFUL_FLAG_KEEP_KEY_ORDER), Client::keep_key_order)
            .with(self.balancing(), Client::balancing)
            .with(self.member_limit()?, Client::requests_per_member_max)
            .when(self.has(WAKEFUL_FLAG_SERVERS_LATER), Client::servers_later);
        if self.has(WAKEFUL_FLAG_DESCRIBED) {
            return Ok(client.described(each(remotes, wakeful_remote::server)?));
        }
        remotes.iter().try_fold(client, |client, remote| remote.add_to(client))
    }

    fn node(&self, remotes: &[wakeful_remote]) -> Result<MeshNode> {
        // SAFETY: As in `register`.
        let serves = read_serves(unsafe { array(self.serves, self.serve_count, "serves") }?)?;
        Ok(MeshNode::new(self.name.parse("name")?, self.rid.rid()?)
            .role(lookup(&OBJECT_ROLES, self.object_role, "object_role")?)
            .with(Generation::new(self.generation), MeshNode::generation)
            .with(self.security.optional("security")?, MeshNode::security)
            .with(self.keys()?, MeshNode::keys)
            .with(self.tls()?, MeshNode::tls)
            .with(self.shared_secret()?, MeshNode::secret)
            .with(self.allowed_keys()?, MeshNode::allowed_keys)
            .with(lanes(self.bind, self.bind_completion, "bind")?, MeshNode::listen)
            .with(lanes(self.advertised, self.advertised_completion, "advertised")?, MeshNode::advertised)
            .with(serves, |node, (channel, weight)| node.serve(channel, weight))
            .with(given(self.message_bytes_max), MeshNode::message_bytes_max)
            .with(given(self.window_bytes_max), MeshNode::window_bytes_max)
            .with(given(self.queue_bytes_max), MeshNode::queue_bytes_max)
            .when(self.has(WAKEFUL_FLAG_KEEP_KEY_ORDER), MeshNode::keep_key_order)
            .with(self.balancing(), MeshNode::balancing)
            .with(self.member_limit()?, MeshNode::requests_per_member_max)
            .with(self.sheds_load()?, MeshNode::shed_load)
            .with(time(self.request_wait_max), MeshNode::request_wait_max)
            .when(self.has(WAKEFUL_FLAG_REQUIRE_FLOW_CONTROL), MeshNode::require_flow_control)
            .when(self.has(WAKEFUL_FLAG_SKIP_EXPIRED_REQUESTS), MeshNode::skip_expired_requests)
            .with(each(remotes, wakeful_remote::node_endpoint)?, |node, peer| match peer.rid {
                Some(rid) => node.expected_peer(peer.endpoint, rid),
                None => node.peer(peer.endpoint),
            }))
    }

    pub(crate) fn listener(&self) -> Result<SessionListener> {
        let per_address = u32::try_from(self.sessions_per_address_max)
            .map_err(|_| invalid("sessions_per_address_max", "it is too large"))?;
        Ok(session_limits!(self, SessionListener, self.bind.parse("bind")?)
            .with(list(&self.subprotocols, "subprotocols")?, SessionListener::subprotocol)
            .with(list(&self.allow_origins, "allow_origins")?, SessionListener::allow_origin)
            .with(given(self.input_budget_bytes), SessionListener::input_budget_bytes)
            .with(given(self.sessions_max), SessionListener::sessions_max)
            .with(given(per_address), SessionListener::sessions_per_address_max)
            .with(given(self.queue_budget_bytes), SessionListener::queue_budget_bytes)
            .with(time(self.login_time_max), SessionListener::login_time_max)
            .with(time(self.idle_time_max), SessionListener::idle_time_max)
            .proxy_protocol(self.has(WAKEFUL_FLAG_PROXY_PROTOCOL))
            .tcp_health_checks(self.has(WAKEFUL_FLAG_TCP_HEALTH_CHECKS)))
    }

    fn dialler(&self, remotes: &[wakeful_remote]) -> Result<SessionDialler> {
        let [remote] = remotes else { return Err(invalid("remotes", "a dialler needs exactly one")) };
        let path = self.path.is_given().then(|| self.path.read("path")).transpose()?;
        Ok(session_limits!(self, SessionDialler, remote.plain()?).with(path, SessionDialler::path))
    }

    pub(crate) fn publisher(&self) -> Result<Publisher> {
        // SAFETY: As in `register`.
        let further = unsafe { array(self.also_bind, self.also_bind_count, "also_bind") }?;
        let further: Result<Vec<_>> = further.iter().map(|text| text.parse("also_bind")).collect();
        Ok(Publisher::new(self.name.parse("name")?, self.bind.parse("bind")?)
            .with(further?, Publisher::also_bind)
            .with(self.keys()?, Publisher::keys)
            .with(self.tls()?, Publisher::tls)
            .with(self.shared_secret()?, Publisher::secret)
            .with(self.allowed_keys()?, Publisher::allowed_keys)
            .with(given(self.filters_queued_max), Publisher::filters_queued_max)
            .with(given(self.filters_max), Publisher::filters_max)
            .with(given(u32::try_from(self.subscribers_max).unwrap_or(u32::MAX)), Publisher::subscribers_max)
            .with(given(self.queue_records_max), Publisher::queue_records_max)
            .with(given(self.queue_bytes_max), Publisher::queue_bytes_max)
            .with(given(self.message_bytes_max), Publisher::message_bytes_max)
            .when(self.has(WAKEFUL_FLAG_KEEP_LATEST), Publisher::keep_latest)
            .require_subscribers(u32::try_from(self.require_subscribers).unwrap_or(u32::MAX))
            .with(given(self.retain_latest), Publisher::retain_latest)
            .when(self.has(WAKEFUL_FLAG_NUMBERED), Publisher::numbered)
            .when(self.is_classic()?, Publisher::classic)
            .when(self.has(WAKEFUL_FLAG_REPORT_SUBSCRIBERS), Publisher::report_subscribers))
    }

    pub(crate) fn subscriber(&self, remotes: &[wakeful_remote]) -> Result<Subscriber> {
        let mut subscriber = Subscriber::new(self.name.parse("name")?)
            .with(self.keys()?, Subscriber::keys)
            .with(self.tls()?, Subscriber::tls)
            .with(self.shared_secret()?, Subscriber::secret)
            .with(given(self.message_bytes_max), Subscriber::message_bytes_max)
            .with(given(self.queue_records_max), Subscriber::queue_records_max)
            .with(given(self.queue_bytes_max), Subscriber::queue_bytes_max)
            .with(self.publisher_channel.optional("publisher_channel")?, Subscriber::publisher_channel)
            .when(self.has(WAKEFUL_FLAG_FILTERS_LATER), Subscriber::filters_later)
            .when(self.is_classic()?, Subscriber::classic)
            .when(self.has(WAKEFUL_FLAG_KEEP_LATEST), Subscriber::keep_latest)
            .when(self.has(WAKEFUL_FLAG_BACKPRESSURE), Subscriber::backpressure)
            .when(self.has(WAKEFUL_FLAG_REPORT_CAUGHT_UP), Subscriber::report_caught_up)
            .when(self.has(WAKEFUL_FLAG_NUMBERED), Subscriber::numbered);
        // SAFETY: As in `register`.
        for filter in unsafe { array(self.filters, self.filter_count, "filters") }? {
            subscriber = subscriber.filter(filter.read("a filter")?);
        }
        Ok(if self.has(WAKEFUL_FLAG_DESCRIBED) {
            subscriber.with(each(remotes, wakeful_remote::publisher)?, Subscriber::described_publisher)
        } else {
            subscriber.with(each(remotes, wakeful_remote::plain)?, Subscriber::publisher)
        })
    }
}

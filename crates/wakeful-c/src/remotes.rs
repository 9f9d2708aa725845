//! Lists of other ends: endpoints to dial, descriptors of a service registry, and allowed keys.

use wakeful::{
    AllowedKey, ChannelName, Client, Descriptors, Endpoint, Generation, NodeDescriptor, NodeEndpoint,
    PublisherDescriptor, Registration, ServerDescriptor, TopologyName, Weight,
};
use wakeful_dns::Name;

use crate::abi::{Growing, array, lookup, read_all, wakeful_bytes, wakeful_text};
use crate::handle::{enter, wakeful_engine, with_outbox};
use crate::role::named;
use crate::state::read_weight;
use crate::status::{Result, invalid, wakeful_status};
use crate::values::OBJECT_ROLES;

/// A channel that a mesh node serves.
#[repr(C)]
pub struct wakeful_served {
    pub channel: wakeful_text,
    /// 0 to 10,000. The usual weight is 100, and 0 gets no calls.
    pub weight: usize,
}

/// Another end.
///
/// * To dial it, set `endpoint`, and `key` if it has keys. A mesh node may expect a `rid`. When it registers, a
///   client may expect a `rid`, and with it `generation` and `security`.
/// * As a descriptor, it needs `rid` and `generation` too. Only a mesh node may lack the endpoint.
/// * As an allowed key, it needs `key`, and may bind that to `rid` and `security`.
#[repr(C)]
pub struct wakeful_remote {
    pub size: u32,
    /// In the descriptor of a mesh node: its `wakeful_object_role`.
    pub object_role: u32,
    /// `tcp://` with a literal IP address and a port, or `ipc://` with a path.
    pub endpoint: wakeful_text,
    /// The public key, in Z85.
    pub key: wakeful_text,
    /// An empty one means none, so any RID is accepted.
    pub rid: wakeful_bytes,
    pub generation: u64,
    pub security: wakeful_text,
    /// In the descriptor of a mesh node: its channels.
    pub serves: *const wakeful_served,
    pub serve_count: usize,
    /// Under TLS, the name that its certificate must have in place of the address of `endpoint`.
    pub host_name: wakeful_text,
}

// SAFETY: Numbers and raw pointers after the size, without padding.
unsafe impl Growing for wakeful_remote {}

pub(crate) fn read_serves(serves: &[wakeful_served]) -> Result<Vec<(ChannelName, Weight)>> {
    each(serves, |served| {
        Ok((served.channel.parse("serves")?, read_weight(served.weight.try_into().unwrap_or(u32::MAX))?))
    })
}

pub(crate) fn each<T, U>(given: &[T], convert: impl Fn(&T) -> Result<U>) -> Result<Vec<U>> {
    given.iter().map(convert).collect()
}

/// Refuses an identity that the engine would not check, so that no host relies on it.
fn unchecked(is_given: bool, what: &str) -> Result {
    if is_given { Err(invalid(what, "it cannot be checked for this kind of remote")) } else { Ok(()) }
}

impl wakeful_remote {
    fn address(&self) -> Result<Endpoint> {
        let mut endpoint: Endpoint = self.endpoint.parse("endpoint")?;
        if self.host_name.is_given() {
            endpoint = endpoint.with_host_name(self.host_name.read("host_name")?);
        }
        Ok(self.key.optional("key")?.into_iter().fold(endpoint, Endpoint::with_key))
    }

    fn run(&self) -> Result<Generation> {
        Generation::new(self.generation).map_err(|error| invalid("generation", error))
    }

    pub(crate) fn plain(&self) -> Result<Endpoint> {
        unchecked(self.rid.is_given(), "rid")?;
        Ok(self.node_endpoint()?.endpoint)
    }

    pub(crate) fn name(&self) -> Result<Name> {
        unchecked(self.rid.is_given(), "rid")?;
        unchecked(self.generation != 0, "generation")?;
        unchecked(self.security.is_given(), "security")?;
        unchecked(self.host_name.is_given(), "host_name")?;
        let name = Name::new(self.endpoint.read("endpoint")?).map_err(|error| invalid("endpoint", error))?;
        Ok(self.key.optional("key")?.into_iter().fold(name, Name::with_key))
    }

    pub(crate) fn node_endpoint(&self) -> Result<NodeEndpoint> {
        unchecked(self.generation != 0, "generation")?;
        unchecked(self.security.is_given(), "security")?;
        Ok(NodeEndpoint {
            endpoint: self.address()?,
            rid: self.rid.is_given().then(|| self.rid.rid()).transpose()?,
        })
    }

    pub(crate) fn add_to(&self, client: Client) -> Result<Client> {
        if !self.rid.is_given() {
            return Ok(client.server(self.plain()?));
        }
        let (generation, security) =
            (Generation::new(self.generation).ok(), self.security.optional("security")?);
        Ok(client.expected_server(self.address()?, self.rid.rid()?, generation, security))
    }

    pub(crate) fn server(&self) -> Result<ServerDescriptor> {
        let security = self.security.optional("security")?.unwrap_or_default();
        Ok(ServerDescriptor {
            endpoint: self.address()?,
            rid: self.rid.rid()?,
            generation: self.run()?,
            security,
        })
    }

    pub(crate) fn publisher(&self) -> Result<PublisherDescriptor> {
        unchecked(self.security.is_given(), "security")?;
        Ok(PublisherDescriptor { endpoint: self.address()?, rid: self.rid.rid()?, generation: self.run()? })
    }

    fn node(&self) -> Result<NodeDescriptor> {
        Ok(NodeDescriptor {
            rid: self.rid.rid()?,
            generation: self.run()?,
            security: self.security.optional("security")?.unwrap_or_default(),
            role: lookup(&OBJECT_ROLES, self.object_role, "object_role")?,
            // SAFETY: Only the caller makes this struct, and its arrays are valid for the call.
            serves: read_serves(unsafe { array(self.serves, self.serve_count, "serves") }?)?,
            endpoint: (self.endpoint.is_given() || self.key.is_given() || self.host_name.is_given())
                .then(|| self.address())
                .transpose()?,
        })
    }

    pub(crate) fn allowed(&self) -> Result<AllowedKey> {
        unchecked(self.generation != 0, "generation")?;
        unchecked(self.endpoint.is_given(), "endpoint")?;
        unchecked(self.host_name.is_given(), "host_name")?;
        let key = AllowedKey::new(self.key.parse("key")?);
        let key = if self.rid.is_given() { key.rid(self.rid.rid()?) } else { key };
        Ok(self.security.optional("security")?.into_iter().fold(key, AllowedKey::security))
    }
}

pub(crate) fn does_not_dial() -> wakeful_status {
    invalid("role", "it must be a client, a mesh node or a subscriber")
}

/// Replaces the endpoints that a client, a mesh node or a subscriber dials. Those in both lists stay connected.
/// With a new number in `configuration`, a mesh node again dials endpoints that needed no connection. Others pass 0.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn wakeful_set_endpoints(
    engine: Option<&wakeful_engine>,
    role: u32,
    name: wakeful_text,
    remotes: *const wakeful_remote,
    remote_count: usize,
    configuration: u64,
) -> wakeful_status {
    enter(engine, |handle| {
        // SAFETY: The caller's promise.
        let all = unsafe { read_all(remotes, remote_count, "remotes") }?;
        let end = named(role, name)?;
        handle.outbox(|outbox| {
            Ok(match &end {
                Registration::Client(name) => {
                    outbox.set_server_endpoints(name, &each(&all, wakeful_remote::plain)?)
                }
                Registration::Subscriber(name) => {
                    outbox.set_publisher_endpoints(name, &each(&all, wakeful_remote::plain)?)
                }
                Registration::MeshNode(name) => outbox.set_node_endpoints(
                    name,
                    configuration,
                    &each(&all, wakeful_remote::node_endpoint)?,
                ),
                _ => return Err(does_not_dial()),
            }?)
        })?;
        handle.unfollow(&end);
        Ok(())
    })
}

/// Gives a snapshot of the host's service registry to a mesh node, or to a client or subscriber that was registered
/// with `WAKEFUL_FLAG_DESCRIBED`. An older `revision` than the last is refused. 0 stands for no revision.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn wakeful_set_descriptors(
    engine: Option<&wakeful_engine>,
    role: u32,
    name: wakeful_text,
    remotes: *const wakeful_remote,
    remote_count: usize,
    revision: u64,
) -> wakeful_status {
    fn at<T>(revision: u64, entries: &[T]) -> Descriptors<'_, T> {
        if revision == 0 { entries.into() } else { Descriptors::at(revision, entries) }
    }
    with_outbox(engine, |outbox| {
        // SAFETY: The caller's promise.
        let all = unsafe { read_all(remotes, remote_count, "remotes") }?;
        Ok(match named(role, name)? {
            Registration::Client(name) => {
                outbox.set_server_descriptors(&name, at(revision, &each(&all, wakeful_remote::server)?))
            }
            Registration::Subscriber(name) => {
                outbox.set_publisher_descriptors(&name, at(revision, &each(&all, wakeful_remote::publisher)?))
            }
            Registration::MeshNode(name) => {
                outbox.set_node_descriptors(&name, at(revision, &each(&all, wakeful_remote::node)?))
            }
            _ => return Err(does_not_dial()),
        }?)
    })
}

/// Reports that the service registry cannot be read. The last descriptors stay valid, and no connection changes.
#[unsafe(no_mangle)]
pub extern "C" fn wakeful_store_unavailable(
    engine: Option<&wakeful_engine>,
    role: u32,
    name: wakeful_text,
) -> wakeful_status {
    with_outbox(engine, |outbox| {
        Ok(outbox.registry_unavailable(&match named(role, name)? {
            Registration::Client(name) => TopologyName::ClientServer(name),
            Registration::Subscriber(name) => TopologyName::Fanout(name),
            Registration::MeshNode(name) => TopologyName::RouteMesh(name),
            _ => return Err(does_not_dial()),
        })?)
    })
}

/// Replaces the keys that may connect to a listener. An empty list allows none. Peers with other keys are lost at
/// once, but a publisher keeps its present subscribers.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn wakeful_set_allowed_keys(
    engine: Option<&wakeful_engine>,
    role: u32,
    name: wakeful_text,
    allowed: *const wakeful_remote,
    allowed_count: usize,
) -> wakeful_status {
    with_outbox(engine, |outbox| {
        // SAFETY: The caller's promise.
        let all = unsafe { read_all(allowed, allowed_count, "allowed") }?;
        Ok(outbox.set_allowed_keys(&named(role, name)?, Some(&each(&all, wakeful_remote::allowed)?))?)
    })
}

/// Removes the list of allowed keys. Everyone who knows the listener's public key may then connect.
#[unsafe(no_mangle)]
pub extern "C" fn wakeful_allow_all_keys(
    engine: Option<&wakeful_engine>,
    role: u32,
    name: wakeful_text,
) -> wakeful_status {
    with_outbox(engine, |outbox| Ok(outbox.set_allowed_keys(&named(role, name)?, None)?))
}

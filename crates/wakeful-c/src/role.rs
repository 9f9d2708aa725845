//! The roles by which a foreign host names its registrations.

use wakeful::Registration;

use crate::abi::{lookup, wakeful_text};
use crate::status::{Result, invalid};

/// What a registration is, and which fields it needs besides `name`. Role and name identify it in later calls.
#[repr(u32)]
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum wakeful_role {
    /// `rid` and `bind`.
    WAKEFUL_SERVER = 1,
    /// `rid` and `remotes`.
    WAKEFUL_CLIENT = 2,
    /// `rid`. To listen, `bind` and `bind_completion`. To dial, `remotes` or later descriptors.
    WAKEFUL_MESH_NODE = 3,
    /// `bind`.
    WAKEFUL_PUBLISHER = 4,
    /// `remotes` and `filters`.
    WAKEFUL_SUBSCRIBER = 5,
    /// `bind`.
    WAKEFUL_SESSION_LISTENER = 6,
    /// Exactly one of `remotes`.
    WAKEFUL_SESSION_DIALLER = 7,
}
use wakeful_role::{
    WAKEFUL_CLIENT, WAKEFUL_MESH_NODE, WAKEFUL_PUBLISHER, WAKEFUL_SERVER, WAKEFUL_SESSION_DIALLER,
    WAKEFUL_SESSION_LISTENER, WAKEFUL_SUBSCRIBER,
};

pub(crate) fn read_role(number: u32) -> Result<wakeful_role> {
    let all = [
        WAKEFUL_SERVER,
        WAKEFUL_CLIENT,
        WAKEFUL_MESH_NODE,
        WAKEFUL_PUBLISHER,
        WAKEFUL_SUBSCRIBER,
        WAKEFUL_SESSION_LISTENER,
        WAKEFUL_SESSION_DIALLER,
    ];
    lookup(&all.map(|role| (role as u32, role)), number, "role")
}

pub(crate) fn named(role: u32, name: wakeful_text) -> Result<Registration> {
    match read_role(role)? {
        WAKEFUL_SERVER => name.parse("name").map(Registration::Server),
        WAKEFUL_CLIENT => name.parse("name").map(Registration::Client),
        WAKEFUL_MESH_NODE => name.parse("name").map(Registration::MeshNode),
        WAKEFUL_PUBLISHER => name.parse("name").map(Registration::Publisher),
        WAKEFUL_SUBSCRIBER => name.parse("name").map(Registration::Subscriber),
        WAKEFUL_SESSION_LISTENER | WAKEFUL_SESSION_DIALLER => {
            Err(invalid("role", "sessions do not take this call"))
        }
    }
}

/// Returns the role and the name by which the host knows a registration.
pub(crate) fn role_and_name(end: &Registration) -> (wakeful_role, &str) {
    match end {
        Registration::Server(channel) => (WAKEFUL_SERVER, channel.as_str()),
        Registration::Client(channel) => (WAKEFUL_CLIENT, channel.as_str()),
        Registration::MeshNode(mesh) => (WAKEFUL_MESH_NODE, mesh.as_str()),
        Registration::Publisher(channel) => (WAKEFUL_PUBLISHER, channel.as_str()),
        Registration::Subscriber(channel) => (WAKEFUL_SUBSCRIBER, channel.as_str()),
    }
}

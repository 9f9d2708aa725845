//! `--registry`. This is the only module that knows whether the build has etcd.
#![cfg_attr(not(feature = "etcd"), allow(unused, clippy::pedantic, reason = "the flag is refused then"))]

use std::error::Error;

use clap::Args;
use wakeful::{ChannelName, Engine, MeshName, NodeDescriptor, PublisherDescriptor, ServerDescriptor};
#[cfg(feature = "etcd")]
use wakeful_etcd::{Discovery, Options};

use crate::credentials::Credentials;

#[cfg(not(feature = "etcd"))]
#[derive(Clone)]
enum Options {}

#[cfg(not(feature = "etcd"))]
impl std::str::FromStr for Options {
    type Err = &'static str;

    fn from_str(_: &str) -> Result<Self, Self::Err> {
        Err("this build has no etcd client; use the `wakeful` command of the crate wakeful-cli")
    }
}

#[derive(Args)]
pub struct RegistryFlags {
    #[arg(
        long,
        value_name = "URL",
        help = "Register and find peers in etcd: etcd://HOST[:PORT][,HOST[:PORT]...][/PREFIX]"
    )]
    registry: Option<Options>,
}

impl RegistryFlags {
    pub fn is_given(&self) -> bool {
        self.registry.is_some()
    }
}

/// What a node registers and follows.
pub enum Part {
    Server(ChannelName, ServerDescriptor),
    Client(ChannelName),
    Node(MeshName, NodeDescriptor),
    Publisher(ChannelName, PublisherDescriptor),
    Subscriber(ChannelName),
}

/// The node's connection to its registry, if it has one.
#[derive(Default)]
pub struct Registry(#[cfg(feature = "etcd")] Option<Discovery>);

impl Registry {
    /// Calls `part` only with a registry, because only then must a bound endpoint be one that peers can dial.
    pub fn start(
        flags: &RegistryFlags,
        credentials: &Credentials,
        part: impl FnOnce() -> Result<Part, Box<dyn Error>>,
    ) -> Result<Self, Box<dyn Error>> {
        #[cfg(feature = "etcd")]
        if let Some(options) = &flags.registry {
            let options = options.clone().curve(credentials.public().is_some());
            return Ok(Self(Some(match part()? {
                Part::Server(channel, own) => Discovery::server(&options, channel, &own)?,
                Part::Client(channel) => Discovery::client(&options, channel)?,
                Part::Node(mesh, own) => Discovery::mesh(&options, mesh, &own)?,
                Part::Publisher(channel, own) => Discovery::publisher(&options, channel, &own)?,
                Part::Subscriber(channel) => Discovery::subscriber(&options, channel)?,
            })));
        }
        Ok(Self::default())
    }

    /// Passes news to the engine. Returns the name and the text of each notice.
    pub fn apply(&mut self, engine: &mut Engine) -> Vec<(&'static str, String)> {
        #[cfg(feature = "etcd")]
        if let Some(discovery) = &mut self.0 {
            return discovery
                .apply(engine)
                .iter()
                .map(|notice| (notice.name(), notice.to_string()))
                .collect();
        }
        Vec::new()
    }
}

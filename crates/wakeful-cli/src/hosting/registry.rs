//! `--registry`. This is the only module that knows whether the build has etcd.
#![cfg_attr(not(feature = "etcd"), allow(unused, clippy::pedantic, reason = "the flag is refused then"))]

use std::error::Error;
use std::path::{Path, PathBuf};

use clap::Args;
use wakeful::{ChannelName, Engine, MeshName, NodeDescriptor, PublisherDescriptor, ServerDescriptor};
#[cfg(feature = "etcd")]
use wakeful_etcd::{Discovery, Options, Pem, TlsError};

use crate::credentials::Credentials;
use crate::input;
use crate::text::printable;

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
        help = "Register and find peers in etcd: etcd://HOST[:PORT][,HOST[:PORT]...][/PREFIX], or etcds://... for TLS"
    )]
    registry: Option<Options>,
    /// Use TLS with etcd, and trust the certificate authorities in this PEM file in place of the system's.
    ///
    /// A member's certificate must have the host of the URL among its subject alternative names.
    #[arg(long, value_name = "FILE", requires = "registry")]
    registry_ca: Option<PathBuf>,
    /// Use TLS with etcd, and show the client certificate in this PEM file.
    ///
    /// It must be X.509 v3, with an unencrypted key. Older versions of `openssl x509 -req` write v1 unless you pass
    /// -extfile.
    #[arg(long, value_name = "FILE", requires = "registry")]
    registry_cert: Option<PathBuf>,
    /// A PEM file with the private key of that certificate [default: the certificate's file].
    #[arg(long, value_name = "FILE", requires = "registry_cert")]
    registry_key: Option<PathBuf>,
    /// Log in to etcd as this user.
    #[arg(long, value_name = "NAME", requires = "registry", requires = "registry_password_file")]
    registry_user: Option<String>,
    /// A file whose only line is that user's password. Spaces and quotes are part of the password.
    #[arg(long, value_name = "FILE", requires = "registry_user", value_parser = |file: &str| input::read(file, input::password))]
    registry_password_file: Option<String>,
}

impl RegistryFlags {
    pub fn is_given(&self) -> bool {
        self.registry.is_some()
    }

    pub fn has_certificates(&self) -> bool {
        self.registry_ca.is_some() || self.registry_cert.is_some()
    }

    #[cfg(feature = "etcd")]
    fn options(&self) -> Result<Option<Options>, Box<dyn Error>> {
        let Some(mut options) = self.registry.clone() else {
            // The parser drops a requirement if another flag conflicts with it.
            let has_more = self.has_certificates() || self.registry_user.is_some();
            return if has_more {
                Err("the certificates and the user for etcd need --registry".into())
            } else {
                Ok(None)
            };
        };
        // A bad file is a bad argument, and has its exit code.
        let in_file = |file: &Path, error: &dyn Error| {
            let words = format!("{}: {error}", printable(&file.to_string_lossy()));
            clap::Error::raw(clap::error::ErrorKind::ValueValidation, words)
        };
        let read = |file: &Path| Pem::read(file).map_err(|error| in_file(file, &error));
        if let Some(file) = &self.registry_ca {
            options = options.authorities(read(file)?).map_err(|error| in_file(file, &error))?;
        }
        if let Some(file) = &self.registry_cert {
            let (chain, key_file) = (read(file)?, self.registry_key.as_ref());
            let key = key_file.map_or_else(|| Ok(chain.clone()), |file| read(file))?;
            options = options.certificate(chain, key).map_err(|error| {
                in_file(key_file.filter(|_| error != TlsError::Certificate).unwrap_or(file), &error)
            })?;
        }
        if let (Some(user), Some(password)) = (&self.registry_user, &self.registry_password_file) {
            options = options.password(user, password);
        }
        Ok(Some(options))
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
        if let Some(options) = flags.options()? {
            let options = options.curve(credentials.public().is_some());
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

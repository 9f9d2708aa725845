//! What the builders of all topologies have in common: keys, a secret, TLS and allowed keys. They are checked together, before the
//! first socket opens.

use super::keys::{self, ClientKind};
use super::tls::{self, Duties};
use crate::endpoint::BindEndpoint;
use crate::error::RegisterError;
use crate::io::{Listen, Mechanism, Options};
use crate::keys::KeyPair;
use crate::secret::Secret;
use crate::state::Core;
use crate::state::dial::descriptor::Wanted;
use crate::state::ids::{SocketIx, TopologyIx};
use crate::state::table::{Attached, SocketEntry, Traffic};
use crate::state::topology::allowed::{Allowed, AllowedKey};
use crate::state::topology::{Secured, Topology};
use crate::tls::Tls;

#[derive(Debug, Clone, Default)]
pub(super) struct Credentials {
    pub(super) keys: Option<KeyPair>,
    pub(super) secret: Option<Secret>,
    pub(super) tls: Option<Tls>,
    pub(super) allowed: Option<Vec<AllowedKey>>,
}

/// Credentials that fit each other, the transport and the endpoints.
pub(super) struct Checked {
    pub(super) keys: Option<KeyPair>,
    pub(super) secret: Option<Secret>,
    tls: Option<Secured>,
    allowed: Option<Allowed>,
}

impl Credentials {
    /// Checks them for a topology that listens for these `clients` at `binds`, and dials `wanted` if it can dial.
    pub(super) fn check(
        &self,
        core: &Core,
        (clients, binds): (ClientKind, &[&BindEndpoint]),
        wanted: Option<&[Wanted]>,
    ) -> Result<Checked, RegisterError> {
        let duties =
            Duties { listens: !binds.is_empty(), dials: wanted.is_some(), guards: self.secret.is_none() };
        let tls = tls::settle(&core.io, &core.config, self.tls.as_ref(), duties)?;
        keys::check_binds(&core.io, self.keys.as_ref(), binds)?;
        let endpoints = wanted.unwrap_or_default().iter().map(|(endpoint, _)| endpoint);
        let keys = keys::settle(&core.io, self.keys.clone(), duties.listens, endpoints)?;
        keys::check_alone(keys.as_ref(), self.secret.as_ref())?;
        let allowed = keys::settle_allowed(keys.as_ref(), clients, self.allowed.as_deref())?;
        Ok(Checked { keys, secret: self.secret.clone(), tls, allowed })
    }
}

impl Checked {
    /// Adds a listening socket under them. Returns it with the endpoint that it got.
    pub(super) fn listen(
        &self,
        core: &mut Core,
        (kind, bind): (Listen, &BindEndpoint),
        frame_bytes_max: u32,
        (attached, traffic): (Attached, Traffic),
    ) -> Result<(SocketIx, BindEndpoint), RegisterError> {
        let mechanism = match (&self.keys, &self.secret) {
            (Some(keys), _) => Mechanism::CurveListener(keys),
            (None, Some(_)) => Mechanism::PlainListener,
            (None, None) => Mechanism::Null,
        };
        let owner = core.table.next_socket().number();
        let listening = core.io.listen(kind, bind, Options { owner, frame_bytes_max, mechanism });
        let (id, bound) = listening.map_err(|error| RegisterError::Io { endpoint: bind.clone(), error })?;
        let key = core.rotation.add_shared(owner);
        Ok((core.add_socket(SocketEntry { id, key, attached, traffic }, None), bound))
    }

    /// Adds the topology under them.
    pub(super) fn register(self, core: &mut Core, index: TopologyIx, topology: Topology) {
        let Self { keys, secret, tls, allowed } = self;
        core.add_topology(index, Topology { keys, allowed, secret, ..topology });
        tls::apply(core, index, tls);
    }
}

/// Takes back a socket from [`Checked::listen`], because a later step of its registration has failed.
pub(super) fn discard_listener(core: &mut Core, socket: SocketIx) {
    let Some((id, key)) = core.table.close_socket(socket, None) else { return };
    core.table.remove_socket(id);
    core.rotation.remove_socket(key);
    core.io.discard(id);
}

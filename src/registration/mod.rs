//! Registration of servers, clients, mesh nodes, publishers and subscribers, and changes of them. Each call
//! is checked as a whole before it changes anything.

pub(crate) mod client_server;
mod credentials;
pub(crate) mod fanout;
pub(crate) mod intents;
mod keys;
pub(crate) mod mesh;
mod node;
mod policy;
pub(crate) mod registry;
pub(crate) mod session;
pub(crate) mod tls;
mod verify;

use crate::clock::ClockTime;
use crate::error::RegisterError;
use crate::keys::KeyPair;
pub use crate::name::Registration;
use crate::protocol::closing::{drain, host_state, scan};
use crate::protocol::transfer::pressure;
use crate::secret::Secret;
use crate::state::Core;
use crate::state::events::Pressure;
use crate::state::ids::TopologyIx;
use crate::state::topology::allowed::AllowedKey;

/// Removes a registration.
pub(crate) fn unregister(core: &mut Core, end: &Registration) -> Result<(), RegisterError> {
    let index = core.registered(end)?;
    host_state::unregister(core, index);
    Ok(())
}

/// Replaces the list of keys that may connect to a registration.
pub(crate) fn set_allowed_keys(
    core: &mut Core,
    end: &Registration,
    list: Option<&[AllowedKey]>,
) -> Result<(), RegisterError> {
    let index = core.registered(end)?;
    keys::set_allowed(core, index, list)
}

/// Replaces the keys of a registration that only dials.
pub(crate) fn set_keys(core: &mut Core, end: &Registration, own: KeyPair) -> Result<(), RegisterError> {
    let index = core.registered(end)?;
    keys::set_own(core, index, own)
}

pub(crate) fn set_secret(core: &mut Core, end: &Registration, secret: Secret) -> Result<(), RegisterError> {
    let index = core.registered(end)?;
    keys::set_secret(&mut core.topologies, index, secret)
}

#[cfg(feature = "tls")]
pub(crate) fn set_tls(
    core: &mut Core,
    end: &Registration,
    settings: crate::tls::Tls,
) -> Result<(), RegisterError> {
    let index = core.registered(end)?;
    tls::replace(core, index, settings)
}

pub(crate) fn set_pressure(
    core: &mut Core,
    end: &Registration,
    pressure: Pressure,
) -> Result<(), RegisterError> {
    let index = core.registered(end)?;
    let is_plain_subscriber =
        core.topologies.subscribing(index).is_some_and(|it| !it.settings().has_backpressure);
    if is_plain_subscriber || matches!(end, Registration::Publisher(_)) {
        return Err(RegisterError::NotApplicable);
    }
    pressure::set(core, Some(index), pressure);
    scan::after_call(core);
    Ok(())
}

/// Begins the drain of a server, a mesh node or a subscriber, or gives it another deadline.
pub(crate) fn drain(
    core: &mut Core,
    end: &Registration,
    until: Option<ClockTime>,
) -> Result<(), RegisterError> {
    let index = drainable(core, end)?;
    drain::begin(core, index, until);
    Ok(())
}

pub(crate) fn resume(core: &mut Core, end: &Registration) -> Result<(), RegisterError> {
    let index = drainable(core, end)?;
    drain::end(core, index);
    Ok(())
}

fn drainable(core: &Core, end: &Registration) -> Result<TopologyIx, RegisterError> {
    let index = core.registered(end)?;
    matches!(end, Registration::Server(_) | Registration::MeshNode(_) | Registration::Subscriber(_))
        .then_some(index)
        .ok_or(RegisterError::NotApplicable)
}

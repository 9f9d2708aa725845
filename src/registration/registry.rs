//! Snapshots of the host's service registry. Checks whether a snapshot may be accepted. Notes when a snapshot
//! was accepted, and when the registry cannot be read.

use std::hash::Hash;

use crate::error::RegisterError;
use crate::logs::{About, Level, anonymous};
use crate::name::TopologyName;
use crate::state::Core;
use crate::state::ids::TopologyIx;
use crate::state::topology::Topologies;
use crate::state::topology::registry::{Descriptors, Outdated, Registry};

/// Checks that the topology takes snapshots, and that this one is not outdated.
pub(super) fn judge<T: Hash>(
    topologies: &Topologies,
    index: TopologyIx,
    snapshot: Descriptors<'_, T>,
) -> Result<(), RegisterError> {
    let topology = topologies.get(index);
    let Some(registry) = &topology.registry else {
        return match &topology.name {
            TopologyName::RouteMesh(_) => Ok(()),
            TopologyName::ClientServer(channel) | TopologyName::Fanout(channel) => {
                Err(RegisterError::MixedSources { channel: channel.clone() })
            }
        };
    };
    let revision = snapshot.revision.unwrap_or_default();
    registry.judge(snapshot).map_err(|outdated| match outdated {
        Outdated::Older(newest) => RegisterError::RevisionOlder { revision, newest },
        Outdated::Conflicting => RegisterError::RevisionConflicting { revision },
    })
}

/// Notes that a snapshot was accepted.
pub(super) fn take<T: Hash>(core: &mut Core, index: TopologyIx, snapshot: Descriptors<'_, T>) {
    let now = core.clock_now();
    let topology = core.topologies.get_mut(index);
    let registry = topology.registry.get_or_insert_default();
    let unavailable = registry.unavailable;
    registry.take(snapshot, now);
    if let Some(since) = unavailable {
        let lasted = now.since(since);
        core.logs.line(
            now,
            About::Topology,
            Level::Info,
            anonymous!("{}: the service registry can be read again, after {:.1?}", topology.name, lasted),
        );
    }
}

/// Notes that the registry of a topology cannot be read.
pub(crate) fn unavailable(core: &mut Core, name: &TopologyName) -> Result<(), RegisterError> {
    core.host.check_running()?;
    let (index, unknown) = match name {
        TopologyName::RouteMesh(mesh) => {
            (core.topologies.mesh(mesh), RegisterError::UnknownMesh { mesh: mesh.clone() })
        }
        TopologyName::ClientServer(channel) => {
            (core.topologies.client(channel), RegisterError::UnknownChannel { channel: channel.clone() })
        }
        TopologyName::Fanout(channel) => {
            (core.topologies.subscriber(channel), RegisterError::UnknownChannel { channel: channel.clone() })
        }
    };
    let index = index.ok_or(unknown)?;
    let (now, topology) = (core.clock_now(), core.topologies.get_mut(index));
    let registry = match (&mut topology.registry, name) {
        (Some(registry), _) => registry,
        (registry @ None, TopologyName::RouteMesh(_)) => registry.insert(Registry::default()),
        (None, TopologyName::ClientServer(channel) | TopologyName::Fanout(channel)) => {
            return Err(RegisterError::MixedSources { channel: channel.clone() });
        }
    };
    let is_news = registry.unavailable.is_none();
    registry.note_failure(now);
    if is_news {
        core.logs.line(
            now,
            About::Topology,
            Level::Warn,
            anonymous!("{}: the service registry cannot be read; its last snapshot stays valid", name),
        );
    }
    Ok(())
}

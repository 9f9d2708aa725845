//! Why a target has no ready peer, and the host names that registrations follow.

use std::collections::HashMap;
use std::fmt;
use std::time::{Duration, Instant};

use wakeful::{Endpoint, Engine, LastFailure, Registration, ResolveError, RouteState, Target, TopologyName};
use wakeful_dns::{Follower, Name};

use crate::clock;

/// The log names the cause of unsent requests at most so often.
const LINES_APART: Duration = Duration::from_secs(5);

/// A reason why a call finds no peer.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub enum Cause {
    /// The last attempt to reach an endpoint has failed, or its connection was lost.
    #[non_exhaustive]
    NotConnected {
        /// The endpoint.
        endpoint: Endpoint,
        /// How the attempt or the connection ended.
        failure: LastFailure,
    },
    /// A host name does not resolve.
    #[non_exhaustive]
    Unresolved {
        /// The name.
        name: Name,
        /// The resolver's failure.
        error: ResolveError,
    },
}

impl fmt::Display for Cause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotConnected { endpoint, failure } => write!(f, "{endpoint}: {failure}"),
            Self::Unresolved { name, error } => write!(f, "{name}: {error}"),
        }
    }
}

#[derive(Default)]
pub(crate) struct Causes {
    pub(crate) followers: HashMap<Registration, Follower>,
    logged_at: Option<Instant>,
}

impl Causes {
    /// Passes new answers of the resolver to the engine.
    #[inline]
    pub(crate) fn follow_names(&mut self, engine: &mut Engine) {
        for (end, follower) in &mut self.followers {
            follower.apply(engine).iter().for_each(|notice| notice.log(end));
        }
    }

    pub(crate) fn of(&self, to: Target<'_>, engine: &Engine) -> Vec<Cause> {
        let Some((end, topology)) = dialler_of(to) else { return Vec::new() };
        let intents = engine.snapshot().intents.into_iter();
        let failed = intents
            .filter(|it| it.topology == topology && it.state != RouteState::Ready)
            .filter_map(|it| Some(Cause::NotConnected { endpoint: it.endpoint, failure: it.last_failure? }));
        let names = self.followers.get(&end).into_iter().flat_map(Follower::unresolved);
        names.map(|(name, error)| Cause::Unresolved { name: name.clone(), error }).chain(failed).collect()
    }

    /// Logs why a request has found no peer in its time.
    pub(crate) fn log(&mut self, to: Target<'_>, engine: &Engine) {
        let now = clock::now();
        let Some((end, _)) =
            dialler_of(to).filter(|_| self.logged_at.is_none_or(|at| now >= at + LINES_APART))
        else {
            return;
        };
        self.logged_at = Some(now);
        // Only a line of `Debug` may name a peer.
        let cause = match self.of(to, engine).first() {
            Some(Cause::NotConnected { failure, .. }) => failure.to_string(),
            Some(Cause::Unresolved { error, .. }) => error.to_string(),
            None => "no attempt to connect has failed".into(),
        };
        log::warn!("{end}: a request found no peer in its time: {cause}; `Handle::causes` has the details");
    }
}

fn dialler_of(to: Target<'_>) -> Option<(Registration, TopologyName)> {
    match to {
        Target::Channel(channel) | Target::Keyed(channel, _) => {
            Some((Registration::Client(channel.clone()), TopologyName::ClientServer(channel.clone())))
        }
        Target::MeshChannel(mesh, _) | Target::MeshKeyed(mesh, ..) | Target::Node(mesh, _) => {
            Some((Registration::MeshNode(mesh.clone()), TopologyName::RouteMesh(mesh.clone())))
        }
        _ => None,
    }
}

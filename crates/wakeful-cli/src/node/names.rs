//! The endpoints that a node dials, given as addresses or host names. Host names are resolved at the start,
//! and again while a peer is unreachable or a name does not resolve. A separate thread resolves them, because
//! the resolver blocks.

use std::error::Error;
use std::sync::mpsc::{self, Receiver, Sender};
use std::thread;
use std::time::{Duration, Instant};

use wakeful::{
    ChannelName, Endpoint, Engine, KeyError, MeshName, NodeEndpoint, PublicKey, RegisterError, ResolveError,
};

/// The time between two checks whether to resolve the names again.
const LOOK_EVERY: Duration = Duration::from_secs(5);

/// Checks the text of an endpoint. It has an address or a host name, and may end with a `#` and the public
/// key of the other side.
pub fn name(text: &str) -> Result<String, String> {
    let (name, _) = split(text).map_err(|error| error.to_string())?;
    wakeful::check_name(name).map(|()| text.to_owned()).map_err(|error| error.to_string())
}

/// Splits an endpoint from the public key after its `#`, if there is one.
fn split(text: &str) -> Result<(&str, Option<PublicKey>), KeyError> {
    match text.split_once('#') {
        Some((endpoint, key)) => Ok((endpoint, Some(key.trim().parse()?))),
        None => Ok((text, None)),
    }
}

pub fn with_key(endpoint: Endpoint, key: Option<PublicKey>) -> Endpoint {
    key.into_iter().fold(endpoint, Endpoint::with_key)
}

/// Resolves the names at the start. A name that does not resolve is an error only if no other name resolves.
/// Otherwise it is resolved again later.
pub fn known(texts: Vec<String>) -> Result<Targets, Box<dyn Error>> {
    let mut targets = Targets::new(texts);
    targets.look_up(wakeful::resolve);
    match &targets.failure {
        Some(failure) if targets.endpoints().is_empty() => return Err(failure.as_str().into()),
        Some(failure) => eprintln!("{failure}"),
        None => {}
    }
    Ok(targets)
}

/// Returns true if the text has an address and no host name.
fn is_address(text: &str) -> bool {
    split(text).is_ok_and(|(name, _)| name.parse::<Endpoint>().is_ok())
}

/// The texts that name the endpoints to dial. Each has the endpoints of its last look-up that succeeded.
pub struct Targets {
    /// The addresses come first.
    known: Vec<(String, Vec<Endpoint>)>,
    /// Why a host name did not resolve in the last look-up.
    pub failure: Option<String>,
}

impl Targets {
    pub fn new(mut texts: Vec<String>) -> Self {
        texts.sort_by_key(|text| !is_address(text));
        Self { known: texts.into_iter().map(|text| (text, Vec::new())).collect(), failure: None }
    }

    /// Resolves all texts. A host name that does not resolve keeps its last endpoints, because the failure
    /// proves nothing about connected peers.
    pub fn look_up(&mut self, resolve: impl Fn(&str) -> Result<Vec<Endpoint>, ResolveError>) {
        self.failure = None;
        for (text, endpoints) in &mut self.known {
            // `name` has checked the text before.
            let Ok((name, key)) = split(text) else { continue };
            match resolve(name) {
                Ok(found) => *endpoints = found.into_iter().map(|found| with_key(found, key)).collect(),
                Err(error) => self.failure = Some(format!("{name}: {error}")),
            }
        }
    }

    /// Returns the endpoints of all texts. If a host name leads to an endpoint that is already there, it is
    /// returned once. If the same address was given twice, it is returned twice, and the engine refuses it.
    pub fn endpoints(&self) -> Vec<Endpoint> {
        let mut all: Vec<Endpoint> = Vec::new();
        for (text, endpoints) in &self.known {
            for endpoint in endpoints {
                if is_address(text) || all.iter().all(|other| other.as_str() != endpoint.as_str()) {
                    all.push(endpoint.clone());
                }
            }
        }
        all
    }
}

/// The registration that dials the endpoints.
pub enum Dialler {
    Client(ChannelName),
    Subscriber(ChannelName),
    Node(MeshName),
}

/// Host names that are resolved again while the node runs.
pub struct Names {
    dialler: Dialler,
    current: Vec<Endpoint>,
    /// Whether a name did not resolve in the last look-up.
    has_failed: bool,
    look_at: Instant,
    /// Whether the thread is resolving the names now.
    asked: bool,
    questions: Sender<()>,
    answers: Receiver<(Vec<Endpoint>, bool)>,
}

impl Names {
    /// Starts to follow the host names in `targets`, which were resolved at the start. Returns `None` if all
    /// texts are addresses.
    pub fn follow(dialler: Dialler, mut targets: Targets) -> Option<Self> {
        if targets.known.iter().all(|(text, _)| is_address(text)) {
            return None;
        }
        let (current, has_failed) = (targets.endpoints(), targets.failure.is_some());
        let (questions, asked) = mpsc::channel();
        let (answer, answers) = mpsc::channel();
        thread::spawn(move || {
            for () in asked {
                targets.look_up(wakeful::resolve);
                if answer.send((targets.endpoints(), targets.failure.is_some())).is_err() {
                    return;
                }
            }
        });
        let look_at = Instant::now() + LOOK_EVERY;
        Some(Self { dialler, current, has_failed, look_at, asked: false, questions, answers })
    }

    /// Passes new endpoints to the engine. Resolves the names again if a check is due and either a peer is
    /// unreachable or a name did not resolve. Another thread does this, so the call never blocks.
    pub fn keep_up(&mut self, engine: &mut Engine, now: Instant) -> Result<(), RegisterError> {
        if let Ok((endpoints, has_failed)) = self.answers.try_recv() {
            (self.asked, self.has_failed) = (false, has_failed);
            if endpoints != self.current {
                self.hand_over(engine, &endpoints)?;
                self.current = endpoints;
            }
        }
        if now >= self.look_at {
            self.look_at = now + LOOK_EVERY;
            let is_unreachable = engine.snapshot().intents.iter().any(|intent| intent.attempts_failed > 0);
            if (is_unreachable || self.has_failed) && !self.asked {
                self.asked = self.questions.send(()).is_ok();
            }
        }
        Ok(())
    }

    fn hand_over(&self, engine: &mut Engine, endpoints: &[Endpoint]) -> Result<(), RegisterError> {
        match &self.dialler {
            Dialler::Client(channel) => engine.outbox().set_servers(channel, endpoints),
            Dialler::Subscriber(channel) => engine.outbox().set_publisher_endpoints(channel, endpoints),
            Dialler::Node(mesh) => {
                let node = |endpoint: &Endpoint| NodeEndpoint { endpoint: endpoint.clone(), rid: None };
                let nodes: Vec<_> = endpoints.iter().map(node).collect();
                engine.outbox().set_endpoints(mesh, 0, &nodes)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn targets(texts: &[&str]) -> Targets {
        Targets::new(texts.iter().map(|text| (*text).to_owned()).collect())
    }

    fn found(targets: &Targets) -> Vec<String> {
        targets.endpoints().iter().map(ToString::to_string).collect()
    }

    #[test]
    fn a_name_that_does_not_resolve_keeps_its_last_endpoints() {
        let mut targets = targets(&["tcp://one:1", "tcp://two:1"]);
        let [first, second, moved] = ["tcp://10.0.0.1:1", "tcp://10.0.0.2:1", "tcp://10.0.0.3:1"];
        // An empty answer is a failure.
        for (one, two, expected) in [
            (first, "", vec![first]),
            (first, second, vec![first, second]),
            (first, "", vec![first, second]),
            ("", moved, vec![first, moved]),
        ] {
            targets.look_up(|name| Ok(vec![if name == "tcp://one:1" { one } else { two }.parse()?]));
            assert_eq!(found(&targets), expected);
            assert_eq!(targets.failure.is_some(), one.is_empty() || two.is_empty());
        }
    }

    #[test]
    fn a_name_may_lead_to_an_address_that_was_given_too() {
        let address = "tcp://10.0.0.1:1";
        let mut targets = targets(&["tcp://one:1", address, "tcp://two:1"]);
        targets.look_up(|_| Ok(vec![address.parse()?]));
        assert_eq!(found(&targets), [address]);
    }

    #[test]
    fn a_name_that_did_not_resolve_is_looked_up_again_although_no_peer_is_unreachable() {
        let mut engine = Engine::new(wakeful::Config::default()).unwrap();
        // An unknown interface name fails at once, without a query to a name server.
        let mut targets = targets(&["tcp://[fe80::1%no-such]:1"]);
        targets.look_up(wakeful::resolve);
        let mut names = Names::follow(Dialler::Client(ChannelName::new("c").unwrap()), targets).unwrap();
        let due = names.look_at;
        names.keep_up(&mut engine, due).unwrap();
        assert!(names.asked);
    }
}

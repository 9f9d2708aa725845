//! The endpoints that a command dials, given as addresses or host names.

use std::collections::HashMap;
use std::error::Error;
use std::io::ErrorKind;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::{Duration, Instant};

use wakeful::{Endpoint, PublicKey, ResolveError};
use wakeful_dns::{Name, Names, Notice, ParseError};

use crate::signals;

/// A command that can begin waits so long for its other names. Their look-ups then go on in the background.
const STRAGGLERS: Duration = Duration::from_millis(100);

type Answer = Result<Vec<Endpoint>, ResolveError>;

/// Checks the text of an endpoint. It has an address or a host name, and may end with a `#` and the public
/// key of the other side.
pub fn name(text: &str) -> Result<String, ParseError> {
    text.parse::<Name>().map(|_| text.to_owned())
}

pub fn with_key(endpoint: Endpoint, key: Option<PublicKey>) -> Endpoint {
    key.into_iter().fold(endpoint, Endpoint::with_key)
}

/// A node must not leave peers that answer, only because a name server rotates its answers.
pub fn known(texts: Vec<String>, listens: bool, limit: Option<Duration>) -> Result<Names, Box<dyn Error>> {
    resolved(texts, listens, limit).map(Names::sticky)
}

/// Resolves the names at the start, within a time `limit`. A name that does not resolve is an error only if there is nothing else to dial,
/// and nobody can come by itself to a node that `listens`. In Kubernetes, a name has no address until its first node is ready.
pub fn resolved(texts: Vec<String>, listens: bool, limit: Option<Duration>) -> Result<Names, Box<dyn Error>> {
    look_up(texts, listens, listens.then_some(STRAGGLERS).or(limit), STRAGGLERS)
}

/// Sessions are dialled only at the start, so slow names get half of the time.
pub fn of_sessions(texts: Vec<String>, limit: Duration) -> Result<Names, Box<dyn Error>> {
    look_up(texts, false, Some(limit), limit / 2)
}

fn look_up(
    texts: Vec<String>,
    listens: bool,
    limit: Option<Duration>,
    stragglers: Duration,
) -> Result<Names, Box<dyn Error>> {
    let names = texts.into_iter().map(|text| text.parse()).collect::<Result<Vec<Name>, _>>()?;
    let answers = first_answers(&names, limit, stragglers, wakeful::resolve)?;
    let late = ResolveError::Unresolved { kind: ErrorKind::TimedOut };
    let mut names = Names::new(names).resolver(move |name| answers.get(name).cloned().unwrap_or(Err(late)));
    let failures = names.look_up().into_iter().filter_map(|notice| match &notice {
        Notice::Unresolved { name, error, .. } if *error == late => {
            Some(format!("{name}: the look-up has not finished"))
        }
        Notice::Unresolved { .. } => Some(notice.to_string()),
        _ => None,
    });
    let failures = failures.collect::<Vec<_>>().join("; ");
    if !failures.is_empty() {
        if names.endpoints().is_empty() && !listens {
            return Err(failures.into());
        }
        crate::output::say!("{failures}");
    }
    Ok(names.resolver(wakeful::resolve))
}

/// Looks the names up side by side, until `stragglers` after the first has an address, or until a signal.
fn first_answers(
    names: &[Name],
    limit: Option<Duration>,
    stragglers: Duration,
    resolve: fn(&str) -> Answer,
) -> std::io::Result<HashMap<String, Answer>> {
    let ((sender, receiver), begun) = (mpsc::channel(), Instant::now());
    for name in names {
        let (sender, text) = (sender.clone(), name.as_str().to_owned());
        match text.parse() {
            Ok(endpoint) => _ = sender.send((Ok(vec![endpoint]), text)),
            Err(_) => _ = thread::Builder::new().spawn(move || sender.send((resolve(&text), text)))?,
        }
    }
    drop(sender);
    let (mut answers, mut limit) = (HashMap::new(), limit.unwrap_or(Duration::MAX));
    loop {
        let left = limit.saturating_sub(begun.elapsed());
        let goes_on = !left.is_zero() && signals::caught().is_none() && signals::wanted_drain().is_none();
        let (answer, text) = match receiver.recv_timeout(left.min(STRAGGLERS)) {
            Ok(found) => found,
            Err(RecvTimeoutError::Timeout) if goes_on => continue,
            Err(_) => return Ok(answers),
        };
        if answer.is_ok() {
            limit = limit.min(begun.elapsed() + stragglers);
        }
        answers.insert(text, answer);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_look_up_that_hangs_holds_up_no_other_name_and_no_time_limit() {
        let resolve = |text: &str| {
            if text.contains("hangs") {
                thread::park_timeout(Duration::from_secs(60));
            }
            wakeful::resolve("tcp://127.0.0.1:1")
        };
        for other in ["tcp://works:1", "tcp://127.0.0.1:2"] {
            let names = ["tcp://hangs:1", other].map(|text| text.parse().unwrap());
            assert!(first_answers(&names, None, STRAGGLERS, resolve).unwrap().keys().eq([other]));
            assert!(first_answers(&names[..1], Some(STRAGGLERS), STRAGGLERS, resolve).unwrap().is_empty());
        }
    }
}

//! A list of names with the last good answer of each. This module must not know an engine or a thread.

use std::collections::HashSet;
use std::io::ErrorKind;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, mem};

use wakeful::{Endpoint, ResolveError};

use crate::name::Name;
use crate::notice::Notice;

const INTERVAL: Duration = Duration::from_secs(5);
const INTERVAL_MIN: Duration = Duration::from_millis(10);

type Answer = Result<Vec<Endpoint>, ResolveError>;
pub(crate) type Resolver = dyn Fn(&str) -> Answer + Send + Sync;

/// All that one registration dials: host names, and addresses among them. Each name has its last good answer.
#[derive(Clone)]
#[must_use]
pub struct Names {
    addresses: Vec<Endpoint>,
    pub(crate) entries: Vec<Entry>,
    pub(crate) interval: Duration,
    pub(crate) is_sticky: bool,
    pub(crate) has_one_family: bool,
    pub(crate) resolver: Arc<Resolver>,
}

/// A host name.
#[derive(Debug, Clone)]
pub(crate) struct Entry {
    pub(crate) name: Name,
    pub(crate) endpoints: Vec<Endpoint>,
    /// Why the last look-up has failed.
    pub(crate) failure: Option<ResolveError>,
    /// Under [`Names::one_family`], whether none of its IPv4 addresses connects.
    pub(crate) needs_ipv6: bool,
}

impl Names {
    /// Makes the list, without a look-up.
    pub fn new(names: impl IntoIterator<Item = Name>) -> Self {
        let (mut addresses, mut entries) = (Vec::new(), Vec::new());
        for name in names {
            match name.literal() {
                Some(endpoint) => addresses.push(endpoint),
                None => entries.push(Entry { name, endpoints: Vec::new(), failure: None, needs_ipv6: false }),
            }
        }
        Self {
            addresses,
            entries,
            interval: INTERVAL,
            is_sticky: false,
            has_one_family: false,
            resolver: Arc::new(wakeful::resolve),
        }
    }

    /// Sets the pause between two look-ups of a name: 5 s by default, and at least 10 ms. A name that has never
    /// resolved is tried again after 1 s at the latest.
    pub fn interval(mut self, interval: Duration) -> Self {
        self.interval = interval.max(INTERVAL_MIN);
        self
    }

    /// Keeps an address that has left the answer for as long as its peer is serving. Use this with a name server
    /// that returns a different subset of the addresses each time, or connections would come and go with its
    /// answers.
    ///
    /// Such an address is dropped at the first look-up after its peer has stopped serving or become unreachable,
    /// once this host's calls to it have ended. A new address is always dialled. While none of a name's peers is
    /// serving, the name is looked up at once, and then up to once a second.
    ///
    /// Avoid this for a subscriber without sequence numbers, which could hear one publisher at both its old and its new
    /// address.
    pub fn sticky(mut self) -> Self {
        self.is_sticky = true;
        self
    }

    /// Dials the IPv6 addresses of a name only while none of its IPv4 addresses connects.
    /// Use it for a subscriber without [sequence numbers](wakeful::PublisherInfo::reports_gaps), which cannot tell that
    /// two addresses lead to one publisher, and would get each record twice.
    ///
    /// When it switches back to IPv4, the subscriber can miss the records of one round trip.
    pub fn one_family(mut self) -> Self {
        self.has_one_family = true;
        self
    }

    /// Replaces [`wakeful::resolve`], for example to read SRV records, or in a test. The function gets the text of a
    /// [`Name`], and may block. An empty answer or a panic counts as a failed look-up.
    pub fn resolver(
        mut self,
        resolver: impl Fn(&str) -> Result<Vec<Endpoint>, ResolveError> + Send + Sync + 'static,
    ) -> Self {
        self.resolver = Arc::new(resolver);
        self
    }

    /// Looks up all names on this thread, and returns what has changed. The call blocks, so make it before the loop
    /// begins. Only a host that wants its endpoints at once needs it.
    pub fn look_up(&mut self) -> Vec<Notice> {
        self.entries.iter_mut().filter_map(|entry| entry.replace(entry.looked_up(&*self.resolver))).collect()
    }

    /// Returns the given addresses, and then each further endpoint of the names once. An address that was given twice is
    /// there twice, and the engine refuses it.
    pub fn endpoints(&self) -> Vec<Endpoint> {
        let mut known: HashSet<_> = self.addresses.iter().map(Endpoint::as_str).collect();
        let found = self.entries.iter().flat_map(|entry| {
            entry.endpoints.iter().filter(|at| !self.has_one_family || entry.needs_ipv6 || !at.is_ipv6())
        });
        self.addresses
            .iter()
            .chain(found.filter(|endpoint| known.insert(endpoint.as_str())))
            .cloned()
            .collect()
    }

    /// Gives each name without an answer the one that it has in an earlier list.
    pub(crate) fn keep_answers_of(&mut self, earlier: &Self) {
        for entry in self.entries.iter_mut().filter(|entry| !entry.has_answer()) {
            if let Some(known) = earlier.entries.iter().find(|known| known.name == entry.name) {
                entry.endpoints.clone_from(&known.endpoints);
                entry.needs_ipv6 = known.needs_ipv6;
            }
        }
    }
}

impl fmt::Debug for Names {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { addresses, entries, .. } = self;
        f.debug_struct("Names").field("addresses", addresses).field("names", entries).finish_non_exhaustive()
    }
}

impl Entry {
    pub(crate) fn has_answer(&self) -> bool {
        !self.endpoints.is_empty()
    }

    pub(crate) fn has_both_families(&self) -> bool {
        // The sorted addresses of one family lie together.
        self.endpoints.first().map(Endpoint::is_ipv6) != self.endpoints.last().map(Endpoint::is_ipv6)
    }

    /// Returns this entry after a look-up. A failure keeps the last answer, because it proves nothing about the peers.
    pub(crate) fn looked_up(&self, resolver: &Resolver) -> Self {
        let unresolved = |kind| Err(ResolveError::Unresolved { kind });
        let answer = match catch_unwind(AssertUnwindSafe(|| resolver(self.name.as_str()))) {
            Ok(Ok(found)) if found.is_empty() => unresolved(ErrorKind::NotFound),
            Ok(answer) => answer,
            Err(_) => unresolved(ErrorKind::Other),
        };
        match answer {
            Ok(found) => {
                let mut endpoints: Vec<_> = found.into_iter().map(|at| self.name.keyed(at)).collect();
                // Name servers rotate their answers, and that is no change.
                endpoints.sort();
                endpoints.dedup();
                Self { name: self.name.clone(), endpoints, failure: None, needs_ipv6: self.needs_ipv6 }
            }
            Err(error) => Self { failure: Some(error), ..self.clone() },
        }
    }

    /// Takes a later state of the same name. Returns the news in it.
    pub(crate) fn replace(&mut self, later: Self) -> Option<Notice> {
        let earlier = mem::replace(self, later);
        self.needs_ipv6 = if self.has_both_families() {
            earlier.needs_ipv6
        } else {
            self.endpoints.iter().any(Endpoint::is_ipv6)
        };
        let is_same =
            self.endpoints == earlier.endpoints && self.failure.is_some() == earlier.failure.is_some();
        (!is_same).then(|| match self.failure {
            Some(error) => Notice::Unresolved { name: self.name.clone(), error },
            None => Notice::Resolved { name: self.name.clone(), endpoints: self.endpoints.clone() },
        })
    }
}

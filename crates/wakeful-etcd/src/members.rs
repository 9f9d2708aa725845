//! The addresses of etcd's members, in the order in which to try them. A name stands for all its addresses.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::time::Duration;
use std::{fmt, io, thread};

use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};

use crate::fault::Fault;
use crate::options::{Member, Options, Resolver};

/// The least time between two look-ups of a name. Only a member that fails or is slow causes one.
const LOOK_UP_PAUSE: Duration = Duration::from_secs(1);

#[derive(Clone, PartialEq)]
pub(crate) struct Address {
    pub(crate) member: Member,
    pub(crate) socket: SocketAddr,
}

struct Answer {
    /// The place of the name.
    at: usize,
    /// An answer lies until the next failure, and is no reason then to put off the next look-up.
    arrived: Instant,
    sockets: thread::Result<io::Result<Vec<SocketAddr>>>,
}

pub(crate) struct Members {
    /// The address whose last attempt is longest ago comes first. So the order of a name server's answer cannot
    /// lead back to a frozen member.
    queue: VecDeque<Address>,
    /// Each name, and the time from which it may be looked up again; `None` during a look-up.
    names: Vec<(Member, Option<Instant>)>,
    look_ups: JoinSet<Answer>,
    resolver: Resolver,
    /// The name whose look-up has failed last, and why.
    failure: Option<(Member, String)>,
}

impl Members {
    pub(crate) fn new(options: &Options) -> Self {
        let (mut queue, mut names) = (VecDeque::new(), Vec::new());
        for member in options.members.iter().cloned() {
            match member.to_string().parse() {
                Ok(socket) => queue.push_back(Address { member, socket }),
                Err(_) => names.push((member, Some(Instant::now()))),
            }
        }
        Self { queue, names, look_ups: JoinSet::new(), resolver: options.resolver.clone(), failure: None }
    }

    /// Returns the known addresses, the last one tried at the end.
    pub(crate) fn known(&self) -> &VecDeque<Address> {
        &self.queue
    }

    /// Returns the next address to try. It waits for the resolver only while none is known.
    pub(crate) async fn next(&mut self, time_limit: Duration) -> Result<Address, (Member, Fault)> {
        self.refresh().unwrap_or_else(|panic| resume_unwind(panic));
        loop {
            if let Some(address) = self.rotate() {
                return Ok(address);
            }
            match timeout(time_limit, self.look_ups.join_next()).await {
                Ok(Some(Ok(answer))) => self.take(answer).unwrap_or_else(|panic| resume_unwind(panic)),
                _ => return Err(self.why_none(time_limit)),
            }
        }
    }

    /// Returns the next of the known addresses.
    pub(crate) fn rotate(&mut self) -> Option<Address> {
        let address = self.queue.pop_front()?;
        self.queue.push_back(address.clone());
        Some(address)
    }

    pub(crate) fn put_last(&mut self, address: &Address) {
        let at = self.queue.iter().position(|known| known == address);
        let known = at.and_then(|at| self.queue.remove(at));
        self.queue.extend(known);
    }

    /// Takes the answers that have come, and begins the look-ups that are due. The error is a panic of the resolver.
    pub(crate) fn refresh(&mut self) -> thread::Result<()> {
        while let Some(Ok(answer)) = self.look_ups.try_join_next() {
            self.take(answer)?;
        }
        for (at, (member, due)) in self.names.iter_mut().enumerate() {
            if due.take_if(|due| *due <= Instant::now()).is_some() {
                let (member, resolver) = (member.clone(), self.resolver.clone());
                self.look_ups.spawn_blocking(move || {
                    let sockets = catch_unwind(AssertUnwindSafe(|| resolver.look_up(&member)));
                    Answer { at, arrived: Instant::now(), sockets }
                });
            }
        }
        Ok(())
    }

    pub(crate) fn is_looking_up(&self) -> bool {
        !self.look_ups.is_empty()
    }

    /// A failed look-up keeps the last addresses of its name.
    fn take(&mut self, Answer { at, arrived, sockets }: Answer) -> thread::Result<()> {
        let (member, due) = &mut self.names[at];
        *due = Some(arrived + LOOK_UP_PAUSE);
        match sockets? {
            Ok(sockets) if sockets.is_empty() => {
                self.failure = Some((member.clone(), "it has no address".into()));
            }
            Ok(sockets) => {
                self.queue.retain(|known| known.member != *member || sockets.contains(&known.socket));
                for socket in sockets.into_iter().take(wakeful::ADDRESSES_MAX).rev() {
                    let address = Address { member: member.clone(), socket };
                    if !self.queue.contains(&address) {
                        self.queue.push_front(address);
                    }
                }
            }
            Err(error) => self.failure = Some((member.clone(), error.to_string())),
        }
        Ok(())
    }

    fn why_none(&self, time_limit: Duration) -> (Member, Fault) {
        let (member, why) = match &self.failure {
            Some(failure) => failure.clone(),
            None => (self.names[0].0.clone(), Fault::Silent(time_limit).to_string()),
        };
        (member, io::Error::other(format!("the name does not resolve: {why}")).into())
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { member, socket } = self;
        if member.to_string().parse() == Ok(*socket) {
            member.fmt(f)
        } else {
            write!(f, "{member} at {}", socket.ip())
        }
    }
}

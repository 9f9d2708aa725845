//! This host's entry: how it is kept, and how it is removed at the end.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};
use tokio_rustls::TlsConnector;

use crate::client::Client;
use crate::fault::Fault;
use crate::mailbox::{Mailbox, Notice};
use crate::members::Members;
use crate::messages::Record;
use crate::options::Options;

/// How long the removal takes at most while no member answers, and the pause between its attempts.
const WHILE_SILENT: (Duration, Duration) = (Duration::from_secs(1), Duration::from_millis(150));
/// The same once a member has answered. It may have to wait for an election, which takes etcd 1 to 2 s.
const WHILE_ALIVE: (Duration, Duration) = (Duration::from_secs(5), Duration::from_millis(400));

/// A keep-alive that keeps failing is tried only once in so many renewals, because its time-out holds up the watch.
const KEEP_ALIVE_RETRY: u64 = 100;

pub(crate) struct Own {
    key: String,
    value: String,
    lease: Option<i64>,
    /// A lease that was replaced while it was alive, until the entry is known to have moved to the new one.
    replaced_lease: Option<i64>,
    standing: Standing,
    /// How many leases in a row have replaced one that could not be kept alive.
    replacements: u64,
    has_failed_read: bool,
}

#[derive(Clone, Copy, PartialEq)]
enum Standing {
    New,
    Registered { revision: i64 },
    Superseded,
}

impl Own {
    pub(crate) fn new(key: String, value: String) -> Self {
        Self {
            key,
            value,
            lease: None,
            replaced_lease: None,
            standing: Standing::New,
            replacements: 0,
            has_failed_read: false,
        }
    }

    /// Returns the leases that may hold the entry. A stop can interrupt a renewal at any point.
    pub(crate) fn leases(&self) -> impl Iterator<Item = i64> {
        self.lease.into_iter().chain(self.replaced_lease)
    }

    /// Renews the lease, and writes the entry if it has to. Returns the cluster's revision.
    pub(crate) async fn renew(
        &mut self,
        client: &mut Client,
        time: Duration,
        mailbox: &Mailbox,
    ) -> Result<i64, Fault> {
        // The read comes first. It shows that the member works, so a keep-alive that then fails has a fault of its own.
        // But reads that keep failing must not cost the lease.
        let has_failed = std::mem::replace(&mut self.has_failed_read, true);
        let kept = if has_failed { Some(self.keep_alive(client, time).await) } else { None };
        let (earlier, mut read) = (self.lease, client.get(&self.key).await?);
        self.has_failed_read = false;
        let kept = if let Some(kept) = kept { kept } else { self.keep_alive(client, time).await };
        let lease = match (earlier, kept) {
            (Some(lease), Ok(true)) => lease,
            (_, kept) => {
                let lease = *self.lease.insert(client.grant(time).await?);
                if let (Err(fault), 0) = (&kept, self.replacements) {
                    mailbox.tell(Notice::Unrenewed { cause: fault.to_string() });
                }
                if kept.is_err() {
                    self.replacements += 1;
                    self.replaced_lease = self.replaced_lease.or(earlier);
                }
                read = client.get(&self.key).await?;
                lease
            }
        };
        let (found, revision) = read;
        let standing = match found {
            Some(found) if found.lease == lease && found.value == self.value.as_bytes() => {
                Standing::Registered { revision: found.revision }
            }
            Some(found) if found.lease != lease && self.yields_to(&found) => Standing::Superseded,
            found => {
                let revision = client.put(&self.key, &self.value, lease).await?;
                // Unless only the lease has changed, this is news also for a host that was registered.
                if found
                    .is_none_or(|found| Some(found.lease) != earlier || found.value != self.value.as_bytes())
                {
                    self.standing = Standing::New;
                }
                Standing::Registered { revision }
            }
        };
        self.replaced_lease = None;
        match (std::mem::replace(&mut self.standing, standing), standing) {
            (Standing::Registered { .. }, Standing::Registered { .. })
            | (Standing::Superseded, Standing::Superseded) => {}
            (_, Standing::Superseded) => mailbox.tell(Notice::Superseded),
            _ => mailbox.tell(Notice::Registered),
        }
        Ok(revision)
    }

    /// Returns whether the host still has a lease.
    async fn keep_alive(&mut self, client: &mut Client, time: Duration) -> Result<bool, Fault> {
        let Some(lease) = self.lease else { return Ok(false) };
        if self.replacements % KEEP_ALIVE_RETRY > 1 {
            return Err(Fault::Unexpected("the keep-alive has failed twice"));
        }
        client.keep_alive(lease, time).await.inspect(|_| self.replacements = 0)
    }

    /// Only a new process takes a live entry. Otherwise two processes of one RID would take turns. But an entry that was
    /// written before this host's own can only be back because etcd was restored.
    fn yields_to(&self, other: &Record) -> bool {
        let is_later = match self.standing {
            Standing::New => false,
            Standing::Registered { revision } => other.revision > revision,
            Standing::Superseded => true,
        };
        is_later && other.lease != 0 && other.value != self.value.as_bytes()
    }
}

/// Revokes a lease: on the present connection, and then through one address after the other. An attempt does not wait
/// for the one before, because a frozen member never fails, and a request during an election gets lost. Names are looked
/// up again meanwhile, because their answers are as old as the last failure. If all fail, the lease expires.
pub(crate) async fn remove(
    lease: i64,
    present: Option<Client>,
    members: &mut Members,
    tls: Option<TlsConnector>,
    options: &Options,
) {
    let (begun, has_answered) = (Instant::now(), Arc::new(AtomicBool::new(false)));
    let (mut attempts, mut due) = (JoinSet::new(), begun);
    if let Some(mut client) = present {
        attempts.spawn(async move { client.revoke(lease).await });
        due += WHILE_SILENT.1;
    }
    let mut tried = Vec::new();
    loop {
        let is_alive = has_answered.load(Ordering::Relaxed);
        let (time_max, pause) = if is_alive { WHILE_ALIVE } else { WHILE_SILENT };
        if Instant::now() >= begun + time_max {
            return;
        }
        if Instant::now() >= due {
            // Nobody is left to hear of a panic of the resolver, and the known addresses may do.
            let _ = members.refresh();
            if let Some(address) = members.rotate() {
                tried.push(address.clone());
                let (tls, options, has_answered) = (tls.clone(), options.clone(), Arc::clone(&has_answered));
                attempts.spawn(async move {
                    let mut client = Client::connect(&address, tls, &options).await?;
                    has_answered.store(true, Ordering::Relaxed);
                    client.log_in().await?;
                    client.revoke(lease).await
                });
            }
            due = Instant::now() + pause;
        }
        let has_untried = members.known().iter().any(|address| !tried.contains(address));
        tokio::select! {
            () = sleep_until(due.min(begun + time_max)) => {}
            Some(Ok(outcome)) = attempts.join_next() => match outcome {
                Ok(()) => return,
                Err(_) if has_untried => due = Instant::now(),
                Err(_) if members.is_looking_up() => {}
                Err(fault) if fault.is_denial() => return,
                Err(_) if attempts.is_empty() && !has_answered.load(Ordering::Relaxed) => return,
                Err(_) => {}
            },
        }
    }
}

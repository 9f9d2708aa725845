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

pub(crate) struct Own {
    key: String,
    value: String,
    pub(crate) lease: Option<i64>,
    standing: Standing,
}

#[derive(Clone, Copy, PartialEq)]
enum Standing {
    New,
    Registered { revision: i64 },
    Superseded,
}

impl Own {
    pub(crate) fn new(key: String, value: String) -> Self {
        Self { key, value, lease: None, standing: Standing::New }
    }

    /// Renews the lease, and writes the entry if it has to. Returns the cluster's revision.
    pub(crate) async fn renew(
        &mut self,
        client: &mut Client,
        time: Duration,
        mailbox: &Mailbox,
    ) -> Result<i64, Fault> {
        let lease = match self.lease {
            Some(lease) if client.keep_alive(lease).await? => lease,
            _ => *self.lease.insert(client.grant(time).await?),
        };
        let (found, revision) = client.get(&self.key).await?;
        let standing = match found {
            Some(found) if found.lease == lease && found.value == self.value.as_bytes() => {
                Standing::Registered { revision: found.revision }
            }
            Some(found) if found.lease != lease && self.yields_to(&found) => Standing::Superseded,
            _ => {
                let revision = client.put(&self.key, &self.value, lease).await?;
                // This is news also for a host that was registered.
                self.standing = Standing::New;
                Standing::Registered { revision }
            }
        };
        match (std::mem::replace(&mut self.standing, standing), standing) {
            (Standing::Registered { .. }, Standing::Registered { .. })
            | (Standing::Superseded, Standing::Superseded) => {}
            (_, Standing::Superseded) => mailbox.tell(Notice::Superseded),
            _ => mailbox.tell(Notice::Registered),
        }
        Ok(revision)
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

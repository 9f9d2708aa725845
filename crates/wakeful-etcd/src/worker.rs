//! The thread that talks to etcd. It must not know the engine.
//!
//! Every failure has one remedy: connect to the next member, read all entries, and watch from that revision.
//! This covers a compaction, a lost watch, a restart, and a cluster that begins again with no data.

use std::convert::Infallible;
use std::error::Error;
use std::time::Duration;

use etcdrs::client::WatchEvent;
use etcdrs::{Client, LeaseId, Record, Revision};
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_stream::StreamExt;

use crate::mailbox::{Mailbox, Notice};
use crate::options::Options;
use crate::table::Table;

const RETRY_PAUSE: Duration = Duration::from_millis(250);
const REVOKE_TIME_MAX: Duration = Duration::from_secs(1);

type Fault = Box<dyn Error + Send + Sync>;

/// This host's entry.
pub(crate) struct Own {
    key: String,
    value: String,
    lease: Option<LeaseId>,
    standing: Standing,
}

#[derive(PartialEq)]
enum Standing {
    New,
    Registered,
    Superseded,
}

pub(crate) struct Worker {
    options: Options,
    mailbox: Mailbox,
    own: Option<Own>,
    /// `None` for a server or publisher, which follows nobody.
    table: Option<Table>,
    client: Option<Client>,
    /// `None` before the first attempt has ended.
    is_available: Option<bool>,
}

impl Worker {
    pub(crate) fn new(options: Options, mailbox: Mailbox, own: Option<Own>, table: Option<Table>) -> Self {
        Self { options, mailbox, own, table, client: None, is_available: None }
    }

    /// Works until the sender of `stop` is dropped. Then removes this host's entry.
    pub(crate) async fn run(mut self, stop: oneshot::Receiver<Infallible>) {
        tokio::select! {
            _ = stop => {}
            () = self.try_members() => {}
        }
        if let (Some(client), Some(lease)) = (self.client, self.own.and_then(|own| own.lease)) {
            // If this fails, the lease expires.
            let _ = timeout(REVOKE_TIME_MAX, client.revoke_lease(lease)).await;
        }
    }

    async fn try_members(&mut self) {
        for member in self.options.members.clone().iter().cycle() {
            let Err(fault) = self.follow(member).await;
            self.mailbox.post(|mail| mail.has_failed = true);
            if self.is_available.replace(false) != Some(false) {
                let root = std::iter::successors(fault.source(), |&error| error.source()).last();
                let cause = format!("{member}: {}", root.unwrap_or(&*fault));
                self.mailbox.tell(Notice::Unavailable { cause });
            }
            sleep(RETRY_PAUSE).await;
        }
    }

    async fn follow(&mut self, member: &str) -> Result<Infallible, Fault> {
        // An outage shows within two steps, and so before it lets the lease of any live host expire.
        let step = self.options.lease_time / 5;
        let client = Client::builder().add_connection(format!("http://{member}"))?.retry_never().build()?;
        self.client = Some(client.clone());
        within(step, self.check(&client)).await?;
        let mut watch = None;
        if let Some(table) = &mut self.table {
            let next = within(step, read_all(&client, table)).await?;
            watch = Some(client.watch().prefix(table.folder.as_str()).start_revision(next).start());
        }
        self.mailbox.tell(Notice::Available);
        // An outage may have cost live peers their entries. They get one lease time to write them again.
        let had_outage = self.is_available.replace(true).is_some();
        let sweeps_from = Instant::now() + if had_outage { self.options.lease_time } else { Duration::ZERO };
        let mut check_at = Instant::now() + step;
        loop {
            if let Some(table) = &mut self.table {
                if Instant::now() >= sweeps_from {
                    table.sweep();
                }
                let nodes = table.snapshot(|notice| self.mailbox.tell(notice));
                self.mailbox.post(|mail| (mail.snapshot, mail.has_failed) = (Some(nodes), false));
            }
            tokio::select! {
                biased;
                () = sleep_until(check_at) => {
                    within(step, self.check(&client)).await?;
                    check_at = Instant::now() + step;
                }
                Some(event) = async { Some(watch.as_mut()?.next().await) } => {
                    match (event.ok_or("the watch has ended")??, &mut self.table) {
                        (WatchEvent::Put { record, .. }, Some(table)) => put(table, &record),
                        (WatchEvent::Delete { key, .. }, Some(table)) => table.mark(key.key()),
                        _ => {}
                    }
                }
            }
        }
    }

    /// Renews this host's entry. A host without one still reads, because a watch stays silent if its member
    /// hangs or has lost the quorum.
    async fn check(&mut self, client: &Client) -> Result<(), Fault> {
        match &mut self.own {
            Some(own) => own.renew(client, self.options.lease_time, &self.mailbox).await,
            None => Ok(client.get(self.options.prefix.as_str()).await.map(drop)?),
        }
    }
}

impl Own {
    pub(crate) fn new(key: String, value: String) -> Self {
        Self { key, value, lease: None, standing: Standing::New }
    }

    async fn renew(&mut self, client: &Client, time: Duration, mailbox: &Mailbox) -> Result<(), Fault> {
        let lease = match self.lease {
            Some(lease) if keep_alive(client, lease).await? => lease,
            _ => *self.lease.insert(client.grant_lease().ttl(time).await?.info().lease_id),
        };
        let found = client.get(self.key.as_str()).await?;
        match found.record().map(|record| (record.metadata().lease, *record.value() == self.value)) {
            Some((Some(holder), true)) if holder == lease && self.standing == Standing::Registered => {}
            // Only a new process takes a live entry. Otherwise two processes of one RID would take turns.
            Some((Some(holder), false)) if holder != lease && self.standing != Standing::New => {
                if std::mem::replace(&mut self.standing, Standing::Superseded) != Standing::Superseded {
                    mailbox.tell(Notice::Superseded);
                }
            }
            _ => {
                client.put(self.key.as_str()).value(self.value.as_str()).lease(lease).await?;
                self.standing = Standing::Registered;
                mailbox.tell(Notice::Registered);
            }
        }
        Ok(())
    }
}

async fn within<T>(time: Duration, call: impl Future<Output = Result<T, Fault>>) -> Result<T, Fault> {
    timeout(time, call).await.map_err(|_| format!("no answer within {time:?}"))?
}

/// Returns false if the lease has expired.
async fn keep_alive(client: &Client, lease: LeaseId) -> Result<bool, Fault> {
    let mut keeper = client.lease_keeper();
    keeper.keep_alive(lease);
    Ok(keeper.next().await.ok_or("the renewal got no answer")??.info().ttl.is_some())
}

/// Reads all entries. Returns the first revision that they do not cover.
async fn read_all(client: &Client, table: &mut Table) -> Result<Revision, Fault> {
    let list = client.list_prefix(table.folder.as_str()).await?;
    let next = Revision::new(list.revision().get().saturating_add(1)).ok_or("the revision is negative")?;
    let mut records = std::pin::pin!(list.into_stream());
    table.mark_all();
    while let Some(record) = records.next().await {
        put(table, &record?);
    }
    Ok(next)
}

fn put(table: &mut Table, record: &Record) {
    table.put(record.key(), record.value(), record.metadata().modified_revision.get());
}

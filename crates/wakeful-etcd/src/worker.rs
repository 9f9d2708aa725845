//! The thread that talks to etcd. It must not know the engine.
//!
//! Every failure has one remedy: connect to the next address, read all entries, and watch from that revision.
//! This covers a compaction, a lost watch, a restart, and a cluster that begins again with no data or older data.

use std::any::Any;
use std::convert::Infallible;
use std::hash::{BuildHasher, RandomState};
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::time::Duration;

use tokio::runtime::Runtime;
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until};

use crate::client::Client;
use crate::fault::Fault;
use crate::mailbox::{Mailbox, Notice};
use crate::members::{Address, Members};
use crate::options::Options;
use crate::own::{self, Own};
use crate::table::Table;
use crate::tls::Connectors;

/// The pause after a failure. It doubles with each round of all addresses.
const PAUSE_MIN: Duration = Duration::from_millis(250);
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// The check of a password costs etcd a tenth of a second.
const PAUSE_MAX_IF_DENIED: Duration = Duration::from_secs(5);
/// How long a host that starts waits for one address before it tries the next too.
const HEAD_START: Duration = Duration::from_millis(250);
/// Bounds the time by which doubts delay the renewal of this host's own lease.
const DOUBTS_PER_CHECK: usize = 64;

pub(crate) struct Worker {
    options: Options,
    mailbox: Mailbox,
    own: Option<Own>,
    /// `None` for a server or publisher, which follows nobody.
    table: Option<Table>,
    members: Members,
    tls: Option<Connectors>,
    client: Option<Client>,
    has_connected: bool,
    /// The names of the notices that this outage has caused.
    told: Vec<&'static str>,
    /// The failures since a connection has last passed a periodic check.
    failures: usize,
    standing: Standing,
}

/// What the host has last heard of etcd.
#[derive(Clone, Copy, PartialEq)]
enum Standing {
    Unavailable,
    Available,
    /// It counts as available, although the last connection was sent away. So many more attempts may fail.
    Moving(usize),
}

impl Worker {
    pub(crate) fn new(options: Options, mailbox: Mailbox, own: Option<Own>, table: Option<Table>) -> Self {
        let (members, tls) = (Members::new(&options), options.tls.clone().map(Connectors::new));
        Self {
            options,
            mailbox,
            own,
            table,
            members,
            tls,
            client: None,
            has_connected: false,
            told: Vec::new(),
            failures: 0,
            standing: Standing::Unavailable,
        }
    }

    /// Works until the sender of `stop` is dropped. Then removes this host's entry.
    pub(crate) fn run(mut self, runtime: &Runtime, mut stop: oneshot::Receiver<Infallible>) {
        let mut pause = Duration::ZERO;
        while let Err(panic) =
            catch_unwind(AssertUnwindSafe(|| runtime.block_on(self.work(pause, &mut stop))))
        {
            self.client = None;
            self.fail(Notice::Crashed { cause: text_of(&*panic).into() });
            pause = PAUSE_MAX;
        }
        for lease in self.own.iter().flat_map(Own::leases) {
            let tls = self.tls.as_mut().map(Connectors::fresh);
            runtime.block_on(own::remove(lease, self.client.take(), &mut self.members, tls, &self.options));
        }
    }

    async fn work(&mut self, pause: Duration, stop: &mut oneshot::Receiver<Infallible>) {
        tokio::select! {
            _ = stop => {}
            never = self.try_members(pause) => match never {},
        }
    }

    async fn try_members(&mut self, mut pause: Duration) -> Infallible {
        loop {
            sleep(pause).await;
            let (place, fault) = match self.members.next(self.options.time_limit()).await {
                Ok(address) => {
                    let (address, client) = self.connect(address).await;
                    let Err(fault) = async { self.follow(client?).await }.await;
                    (address.to_string(), fault)
                }
                Err((member, fault)) => (member.to_string(), fault),
            };
            let is_sent_away = self.client.take().is_some_and(|client| client.is_sent_away());
            let cause = format!("{place}: {fault}");
            match self.standing {
                _ if fault.is_denial() => self.fail(Notice::Unavailable { cause: cause.clone() }),
                Standing::Available if is_sent_away => {
                    (self.standing, self.failures) = (Standing::Moving(self.members.known().len()), 0);
                }
                Standing::Moving(left @ 1..) => self.standing = Standing::Moving(left - 1),
                _ => self.fail(Notice::Unavailable { cause: cause.clone() }),
            }
            if fault.is_denial() {
                self.fail(Notice::Denied { cause });
            }
            let rounds = self.failures / self.members.known().len().max(1);
            let longest = if fault.is_denial() { PAUSE_MAX_IF_DENIED } else { PAUSE_MAX };
            // All hosts notice an outage at the same moment, and should not return at the same moment.
            let percent = 75 + (RandomState::new().hash_one(()) % 26) as u32;
            pause = (PAUSE_MIN * (1 << rounds.min(8))).min(longest) * percent / 100;
            self.failures += 1;
        }
    }

    /// Tells each kind of failure once in an outage.
    fn fail(&mut self, notice: Notice) {
        self.standing = Standing::Unavailable;
        let news = Some(notice).filter(|notice| !self.told.contains(&notice.name()));
        self.told.extend(news.as_ref().map(Notice::name));
        self.mailbox.fail(news);
    }

    /// Returns the first connection, or else the most telling failure. Only a host that has never had one tries further
    /// addresses meanwhile. Later, a near member without a quorum would win each race against the distant ones.
    async fn connect(&mut self, first: Address) -> (Address, Result<Client, Fault>) {
        let tls = self.tls.as_mut().map(Connectors::fresh);
        let (mut attempts, mut tried, mut next) = (JoinSet::new(), Vec::new(), Some(first));
        let mut denial = None;
        loop {
            if let Some(address) = next.take() {
                tried.push(address.clone());
                let (tls, options) = (tls.clone(), self.options.clone());
                attempts.spawn(async move {
                    let client = Client::connect(&address, tls, &options).await;
                    (address, client)
                });
            }
            tokio::select! {
                () = sleep(HEAD_START), if !self.has_connected => {
                    self.members.refresh().unwrap_or_else(|panic| resume_unwind(panic));
                    next = self.members.known().iter().find(|address| !tried.contains(address)).cloned();
                    if let Some(address) = &next {
                        self.members.put_last(address);
                    }
                }
                Some(ended) = attempts.join_next() => {
                    match ended.unwrap_or_else(|error| resume_unwind(error.into_panic())) {
                        (address, Ok(client)) => {
                            self.has_connected = true;
                            self.members.put_last(&address);
                            return (address, Ok(client));
                        }
                        failure if attempts.is_empty() => return denial.unwrap_or(failure),
                        (address, Err(fault)) if fault.is_denial() => denial = Some((address, Err(fault))),
                        _ => {}
                    }
                }
            }
        }
    }

    async fn follow(&mut self, client: Client) -> Result<Infallible, Fault> {
        let Self { options, mailbox, own, table, .. } = self;
        let client = self.client.insert(client);
        client.log_in().await?;
        let mut revision = check(client, own.as_mut(), table.as_ref(), options, mailbox).await?;
        let mut watch = None;
        if let Some(table) = table {
            let records;
            (records, revision) = client.list(&table.folder).await?;
            watch = Some(client.watch(&table.folder, revision).await?);
            let load = if self.standing == Standing::Unavailable { Table::load } else { Table::reload };
            load(table, records, revision, Instant::now(), |notice| mailbox.tell(notice));
            examine_doubts(client, table, options.lease_time).await?;
        }
        self.told.clear();
        let is_news = std::mem::replace(&mut self.standing, Standing::Available) == Standing::Unavailable;
        let (mut check_at, mut notices) =
            (Instant::now() + options.step(), Vec::from_iter(is_news.then_some(Notice::Available)));
        loop {
            let nodes =
                table.as_mut().map(|table| table.snapshot(Instant::now(), |notice| notices.push(notice)));
            mailbox.succeed(nodes, &mut notices);
            tokio::select! {
                biased;
                () = sleep_until(check_at) => {
                    let before = revision;
                    revision = check(client, own.as_mut(), table.as_ref(), options, mailbox).await?;
                    if let Some(table) = table {
                        // A proxy keeps the watch open across a restore, and waits for revisions that will not come.
                        if revision < before {
                            return Err(Fault::Unexpected("the revision has gone back"));
                        }
                        examine_doubts(client, table, options.lease_time).await?;
                    }
                    (check_at, self.failures) = (Instant::now() + options.step(), 0);
                }
                Some((changes, table)) = async { Some((watch.as_mut()?.next().await, table.as_mut()?)) } => {
                    for change in changes? {
                        revision = revision.max(change.record.revision);
                        table.change(&change, Instant::now());
                    }
                }
            }
        }
    }
}

/// Renews this host's entry, and returns the cluster's revision. A host without an entry still reads, because a watch
/// stays silent if its member hangs or has lost the quorum.
async fn check(
    client: &mut Client,
    own: Option<&mut Own>,
    table: Option<&Table>,
    options: &Options,
    mailbox: &Mailbox,
) -> Result<i64, Fault> {
    match own {
        Some(own) => own.renew(client, options.lease_time, mailbox).await,
        // A role in etcd may allow nothing outside the folder.
        None => Ok(client.get(table.map_or(&options.prefix, |table| &table.folder)).await?.1),
    }
}

/// Trusts the doubted entries whose hosts are alive. An entry without a lease cannot show that, and counts once live
/// hosts have had the time to replace it.
async fn examine_doubts(client: &mut Client, table: &mut Table, lease_time: Duration) -> Result<(), Fault> {
    let (mut trusted, mut questions) = (Vec::new(), 0..DOUBTS_PER_CHECK);
    for (key, doubt) in &mut table.doubts {
        let asked = Instant::now();
        let is_trusted = match doubt.record.lease {
            0 => asked >= doubt.since + lease_time,
            lease if questions.next().is_some() => {
                doubt.is_renewed(client.describe(lease).await?, asked, Instant::now())
            }
            _ => false,
        };
        trusted.extend(is_trusted.then(|| key.clone()));
    }
    for key in trusted {
        table.trust(&key);
    }
    Ok(())
}

fn text_of(panic: &(dyn Any + Send)) -> &str {
    panic.downcast_ref().map(String::as_str).or(panic.downcast_ref().copied()).unwrap_or("a panic")
}

//! The calls of etcd on one connection, with their time limits and the login.

use std::time::Duration;

use http::HeaderValue;
use prost::Message;
use tokio_rustls::TlsConnector;

use crate::fault::{Fault, within};
use crate::grpc::{Call, Channel};
use crate::members::Address;
use crate::messages::{
    Change, Done, GrantRequest, LeaseRequest, LeaseResponse, LeaseStatus, Login, LoginResponse, PutRequest,
    RangeRequest, RangeResponse, Record, WatchCreation, WatchRequest, WatchResponse,
};
use crate::options::Options;

const PAGE_RECORDS: i64 = 128;

pub(crate) struct Client {
    channel: Channel,
    login: Option<Login>,
    /// The limit of each call.
    time_limit: Duration,
}

pub(crate) struct Watch(Call);

/// Makes a call, and once more after a new login if the token has expired. The future of an async closure would not be `Send`.
macro_rules! with_token {
    ($client:ident, $call:expr) => {
        match within($client.time_limit, $call).await {
            Err(fault) if fault.needs_token() && $client.login.is_some() => {
                $client.log_in().await?;
                within($client.time_limit, $call).await
            }
            outcome => outcome,
        }
    };
}

impl Client {
    pub(crate) async fn connect(
        address: &Address,
        tls: Option<TlsConnector>,
        options: &Options,
    ) -> Result<Self, Fault> {
        let (login, time_limit) = (options.login.clone(), options.time_limit());
        Ok(Self { channel: within(time_limit, Channel::connect(address, tls)).await?, login, time_limit })
    }

    /// Gets a token, if the host has a password. A token never moves to another connection: a restored etcd would wait
    /// until it has reached the token's place in the log.
    pub(crate) async fn log_in(&mut self) -> Result<(), Fault> {
        let Some(login) = &self.login else { return Ok(()) };
        self.channel.token = None;
        match within(self.time_limit, self.channel.unary("etcdserverpb.Auth/Authenticate", login)).await {
            Ok(LoginResponse { token }) => {
                let token =
                    HeaderValue::try_from(token).map_err(|_| Fault::Unexpected("the token is no text"))?;
                self.channel.token.insert(token).set_sensitive(true);
                Ok(())
            }
            // Hosts get their passwords before the cluster begins to ask for them.
            Err(fault) if fault.says("authentication is not enabled") => Ok(()),
            Err(fault) => Err(fault),
        }
    }

    async fn call<T: Message + Default>(&mut self, method: &str, request: &impl Message) -> Result<T, Fault> {
        with_token!(self, self.channel.unary(method, request))
    }

    /// Returns whether the other end has asked in order for a new connection.
    pub(crate) fn is_sent_away(&self) -> bool {
        self.channel.is_sent_away()
    }

    /// Reads one key through the quorum. Returns also the cluster's revision.
    pub(crate) async fn get(&mut self, key: &str) -> Result<(Option<Record>, i64), Fault> {
        let mut found = self.range(&RangeRequest { key: key.into(), ..RangeRequest::default() }).await?;
        Ok((found.records.pop(), found.header.revision))
    }

    /// Reads all records of a folder at one revision, and returns that too.
    pub(crate) async fn list(&mut self, folder: &str) -> Result<(Vec<Record>, i64), Fault> {
        let mut request =
            RangeRequest { key: folder.into(), end: end_of(folder), limit: PAGE_RECORDS, revision: 0 };
        let mut records = Vec::new();
        loop {
            let mut page = self.range(&request).await?;
            if request.revision == 0 {
                request.revision = page.header.revision;
            }
            let next =
                page.records.last().filter(|_| page.has_more).map(|last| [&last.key[..], &[0]].concat());
            records.append(&mut page.records);
            match next {
                Some(next) if next > request.key => request.key = next,
                Some(_) => return Err(Fault::Unexpected("the keys are out of order")),
                None => return Ok((records, request.revision)),
            }
        }
    }

    async fn range(&mut self, request: &RangeRequest) -> Result<RangeResponse, Fault> {
        self.call("etcdserverpb.KV/Range", request).await
    }

    /// Returns the revision of the change.
    pub(crate) async fn put(&mut self, key: &str, value: &str, lease: i64) -> Result<i64, Fault> {
        let request = PutRequest { key: key.into(), value: value.into(), lease };
        self.call("etcdserverpb.KV/Put", &request).await.map(|Done { header }| header.revision)
    }

    /// Watches a folder for changes after a revision. Returns when etcd has accepted the watch.
    pub(crate) async fn watch(&mut self, folder: &str, revision: i64) -> Result<Watch, Fault> {
        let start_revision = revision.saturating_add(1);
        let request = WatchRequest {
            create: WatchCreation { key: folder.into(), end: end_of(folder), start_revision },
        };
        with_token!(self, async {
            let mut watch = Watch(self.channel.stream("etcdserverpb.Watch/Watch", &request).await?);
            let is_confirmation = watch.next().await?.is_empty();
            is_confirmation.then_some(watch).ok_or(Fault::Unexpected("the watch was not confirmed"))
        })
    }

    pub(crate) async fn grant(&mut self, time: Duration) -> Result<i64, Fault> {
        let request = GrantRequest { seconds: time.as_secs() };
        self.call("etcdserverpb.Lease/LeaseGrant", &request).await.map(|LeaseResponse { id, .. }| id)
    }

    /// Returns false if the lease has expired.
    pub(crate) async fn keep_alive(&mut self, id: i64, time: Duration) -> Result<bool, Fault> {
        let request = LeaseRequest { id };
        let LeaseResponse { seconds_left, .. } =
            with_token!(self, self.channel.exchange("etcdserverpb.Lease/LeaseKeepAlive", &request))?;
        // A proxy whose own keep-alive has failed answers with the time that is left.
        if seconds_left > 0 && seconds_left.unsigned_abs() + 1 < time.as_secs() {
            return Err(Fault::Unexpected("the lease was not extended"));
        }
        Ok(seconds_left > 0)
    }

    pub(crate) async fn describe(&mut self, id: i64) -> Result<LeaseStatus, Fault> {
        self.call("etcdserverpb.Lease/LeaseTimeToLive", &LeaseRequest { id }).await
    }

    /// Succeeds also if the lease is gone already.
    pub(crate) async fn revoke(&mut self, id: i64) -> Result<(), Fault> {
        match self.call("etcdserverpb.Lease/LeaseRevoke", &LeaseRequest { id }).await {
            Err(fault) if fault.says("lease not found") => Ok(()),
            outcome => outcome,
        }
    }
}

impl Watch {
    /// Returns the next changes. Dropping the future loses none.
    pub(crate) async fn next(&mut self) -> Result<Vec<Change>, Fault> {
        match self.0.expect().await? {
            WatchResponse { compact_revision: 1.., .. } => Err(Fault::WatchEnded("it was compacted".into())),
            WatchResponse { is_cancelled: true, cancel_reason, .. } => Err(Fault::WatchEnded(cancel_reason)),
            WatchResponse { changes, .. } => Ok(changes),
        }
    }
}

/// Returns the first key behind a folder. A folder ends with a slash, and `0` is the next character.
fn end_of(folder: &str) -> Vec<u8> {
    format!("{}0", folder.strip_suffix('/').unwrap_or(folder)).into()
}

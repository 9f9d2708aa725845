//! Why a member of etcd cannot be used now.

use std::io;
use std::time::Duration;

use thiserror::Error;

#[derive(Debug, Error)]
pub(crate) enum Fault {
    #[error("{0}")]
    Io(#[from] io::Error),
    #[error("TLS: {0}")]
    Tls(io::Error),
    #[error("{0}")]
    Http(#[from] h2::Error),
    #[error("{0}; the member may expect TLS, or be no etcd")]
    NoHttp(h2::Error),
    #[error("no answer within {0:?}")]
    Silent(Duration),
    /// The words of a failed call. Its code is of no use: etcd gives one code to many failures, and its proxy drops it.
    #[error("{0}")]
    Status(String),
    #[error("the answer is malformed: {0}")]
    Malformed(#[from] prost::DecodeError),
    #[error("the watch has ended: {0}")]
    WatchEnded(String),
    #[error("{0}")]
    Unexpected(&'static str),
}

impl Fault {
    /// Returns whether etcd wants a token, or a newer one.
    pub(crate) fn needs_token(&self) -> bool {
        [
            "invalid auth token",
            "user name is empty",
            "revision of auth store is old",
            "revision in header is old",
        ]
        .iter()
        .any(|words| self.says(words))
    }

    /// Returns whether a certificate, a password or a permission is at fault.
    pub(crate) fn is_denial(&self) -> bool {
        matches!(self, Self::Tls(_))
            || self.needs_token()
            || self.says("authentication failed")
            || self.says("permission denied")
    }

    pub(crate) fn says(&self, words: &str) -> bool {
        matches!(self, Self::Status(message) | Self::WatchEnded(message) if message.contains(words))
    }
}

pub(crate) async fn within<T>(
    time: Duration,
    call: impl Future<Output = Result<T, Fault>>,
) -> Result<T, Fault> {
    tokio::time::timeout(time, call).await.map_err(|_| Fault::Silent(time))?
}

//! Why a member of etcd cannot be used now.

use std::io;
use std::time::Duration;

use thiserror::Error;

/// gRPC's codes of status.
pub(crate) const NOT_FOUND: u32 = 5;
const PERMISSION_DENIED: u32 = 7;
const UNAUTHENTICATED: u32 = 16;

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
    #[error("{message}")]
    Status { code: u32, message: String },
    #[error("the answer is malformed: {0}")]
    Malformed(#[from] prost::DecodeError),
    #[error("the watch has ended: {0}")]
    WatchEnded(String),
    #[error("{0}")]
    Unexpected(&'static str),
}

impl Fault {
    /// Returns whether etcd wants a token, or a newer one. It has no code of its own for the last two cases.
    pub(crate) fn needs_token(&self) -> bool {
        matches!(self, Self::Status { code: UNAUTHENTICATED, .. })
            || self.says("user name is empty")
            || self.says("revision of auth store is old")
            || self.says("revision in header is old")
    }

    /// Returns whether a certificate, a password or a permission is at fault.
    pub(crate) fn is_denial(&self) -> bool {
        matches!(self, Self::Tls(_) | Self::Status { code: PERMISSION_DENIED, .. })
            || self.needs_token()
            || self.says("authentication failed")
            || self.says("permission denied")
    }

    pub(crate) fn says(&self, words: &str) -> bool {
        matches!(self, Self::Status { message, .. } | Self::WatchEnded(message) if message.contains(words))
    }
}

pub(crate) async fn within<T>(
    time: Duration,
    call: impl Future<Output = Result<T, Fault>>,
) -> Result<T, Fault> {
    tokio::time::timeout(time, call).await.map_err(|_| Fault::Silent(time))?
}

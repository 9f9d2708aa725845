//! What the thread leaves for the host's loop. It stays bounded if the host never looks.

use std::collections::VecDeque;
use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};

use wakeful::{NodeDescriptor, RegisterError};

use crate::entry::EntryError;

const NOTICES_MAX: usize = 256;

/// News for the host's log. None needs an action of the host.
#[derive(Debug)]
#[non_exhaustive]
pub enum Notice {
    /// etcd was read: for the first time, or after an outage.
    Available,
    /// etcd cannot be used. The last snapshot stays valid. This comes once in each outage.
    #[non_exhaustive]
    Unavailable {
        /// The member that was asked, and the client's words for the failure.
        cause: String,
    },
    /// This host's entry was written: at the start, or after it had expired or was deleted.
    Registered,
    /// Another process has registered this host's RID. This host registers again when that entry is gone.
    Superseded,
    /// An entry is left out. This comes once for each fault.
    #[non_exhaustive]
    Skipped {
        /// The key in etcd.
        key: String,
        /// The fault.
        error: EntryError,
    },
    /// The engine has refused a whole snapshot, for example because the topology is not registered.
    Refused(RegisterError),
}

impl Notice {
    /// Returns the name of the variant in lower case.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Available => "available",
            Self::Unavailable { .. } => "unavailable",
            Self::Registered => "registered",
            Self::Superseded => "superseded",
            Self::Skipped { .. } => "skipped",
            Self::Refused(_) => "refused",
        }
    }
}

impl fmt::Display for Notice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Available => f.write_str("etcd is available"),
            Self::Unavailable { cause } => write!(f, "etcd is unavailable: {}", cause.escape_debug()),
            Self::Registered => f.write_str("this host is registered"),
            Self::Superseded => f.write_str("another process has registered this host's RID"),
            Self::Skipped { key, error } => write!(f, "entry {} is skipped: {error}", key.escape_debug()),
            Self::Refused(error) => write!(f, "the engine has refused the snapshot: {error}"),
        }
    }
}

#[derive(Debug, Default)]
pub(crate) struct Mail {
    /// Only the newest snapshot matters.
    pub(crate) snapshot: Option<Vec<NodeDescriptor>>,
    /// Whether a read has failed after that snapshot.
    pub(crate) has_failed: bool,
    pub(crate) notices: VecDeque<Notice>,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Mailbox(Arc<Mutex<Mail>>);

impl Mailbox {
    pub(crate) fn post(&self, change: impl FnOnce(&mut Mail)) {
        change(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner));
    }

    pub(crate) fn tell(&self, notice: Notice) {
        self.post(|mail| {
            if mail.notices.len() == NOTICES_MAX {
                mail.notices.pop_front();
            }
            mail.notices.push_back(notice);
        });
    }

    /// Takes the mail. While the thread posts, the mail stays for the next call.
    pub(crate) fn take(&self) -> Mail {
        self.0.try_lock().map(|mut mail| std::mem::take(&mut *mail)).unwrap_or_default()
    }
}

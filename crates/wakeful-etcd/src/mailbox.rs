//! What the thread leaves for the host's loop. It stays bounded if the host never looks.

use std::collections::VecDeque;
use std::fmt;
use std::sync::{Arc, Mutex, PoisonError, TryLockError};

use wakeful::{Engine, NodeDescriptor, RegisterError, Waker};

use crate::entry::EntryError;

const NOTICES_MAX: usize = 256;

/// News for the host's log. None needs an action of the host's code.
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
    /// A certificate, the password or a permission is at fault, and an operator has to act. This follows
    /// [`Notice::Unavailable`], once in each outage. The thread goes on trying.
    #[non_exhaustive]
    Denied {
        /// The member that was asked, and the words of TLS or etcd.
        cause: String,
    },
    /// The thread has panicked, and begins again after 1 s. Until then this is an outage, and it is told once.
    #[non_exhaustive]
    Crashed {
        /// The message of the panic.
        cause: String,
    },
    /// etcd answers, but does not keep this host's lease alive. The host registers anew under a fresh lease at each renewal,
    /// so its entry stays. This comes once, until a keep-alive has worked again.
    ///
    /// It happens behind `etcd grpc-proxy` with a password, from etcd 3.4.42 and 3.5.28 on. Each renewal then adds
    /// a revision, so enable etcd's automatic compaction.
    #[non_exhaustive]
    Unrenewed {
        /// The client's words for the failure.
        cause: String,
    },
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
            Self::Denied { .. } => "denied",
            Self::Crashed { .. } => "crashed",
            Self::Unrenewed { .. } => "unrenewed",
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
            Self::Refused(error @ RegisterError::MixedSources { .. }) => write!(
                f,
                "the engine has refused the snapshot: {error}; register a client with `described([])` in place of \
                 servers or `servers_later`, and a subscriber without publishers"
            ),
            Self::Refused(error) => write!(f, "the engine has refused the snapshot: {error}"),
            Self::Denied { cause } => write!(f, "etcd denies access: {}", cause.escape_debug()),
            Self::Unrenewed { cause } => write!(
                f,
                "the keep-alive of this host's lease fails, as it does behind `etcd grpc-proxy` with a password, so the \
                 host registers anew at each renewal: {}",
                cause.escape_debug()
            ),
            Self::Crashed { cause } => write!(f, "the thread for etcd has crashed: {}", cause.escape_debug()),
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

#[derive(Debug, Default)]
struct Shared {
    mail: Mail,
    /// The last snapshot that was posted.
    last: Option<Vec<NodeDescriptor>>,
    /// That of the engine for which the host has last taken the mail.
    waker: Option<Waker>,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Mailbox(Arc<Mutex<Shared>>);

impl Mailbox {
    pub(crate) fn tell(&self, notice: Notice) {
        self.post([notice], |_| false);
    }

    /// Posts a failure, together with its notice if it is news.
    pub(crate) fn fail(&self, notice: Option<Notice>) {
        self.post(notice, |shared| {
            shared.mail.has_failed = true;
            false
        });
    }

    /// Posts what a read has found, together with its notices. The same snapshot again wakes nobody.
    pub(crate) fn succeed(&self, snapshot: Option<Vec<NodeDescriptor>>, notices: &mut Vec<Notice>) {
        self.post(notices.drain(..), |Shared { mail, last, .. }| {
            let is_news = *last != snapshot;
            if is_news {
                last.clone_from(&snapshot);
            }
            (mail.snapshot, mail.has_failed) = (snapshot, false);
            is_news
        });
    }

    /// Wakes the host if there is a notice, or if `change` returns true.
    fn post(&self, notices: impl IntoIterator<Item = Notice>, change: impl FnOnce(&mut Shared) -> bool) {
        let mut shared = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let mut is_news = change(&mut shared);
        for notice in notices {
            if shared.mail.notices.len() == NOTICES_MAX {
                shared.mail.notices.pop_front();
            }
            shared.mail.notices.push_back(notice);
            is_news = true;
        }
        let waker = shared.waker.clone().filter(|_| is_news);
        drop(shared);
        waker.inspect(Waker::wake);
    }

    /// Takes the mail. While the thread posts, the mail stays for the next call, which is then due at once.
    pub(crate) fn take(&self, engine: &Engine) -> Mail {
        let mut shared = match self.0.try_lock() {
            Ok(shared) => shared,
            Err(TryLockError::Poisoned(poisoned)) => poisoned.into_inner(),
            Err(TryLockError::WouldBlock) => {
                engine.waker().wake();
                return Mail::default();
            }
        };
        shared.waker = Some(engine.waker());
        std::mem::take(&mut shared.mail)
    }
}

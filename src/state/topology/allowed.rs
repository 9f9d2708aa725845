//! The keys that may connect to a listening end, and the names that their owners may use.

use std::collections::{BTreeMap, BTreeSet};

use crate::keys::PublicKey;
use crate::name::{Rid, SecurityId};
use crate::wire::{Admission, RejectReason};

/// A public key that may connect, and the names that its owner must use.
///
/// ```
/// use wakeful::{AllowedKey, PublicKey, Rid};
/// let key: PublicKey = "rq:rM>}U?@Lns47E1%kR.o@n%FcmmsL/@{H8]yf7".parse()?;
/// let allowed = AllowedKey::new(key).rid(Rid::new("trader-7")?);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
#[must_use = "it does nothing until it is on a list"]
#[doc(alias = "ZAP")]
pub struct AllowedKey {
    pub(crate) key: PublicKey,
    pub(crate) is: BoundNames,
}

/// The names that the owner of a key must use. `None` allows any name that no other key of the list is bound
/// to.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct BoundNames {
    rid: Option<Rid>,
    security: Option<SecurityId>,
}

impl AllowedKey {
    /// Allows a key. Its owner may use any RID and any security identity that no other key of the list is
    /// bound to.
    pub fn new(key: PublicKey) -> Self {
        Self { key, is: BoundNames::default() }
    }

    /// Binds the key to a RID. The key's owner must use this RID, and owners of keys that are not bound to
    /// this RID cannot use it.
    pub fn rid(mut self, rid: Rid) -> Self {
        self.is.rid = Some(rid);
        self
    }

    /// Binds the key to a security identity in the same way.
    pub fn security(mut self, security: SecurityId) -> Self {
        self.is.security = Some(security);
        self
    }

    /// Returns whether the key is bound to a RID or a security identity.
    pub(crate) fn is_bound(&self) -> bool {
        self.is != BoundNames::default()
    }
}

impl From<PublicKey> for AllowedKey {
    fn from(key: PublicKey) -> Self {
        Self::new(key)
    }
}

/// The list of keys that may connect to one listening end.
#[derive(Debug)]
pub(crate) struct Allowed {
    keys: BTreeMap<PublicKey, BoundNames>,
    /// Names that some keys are bound to. Other keys cannot use them.
    rids: BTreeSet<Rid>,
    securities: BTreeSet<Box<str>>,
}

impl Allowed {
    /// Makes a list. If a key is on it twice, that key is the error.
    pub(crate) fn new(list: &[AllowedKey]) -> Result<Self, PublicKey> {
        let mut keys = BTreeMap::new();
        for AllowedKey { key, is } in list {
            if keys.insert(*key, is.clone()).is_some() {
                return Err(*key);
            }
        }
        let rids = list.iter().filter_map(|allowed| allowed.is.rid.clone()).collect();
        // An empty identity claims nothing, so no key owns it.
        let securities = list.iter().filter_map(|allowed| allowed.is.security.as_ref());
        let securities = securities.map(SecurityId::as_str).filter(|text| !text.is_empty());
        let securities = securities.map(Box::from).collect();
        Ok(Self { keys, rids, securities })
    }

    /// Returns whether the owner of a key may connect.
    pub(crate) fn allows(&self, key: &PublicKey) -> bool {
        self.keys.contains_key(key)
    }

    /// Checks whether the owner of a key may use the names in this admission. The error is the reason for the
    /// reject.
    pub(crate) fn judge(&self, key: &PublicKey, admission: &Admission<'_>) -> Result<(), RejectReason> {
        let is = self.keys.get(key).ok_or(RejectReason::SecurityIdentityMismatch)?;
        let has_rid = match &is.rid {
            Some(rid) => rid.as_bytes() == admission.rid(),
            None => !self.rids.contains(admission.rid()),
        };
        let has_security = match &is.security {
            Some(security) => security.as_str() == admission.security(),
            None => !self.securities.contains(admission.security()),
        };
        match (has_rid, has_security) {
            (false, _) => Err(RejectReason::IdentityMismatch),
            (true, false) => Err(RejectReason::SecurityIdentityMismatch),
            (true, true) => Ok(()),
        }
    }
}

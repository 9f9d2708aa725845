//! The owners of the host's objects, and the look-up that finds an owner (contract §7, §8).
//!
//! A look-up combines three facts, each from its own source:
//! * The *authority* records the owner of each object. Only the host's own lifecycle changes it.
//! * The *lease* of that owner comes from the host's service registry.
//! * The *evidence* whether the owner's node can be reached comes from the engine.
//!
//! A failed node or an expired lease makes an object unavailable, never free. Only an explicit release makes
//! it free. The engine does not know this module, so no verdict can change an authority.

use std::borrow::Borrow;
use std::collections::BTreeMap;
use std::fmt;

use thiserror::Error;

use crate::name::{Generation, Rid};
use crate::state::peer::Evidence;

/// A run of a node, as the owner of an object.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Owner {
    /// The node's RID.
    pub rid: Rid,
    /// The node's lifecycle generation. Another run of the same node is another owner.
    pub generation: Generation,
}

impl fmt::Display for Owner {
    /// Writes the RID and the generation: `game-3 (run 7)`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} (run {})", self.rid, self.generation.get())
    }
}

/// The state of an owner's lease, from the host's registry. No probe, ACK or beacon renews a lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Lease {
    /// The lease holds.
    Valid,
    /// The lease has expired.
    Expired,
}

/// The result of a look-up.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Lookup<'a> {
    /// The object's owner is ready, and its lease holds. A call to it can still fail as `Unavailable`, while
    /// its host prepares, relocates, drains or is in error.
    Found(&'a Owner),
    /// The object has an owner that cannot be called now. No other node may take the object over.
    Unavailable {
        /// The owner.
        owner: &'a Owner,
        /// The reason why the owner cannot be called.
        why: Unavailability,
    },
    /// The object has no owner. Only this result permits the host to create the object.
    Missing,
}

/// The reason why an owner cannot be called.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Unavailability {
    /// The owner's lease has expired. Its node may be ready or not.
    LeaseExpired,
    /// The owner is one run of a node, and this run is not ready.
    NotReady,
}

impl fmt::Display for Lookup<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Found(owner) => write!(f, "found at {owner}"),
            Self::Unavailable { owner, why: Unavailability::LeaseExpired } => {
                write!(f, "unavailable: the lease of {owner} has expired")
            }
            Self::Unavailable { owner, why: Unavailability::NotReady } => {
                write!(f, "unavailable: {owner} is not ready")
            }
            Self::Missing => f.write_str("missing: the object has no owner"),
        }
    }
}

/// The reason why an authority was not changed.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum AuthorityError {
    /// The object already has an owner.
    #[error("the object belongs to {owner}")]
    Owned {
        /// The present owner.
        owner: Owner,
    },
    /// The object has no owner.
    #[error("the object has no owner")]
    Missing,
}

/// The owners of all objects. The host chooses the type of the objects' names.
///
/// ```
/// use wakeful::{Authority, Evidence, Generation, Lease, Lookup, Owner, Rid};
///
/// let mut authority = Authority::new();
/// let owner = Owner { rid: Rid::new("game-3")?, generation: Generation::new(7)? };
/// assert_eq!(authority.resolve("room 12", |_| unreachable!("the object has no owner")), Lookup::Missing);
/// authority.grant("room 12", owner.clone())?;
/// // The lease comes from the registry, the evidence from `Engine::evidence`.
/// let silent = authority.resolve("room 12", |_owner| (Lease::Valid, Evidence::NotReady));
/// assert!(matches!(silent, Lookup::Unavailable { .. }));
/// // Only an explicit release ends the ownership.
/// authority.release("room 12", &owner)?;
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Authority<K> {
    owners: BTreeMap<K, Owner>,
}

impl<K: Ord> Default for Authority<K> {
    fn default() -> Self {
        Self::new()
    }
}

impl<K: Ord> Authority<K> {
    /// Creates an authority in which no object has an owner.
    pub const fn new() -> Self {
        Self { owners: BTreeMap::new() }
    }

    /// Gives an owner to an object that has none.
    ///
    /// # Errors
    ///
    /// `Owned` if the object already has an owner, even if that is the given `owner`.
    pub fn grant(&mut self, object: K, owner: Owner) -> Result<(), AuthorityError> {
        if let Some(owner) = self.owners.get(&object) {
            return Err(AuthorityError::Owned { owner: owner.clone() });
        }
        self.owners.insert(object, owner);
        Ok(())
    }

    /// Releases an object from its owner. The host calls this when a formal step of the object's life ends
    /// the ownership: a close, an eviction while idle, or a transfer.
    ///
    /// # Errors
    ///
    /// `Missing` if the object has no owner, `Owned` if it has another owner.
    pub fn release<Q: Ord + ?Sized>(&mut self, object: &Q, owner: &Owner) -> Result<(), AuthorityError>
    where
        K: Borrow<Q>,
    {
        match self.owners.get(object) {
            None => Err(AuthorityError::Missing),
            Some(other) if other != owner => Err(AuthorityError::Owned { owner: other.clone() }),
            Some(_) => {
                self.owners.remove(object);
                Ok(())
            }
        }
    }

    /// Looks up an object. If the object has an owner, `facts` must return two facts about that owner: its
    /// lease, from the host's registry, and its evidence, from [`Engine::evidence`](crate::Engine::evidence).
    pub fn resolve<Q: Ord + ?Sized>(
        &self,
        object: &Q,
        facts: impl FnOnce(&Owner) -> (Lease, Evidence),
    ) -> Lookup<'_>
    where
        K: Borrow<Q>,
    {
        let Some(owner) = self.owners.get(object) else { return Lookup::Missing };
        let why = match facts(owner) {
            (Lease::Expired, _) => Unavailability::LeaseExpired,
            (Lease::Valid, Evidence::NotReady) => Unavailability::NotReady,
            (Lease::Valid, Evidence::Ready) => return Lookup::Found(owner),
        };
        Lookup::Unavailable { owner, why }
    }

    /// Returns the number of objects that have an owner.
    pub fn len(&self) -> usize {
        self.owners.len()
    }

    /// Returns true if no object has an owner.
    pub fn is_empty(&self) -> bool {
        self.owners.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn owner(rid: &str, run: u64) -> Owner {
        Owner { rid: Rid::new(rid).unwrap(), generation: Generation::new(run).unwrap() }
    }

    #[test]
    fn an_owned_object_is_never_missing_whatever_its_lease_and_evidence() {
        let mut authority = Authority::new();
        let of = owner("a", 1);
        authority.grant("lamp", of.clone()).unwrap();
        for (lease, evidence, expected) in [
            (Lease::Valid, Evidence::Ready, Lookup::Found(&of)),
            (
                Lease::Valid,
                Evidence::NotReady,
                Lookup::Unavailable { owner: &of, why: Unavailability::NotReady },
            ),
            (
                Lease::Expired,
                Evidence::Ready,
                Lookup::Unavailable { owner: &of, why: Unavailability::LeaseExpired },
            ),
            (
                Lease::Expired,
                Evidence::NotReady,
                Lookup::Unavailable { owner: &of, why: Unavailability::LeaseExpired },
            ),
        ] {
            assert_eq!(authority.resolve("lamp", |_| (lease, evidence)), expected);
        }
        assert_eq!(authority.resolve("table", |_| unreachable!("the object has no owner")), Lookup::Missing);
    }

    #[test]
    fn only_its_owner_releases_an_object_and_only_then_another_can_own_it() {
        let mut authority = Authority::new();
        let [first, next_run] = [1, 2].map(|run| owner("a", run));
        authority.grant("lamp", first.clone()).unwrap();
        let owned = Err(AuthorityError::Owned { owner: first.clone() });
        assert_eq!(authority.grant("lamp", next_run.clone()), owned);
        assert_eq!(authority.release("lamp", &next_run), owned, "another run is another owner");
        authority.release("lamp", &first).unwrap();
        assert_eq!(authority.release("lamp", &first), Err(AuthorityError::Missing));
        authority.grant("lamp", next_run).unwrap();
        assert_eq!(authority.len(), 1);
    }
}

//! The generation and the RID of a run, where no flag gives them.

use std::hash::{BuildHasher, RandomState};

use wakeful::{Generation, NameError, Rid};

/// Draws a generation below 2^53, which no JSON tool rounds.
pub fn random_generation() -> Generation {
    Generation::new(RandomState::new().hash_one(()) >> 11 | 1).expect("an odd number is not zero")
}

/// Makes a RID for a registry. Process ids would not do, because they repeat among containers.
pub fn unique_rid(role: &str) -> Result<Rid, NameError> {
    Rid::new(format!("{role}-{:x}", random_generation().get()))
}

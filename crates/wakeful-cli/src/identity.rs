//! The generation of a run, where no flag gives it.

use std::hash::{BuildHasher, RandomState};

use wakeful::Generation;

/// Draws a generation below 2^53, which no JSON tool rounds.
pub fn random_generation() -> Generation {
    Generation::new(RandomState::new().hash_one(()) >> 11 | 1).expect("an odd number is not zero")
}

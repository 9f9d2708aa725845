//! Pools the rounds of several runs of a bench. A machine can favour one library for a whole run, so a ratio from one
//! run may not repeat.
//!
//! With `--pool FILE`, a run appends its rounds to that file, and prints its tables from all rounds in it. All runs of
//! a pool must have the same code and the same `--peers`, because a ratio pairs rounds by their position. `--runs N`
//! says that N runs share the rounds.
//!
//! Each line of the file is one round of one setting: a key, and the figures, separated by spaces.

use std::fs::File;
use std::io::{Read, Write};
use std::num::NonZeroUsize;
use std::path::PathBuf;

use crate::options::option;

pub(crate) struct Pool {
    file: File,
    /// The lines of the earlier runs.
    earlier: String,
}

impl Pool {
    pub(crate) fn of_options() -> Option<Self> {
        let path: PathBuf = option("--pool")?;
        let opened = File::options().read(true).append(true).create(true).open(&path);
        let mut file = opened.unwrap_or_else(|error| panic!("{}: {error}", path.display()));
        let mut earlier = String::new();
        file.read_to_string(&mut earlier).unwrap();
        Some(Self { file, earlier })
    }

    pub(crate) fn rounds_of_this_run(total: usize) -> usize {
        total.div_ceil(option("--runs").map_or(1, NonZeroUsize::get))
    }

    /// Stores `rounds` under `key`. Returns them behind the earlier rounds of that key.
    pub(crate) fn merge<const N: usize>(&mut self, key: &str, rounds: &[[f64; N]]) -> Vec<[f64; N]> {
        for round in rounds {
            writeln!(self.file, "{key} {}", round.map(|figure| figure.to_string()).join(" ")).unwrap();
        }
        let parse = |figures: &str| -> Option<[f64; N]> {
            figures.split(' ').map(|figure| figure.parse().ok()).collect::<Option<Vec<_>>>()?.try_into().ok()
        };
        let lines = self.earlier.lines().filter_map(|line| line.strip_prefix(key)?.strip_prefix(' '));
        let earlier =
            lines.map(|it| parse(it).unwrap_or_else(|| panic!("the pool has a bad line: {key} {it}")));
        earlier.chain(rounds.iter().copied()).collect()
    }
}

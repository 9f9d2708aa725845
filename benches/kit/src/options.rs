//! The command line of a bench. Its child processes get the same one.

use std::env;
use std::str::FromStr;

pub fn flag(name: &str) -> bool {
    env::args().any(|argument| argument == name)
}

/// Returns the value of `--name VALUE`.
pub fn option<T: FromStr>(name: &str) -> Option<T> {
    let text = env::args().skip_while(|argument| argument != name).nth(1)?;
    Some(text.parse().unwrap_or_else(|_| panic!("{name} does not accept the value {text}")))
}

/// Returns whether `--name A,B` lists this key. Without the option, every key is chosen.
pub fn is_chosen(name: &str, key: &str) -> bool {
    option::<String>(name).is_none_or(|list| list.split(',').any(|each| each == key))
}

/// Returns whether the bench measures. Otherwise it only shows that it still works.
pub fn is_full() -> bool {
    flag("--bench") && !flag("--quick")
}

pub fn full_or<T>(full: T, quick: T) -> T {
    if is_full() { full } else { quick }
}

pub fn rounds(full: usize) -> usize {
    option("--rounds").unwrap_or(full_or(full, 1))
}

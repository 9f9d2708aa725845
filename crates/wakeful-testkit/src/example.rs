//! Builds the crate's examples, for tests that run them as programs.

use std::path::PathBuf;
use std::process::Command;

/// Builds an example in this test's profile and returns its path. `cargo test` builds the examples anyway;
/// `cargo test --test NAME` does not.
pub fn build(name: &str) -> PathBuf {
    // target/PROFILE/deps/TEST-…
    let own = std::env::current_exe().unwrap();
    let profile = own.ancestors().nth(2).unwrap();
    let profile_name = match profile.file_name().unwrap().to_str().unwrap() {
        "debug" => "dev",
        other => other,
    };
    let status = Command::new(env!("CARGO"))
        .args(["build", "--quiet", "--locked", "--example", name, "--profile", profile_name, "--target-dir"])
        .arg(profile.parent().unwrap())
        .current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../.."))
        .status()
        .unwrap();
    assert!(status.success(), "the example {name} does not build");
    profile.join("examples").join(name)
}

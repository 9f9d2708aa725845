//! Builds the crate's examples, for tests that run them as programs.

use std::ffi::OsString;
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
    // Cargo sets these for a test. The build script of ring watches them, so all that uses ring would be built again,
    // here and in the next run of Cargo.
    let is_inherited = |name: &OsString| {
        !["CARGO_PKG_", "CARGO_MANIFEST_"].iter().any(|it| name.to_string_lossy().starts_with(it))
    };
    let status = Command::new(env!("CARGO"))
        .env_clear()
        .envs(std::env::vars_os().filter(|(name, _)| is_inherited(name)))
        .args(["build", "--quiet", "--locked", "--example", name, "--profile", profile_name, "--target-dir"])
        .arg(profile.parent().unwrap())
        .current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../.."))
        .status()
        .unwrap();
    assert!(status.success(), "the example {name} does not build");
    profile.join("examples").join(name)
}

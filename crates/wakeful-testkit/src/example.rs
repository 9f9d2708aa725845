//! Builds the crate's examples and the command, for tests that run them as programs.

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::Command;

/// Returns the folder of the examples in this test's profile: `target/PROFILE/examples`. The test itself lies below
/// `target/PROFILE`, at a depth that Cargo does not promise.
fn folder() -> PathBuf {
    let own = std::env::current_exe().unwrap();
    let mut folders = own.ancestors().map(|ancestor| ancestor.join("examples"));
    folders.find(|folder| folder.is_dir()).expect("Cargo makes this folder for each profile")
}

/// Builds an example in this test's profile and returns its path. `cargo test` builds the examples anyway;
/// `cargo test --test NAME` does not.
pub fn build(name: &str) -> PathBuf {
    run_cargo(&["--example", name]);
    folder().join(name)
}

/// Builds the `wakeful` command, without etcd, in this test's profile, and returns its path.
pub fn build_command() -> PathBuf {
    // With an example of the root package among the targets, Cargo reuses the libraries that it has built for the tests.
    let root = ["--package", "wakeful", "--example", "metrics"];
    run_cargo(
        &[&root[..], &["--package", "wakeful-cli", "--no-default-features", "--bin", "wakeful"]].concat(),
    );
    folder().with_file_name("wakeful")
}

fn run_cargo(targets: &[&str]) {
    let folder = folder();
    let profile = folder.parent().unwrap();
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
        .args(["build", "--quiet", "--locked", "--profile", profile_name, "--target-dir"])
        .arg(profile.parent().unwrap())
        .args(targets)
        .current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../.."))
        .status()
        .unwrap();
    assert!(status.success(), "{targets:?} does not build");
}

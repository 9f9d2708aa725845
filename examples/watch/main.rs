//! A terminal dashboard for any number of nodes. This is `wakeful watch`; see docs/cli.md.
// ci: --for 1 --picture /dev/null --size 80x24 Cargo.toml

fn main() -> std::process::ExitCode {
    wakeful_cli::watch_main()
}

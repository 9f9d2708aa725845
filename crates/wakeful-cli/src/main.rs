//! The `wakeful` command.

fn main() -> std::process::ExitCode {
    wakeful_cli::main()
}

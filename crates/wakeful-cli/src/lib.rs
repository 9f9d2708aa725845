//! The `wakeful` command, and the [readers](input) of the files that people write for it.
// The `json!` of a snapshot is long.
#![recursion_limit = "256"]
#![deny(missing_docs)]
#![allow(clippy::disallowed_methods, reason = "a host has its own clock")]

mod call;
mod connection;
mod credentials;
pub mod input;
mod node;
mod watch;

use std::error::Error;
use std::io::{self, Write};
use std::path::PathBuf;
use std::process::ExitCode;

use clap::error::ErrorKind;
use clap::{CommandFactory, FromArgMatches, Parser};
use wakeful::RegisterError;

pub use watch::main as watch_main;

/// Runs, calls, checks and watches nodes of the wakeful ZeroMQ engine.
#[derive(Parser)]
#[command(
    version,
    arg_required_else_help = false,
    after_help = "A node writes one JSON object per line to standard output. It reads commands from standard input:\n\
                  prepare, resume, relocate [SECONDS], drain [SECONDS], pause, run, weight CHANNEL N, allow FILE,\n\
                  keys FILE, secret FILE, snapshot, stop."
)]
enum Task {
    #[command(flatten)]
    Node(Box<node::flags::Role>),
    /// Send one request, and print only the reply.
    Request(call::RequestFlags),
    /// Print the round trips of probes, or say why the endpoint does not become ready.
    Ping(call::PingFlags),
    /// Show a dashboard of the lines that nodes print with --report.
    Watch(watch::Arguments),
    /// Print a new pair of keys for --keys.
    Keys {
        /// Write the pair to a new file of mode 0600, and print only the public key.
        #[arg(long, short, visible_alias = "out", value_name = "FILE")]
        output: Option<PathBuf>,
    },
    /// Print the completions for a shell.
    Completions { shell: clap_complete::Shell },
}

/// Runs the command with the arguments of the process. Help and completions call it `name`.
pub fn main(name: &'static str) -> ExitCode {
    let Err(error) = run(name) else { return ExitCode::SUCCESS };
    if let Some(error) = error.downcast_ref::<clap::Error>() {
        if !error.use_stderr() {
            let _ = error.print();
            return ExitCode::SUCCESS;
        }
        eprintln!("{}", one_line(error));
        return ExitCode::from(2);
    }
    eprintln!("error: {}", input::printable(&error.to_string()));
    match error.downcast_ref() {
        None | Some(RegisterError::Io { .. }) => ExitCode::FAILURE,
        // A refused registration is caused by bad flags, such as the same endpoint twice.
        Some(_) => ExitCode::from(2),
    }
}

fn run(name: &'static str) -> Result<(), Box<dyn Error>> {
    let mut command = Task::command().name(name);
    match Task::from_arg_matches(&command.clone().try_get_matches()?)? {
        Task::Node(role) if role.floods_nothing() => {
            let what = "--flood needs something to send: a client's --request, a mesh node's --send or --request, or a \
                        publisher's --publish";
            Err(command.error(ErrorKind::MissingRequiredArgument, what).into())
        }
        Task::Node(role) if role.protects_sessions() => {
            Err(command.error(ErrorKind::ArgumentConflict, credentials::NOT_FOR_SESSIONS).into())
        }
        Task::Node(role) => node::run(*role),
        Task::Request(flags) => call::request(&flags),
        Task::Ping(flags) => call::ping(&flags),
        Task::Watch(arguments) => watch::run(&arguments, std::env::current_exe),
        Task::Keys { output } => credentials::generate(output.as_deref()),
        Task::Completions { shell } => {
            // The generator panics if it cannot write.
            let mut script = Vec::new();
            clap_complete::generate(shell, &mut command, name, &mut script);
            Ok(io::stdout().write_all(&script)?)
        }
    }
}

/// Joins the lines of a clap error into one line.
fn one_line(error: &clap::Error) -> String {
    let text = error.to_string();
    let what = text.split("\n\nUsage:").next().unwrap_or_default();
    let what = what.split("\n\nFor more information").next().unwrap_or_default();
    input::printable(&what.split_whitespace().collect::<Vec<_>>().join(" "))
}

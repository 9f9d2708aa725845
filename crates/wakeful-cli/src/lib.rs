//! The `wakeful` command, and the [readers](input) of the files that people write for it.
#![deny(missing_docs)]
#![allow(clippy::disallowed_methods, reason = "a host has its own clock")]

mod bridge;
mod call;
mod connection;
mod credentials;
mod errors;
mod identity;
pub mod input;
mod lines;
mod logger;
mod node;
mod output;
mod signals;
mod text;
mod time;
mod tls;
mod watch;

use std::error::Error;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::error::ErrorKind;
use clap::{CommandFactory, FromArgMatches, Parser};
use wakeful::RegisterError;

use output::say;
pub use watch::main as watch_main;

/// Runs, calls, checks and watches nodes of the wakeful ZeroMQ engine.
#[derive(Parser)]
#[command(
    version,
    arg_required_else_help = false,
    after_help = "A node writes one JSON object per line to standard output. It reads commands from standard input:\n\
                  prepare, resume, relocate [SECONDS], drain [SECONDS], pause, run, weight CHANNEL N, allow FILE,\n\
                  keys FILE, secret FILE, reload, close-untrusted, snapshot, stop.\n\
                  Every time may have a unit, as in 250ms, 5s or 1m30s."
)]
enum Task {
    #[command(flatten)]
    Node(Box<node::flags::Role>),
    /// Carry records between plain ZeroMQ sockets and a wakeful channel.
    Bridge(Box<bridge::Flags>),
    /// Send a request, or one for each line, and print only the replies.
    Request(call::request::Flags),
    /// Send a one-way message, or one for each line, and wait until the receiver has confirmed all.
    Send(call::send::Flags),
    /// Wait for subscribers, publish a record or one for each line, and wait until they have read all.
    Publish(call::publish::Flags),
    /// Print the round trips of probes, or say why the endpoint does not become ready.
    Ping(call::ping::Flags),
    /// Measure round trips and throughput against a node that runs with --echo --quiet.
    Bench(call::bench::Flags),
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
        say!("{}", one_line(error));
        return ExitCode::from(2);
    }
    if let Some(code) = error.downcast_ref().and_then(output::Failed::quiet_code) {
        return code;
    }
    match error.downcast_ref() {
        Some(RegisterError::TlsCertificateMissing) => say!("error: {error}: give --tls-cert and --tls-key"),
        Some(RegisterError::TlsAuthoritiesMissing) => say!("error: {error}: give --tls-ca"),
        _ => say!("error: {error}"),
    }
    match error.downcast_ref() {
        None if error.is::<tls::BadFiles>() => ExitCode::from(2),
        None | Some(RegisterError::Io { .. }) => ExitCode::FAILURE,
        // A refused registration is caused by bad flags, such as the same endpoint twice.
        Some(_) => ExitCode::from(2),
    }
}

fn run(name: &'static str) -> Result<(), Box<dyn Error>> {
    let mut command = Task::command().name(name);
    let matches = match command.clone().try_get_matches() {
        Err(help) if !help.use_stderr() => return Ok(output::print(help.to_string().as_bytes())?),
        matches => matches?,
    };
    match Task::from_arg_matches(&matches)? {
        Task::Node(role) if role.floods_nothing() => {
            let what = "--flood needs something to send: a client's --request, a mesh node's --send or --request, or a \
                        publisher's --publish";
            Err(command.error(ErrorKind::MissingRequiredArgument, what).into())
        }
        Task::Node(role) if role.protects_sessions() => {
            Err(command.error(ErrorKind::ArgumentConflict, credentials::NOT_FOR_SESSIONS).into())
        }
        Task::Node(role) => node::run(*role, None),
        Task::Bridge(flags) => {
            let bridge = bridge::Bridge::open(&flags)?;
            node::run(flags.into_role()?, Some(bridge))
        }
        Task::Request(flags) => signals::pass_on(call::request::run(&flags)),
        Task::Send(flags) => signals::pass_on(call::send::run(&flags)),
        Task::Publish(flags) => signals::pass_on(call::publish::run(flags)),
        Task::Ping(flags) => signals::pass_on(call::ping::run(&flags)),
        Task::Bench(flags) => signals::pass_on(call::bench::run(&flags)),
        Task::Watch(arguments) => watch::run(&arguments, std::env::current_exe),
        Task::Keys { output } => credentials::generate(output.as_deref()),
        Task::Completions { shell } => {
            // The generator panics if it cannot write.
            let mut script = Vec::new();
            clap_complete::generate(shell, &mut command, name, &mut script);
            Ok(output::print(&script)?)
        }
    }
}

/// Joins the lines of a clap error into one line.
fn one_line(error: &clap::Error) -> String {
    let text = error.to_string();
    let what = text.split("\n\nUsage:").next().unwrap_or_default();
    let what = what.split("\n\nFor more information").next().unwrap_or_default();
    what.split_whitespace().collect::<Vec<_>>().join(" ")
}

//! The `wakeful` command, and the [readers](input) of the files that people write for it.
#![deny(missing_docs)]
#![allow(clippy::disallowed_methods, reason = "a host has its own clock")]

mod bridge;
mod call;
mod connection;
mod credentials;
mod end;
mod errors;
mod help;
mod hosting;
mod identity;
pub mod input;
mod lines;
mod logger;
mod node;
mod output;
mod signals;
mod size;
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

const NAME: &str = "wakeful";

/// Runs, calls, checks and watches nodes of the wakeful ZeroMQ engine.
#[derive(Parser)]
#[command(
    version,
    arg_required_else_help = false,
    after_help = "A node writes one JSON object per line to standard output. It reads commands from standard input: \
                  prepare, resume, relocate [SECONDS], drain [SECONDS], pause, run, weight CHANNEL N, allow FILE, \
                  keys FILE, secret FILE, reload, close-untrusted, snapshot, stop.\n\n\
                  Every time may have a unit, as in 250ms, 5s or 1m30s. So may every size, as in 64K or 1M."
)]
enum Task {
    #[command(flatten)]
    Node(Box<hosting::flags::Role>),
    /// Carry records between plain ZeroMQ sockets and a wakeful channel
    ///
    /// With --from req, each reply gets the envelope of its request. With --from dealer, replies from
    /// different servers can arrive out of order. A reply without parts becomes one empty part.
    ///
    /// With --from dealer, the probe of a DEALER with PROBE_ROUTER is an empty request.
    ///
    /// With --to rep, the bridge discards the replies to one-way messages.
    ///
    /// With --to router, the bridge sends as a DEALER does, or with --delimiter as REQ does. It opens
    /// a connection for each request in flight, so the ROUTER must bind, and must answer each request
    /// at most once. A request can overtake messages, and its connection may close after a time-out.
    /// It can also overtake earlier requests of its caller, unless you give --concurrency 1.
    ///
    /// With --to pull, the bridge declines requests as NotConfigured.
    ///
    /// With --from pub, each different first part is a topic, for which the bridge and its subscribers keep
    /// a count. --classic saves that memory if the plain sockets send no separate topic. The bridge drops
    /// the envelopes of a numbered wakeful publisher, which are no plain records.
    ///
    /// --numbered limits the topics, so it suits only records with a separate topic part. A
    /// first part of over 255 bytes goes under its first word, which is all that the filters on
    /// wakeful's side see. After some 260,000 different topics, records with new ones share topics.
    ///
    /// If a name in --plain-connect has several addresses, the bridge dials one, and tries the next if
    /// that fails.
    ///
    /// When the bridge stops, a record that a PUSH socket has only partly written counts once in
    /// `dropped`. A sender that binds and never falls quiet adds nothing to that count, but the exit
    /// code is 1.
    Bridge(Box<bridge::Flags>),
    /// Send a request, or one for each line, and print only the replies
    ///
    /// Each part of a reply is printed as a line. On a terminal, control characters appear as dots. A
    /// pipe or a file gets every byte.
    ///
    /// The pieces of a streamed reply are printed as they come. --timeout covers all of them.
    ///
    /// With --lines, the replies are printed in input order, and each request has its own --timeout. A
    /// request that is declined as ShuttingDown is retried within that time, so later lines may be
    /// handled before it. Any other failure ends the command, and the error names the line.
    Request(call::request::Flags),
    /// Send a one-way message, or one for each line, and wait until the receiver has confirmed all
    ///
    /// A peer without flow control sends no confirmations. The command then waits until that peer has
    /// answered the next probe, which takes up to 5 s.
    Send(call::send::Flags),
    /// Wait for subscribers, publish a record or one for each line, and wait until they have read all
    ///
    /// A subscriber counts only after it has stayed connected for --settle. That leaves time for a
    /// subscriber to hang up if it wants another channel, or differs in --numbered and cannot agree.
    /// The command also stays for at least that long after its first record. If a subscriber hangs up
    /// only after the last record, the exit code is 0, with a hint.
    ///
    /// Like a pipe, the command goes at the pace of its slowest reader, and waits without a limit until
    /// each subscriber has read everything and closed its connection. It fails if one leaves earlier.
    /// Fanout has no confirmations, so success does not prove that a subscriber has handled what it
    /// read.
    ///
    /// All this needs the direct transport. On libzmq, which --keys
    /// requires, every subscriber counts whatever its topics, up to 1,000,000 records of input wait in
    /// memory, and the command ends once the kernel has taken the last one.
    Publish(call::publish::Flags),
    /// Print the round trips of probes, or say why the endpoint does not become ready
    ///
    /// With a registry, one peer that answers is enough. --fanout and --session print no round trip. A
    /// publisher states its channel only along with sequence numbers. So one with --classic passes --fanout
    /// with any name, and so does one without --numbered if either end is on libzmq.
    Ping(call::ping::Flags),
    /// Measure round trips and throughput against a node that runs with --echo --quiet
    ///
    /// Each run checks every reply, and prints one row: the requests per second, the payload's MB/s in
    /// each direction, and the minimum, 50th, 90th, 99th and 99.9th percentile and maximum of the round
    /// trip, to three significant digits. A timed run begins with a warm-up. Ctrl-C prints the results
    /// so far.
    Bench(call::bench::Flags),
    /// Show a dashboard of the lines that nodes print with --report
    ///
    /// Each source holds the lines of one node. The dashboard lists the node's peers and counts its
    /// sessions. A node that has stopped or fallen silent shows no peers. Long names are shortened so
    /// that they still differ from each other.
    Watch(watch::Arguments),
    /// Print a new pair of keys for --keys. That needs a libzmq with CURVE: see docs/cli.md.
    Keys {
        /// Write the pair to a new file of mode 0600, and print only the public key.
        #[arg(long, short, value_name = "FILE")]
        output: Option<PathBuf>,
    },
    /// Print the completions for a shell.
    Completions { shell: clap_complete::Shell },
}

/// Runs the command with the arguments of the process.
pub fn main() -> ExitCode {
    let Err(error) = run() else { return ExitCode::SUCCESS };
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
        Some(error) => say!("error: {}", logger::with_flags(error)),
        None => say!("error: {}", logger::with_flags(&error)),
    }
    match error.downcast_ref() {
        None if error.is::<tls::BadFiles>() => ExitCode::from(2),
        None if matches!(
            error.downcast_ref(),
            Some(wakeful::StartError::NeedsDirect { .. } | wakeful::StartError::Unavailable { .. })
        ) =>
        {
            ExitCode::from(2)
        }
        None | Some(RegisterError::Io { .. }) => ExitCode::FAILURE,
        // A refused registration is caused by bad flags, such as the same endpoint twice.
        Some(_) => ExitCode::from(2),
    }
}

fn run() -> Result<(), Box<dyn Error>> {
    let mut command = help::arrange(Task::command().name(NAME));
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
        Task::Request(flags) => pass_on_signal(call::request::run(&flags)),
        Task::Send(flags) => pass_on_signal(call::send::run(&flags)),
        Task::Publish(flags) => pass_on_signal(call::publish::run(flags)),
        Task::Ping(flags) => pass_on_signal(call::ping::run(&flags)),
        Task::Bench(flags) => pass_on_signal(call::bench::run(&flags)),
        Task::Watch(arguments) => watch::run(&arguments),
        Task::Keys { output } => credentials::generate(output.as_deref()),
        Task::Completions { shell } => {
            // The generator panics if it cannot write.
            let mut script = Vec::new();
            clap_complete::generate(shell, &mut command, NAME, &mut script);
            Ok(output::print(&script)?)
        }
    }
}

/// Joins the lines of a clap error into one line.
fn one_line(error: &clap::Error) -> String {
    let text = error.to_string();
    let what = text.split("\n\nUsage:").next().unwrap_or_default();
    let what = what.split("\n\nFor more information").next().unwrap_or_default();
    what.replace("\n\n  tip:", "; tip:").split_whitespace().collect::<Vec<_>>().join(" ")
}

/// Ends the process by the signal that has made a command fail. Only then does Ctrl-C end a shell's loop.
fn pass_on_signal(outcome: Result<(), Box<dyn Error>>) -> Result<(), Box<dyn Error>> {
    if let (Err(error), Some(signal)) = (&outcome, signals::caught()) {
        output::say!("error: {error}");
        signals::die_from(signal)?;
    }
    outcome
}

//! The layout of `--help`: headings for the flags that subcommands share, and an example for each subcommand.

use clap::{Arg, Command};

/// Longer lines are hard to read, however wide the terminal is.
const WIDTH_MAX: usize = 100;

const WITHOUT_LIBZMQ: &str = "This build has no libzmq, and so no --keys. Use TLS or --secret-file instead.";

/// Each line begins with its subcommand.
const EXAMPLES: &[&str] = &[
    "server --channel orders \\\n    --bind tcp://127.0.0.1:5555 --echo",
    "client --channel orders \\\n    --connect tcp://127.0.0.1:5555 --request hi",
    "mesh --mesh lobby --rid a --serve chat --echo \\\n    --bind tcp://127.0.0.1:5557 --bind-completion tcp://127.0.0.1:5558",
    "publisher --channel ticks \\\n    --bind tcp://127.0.0.1:5556 --publish EUR=1.1",
    "subscriber --channel ticks \\\n    --connect tcp://127.0.0.1:5556 --subscribe EUR",
    "sessions --bind ws://127.0.0.1:8080 --echo",
    "bridge --channel orders --from req \\\n    --plain-bind tcp://127.0.0.1:5554 --connect tcp://127.0.0.1:5555",
    "request --channel orders \\\n    --connect tcp://127.0.0.1:5555 hello",
    "send --channel orders \\\n    --connect tcp://127.0.0.1:5555 hello",
    "publish --channel ticks \\\n    --bind tcp://127.0.0.1:5556 --topic EUR 1.1",
    "ping --channel orders \\\n    --connect tcp://127.0.0.1:5555 --timeout 2s",
    "bench --channel orders \\\n    --connect tcp://127.0.0.1:5555 --size 128,4K",
    "watch gateway.log",
    "keys --output gateway.keys",
    "completions bash",
];

pub fn arrange(mut command: Command) -> Command {
    let program = command.get_name().to_owned();
    if cfg!(wakeful_no_libzmq) {
        let notes = command.get_after_help().cloned().unwrap_or_default();
        command = command.after_help(format!("{notes}\n\n{WITHOUT_LIBZMQ}"));
    }
    command.max_term_width(WIDTH_MAX).mut_subcommands(|subcommand| {
        let example = example_of(&subcommand).unwrap_or_default();
        subcommand.after_help(format!("Example:\n  {program} {example}")).mut_args(arrange_flag)
    })
}

fn example_of(subcommand: &Command) -> Option<&'static str> {
    EXAMPLES.iter().copied().find(|example| example.split(' ').next() == Some(subcommand.get_name()))
}

fn arrange_flag(mut flag: Arg) -> Arg {
    if cfg!(wakeful_no_libzmq) && flag.get_long() == Some("keys") {
        flag = flag.help(WITHOUT_LIBZMQ).long_help(None);
    }
    match flag.get_long().and_then(heading_of) {
        Some(heading) => flag.help_heading(heading),
        None => flag,
    }
}

/// The flags without a heading come first. They say what the subcommand does.
fn heading_of(flag: &str) -> Option<&'static str> {
    Some(match flag {
        "drain" | "flood" | "slow" | "no-shed-load" => "Stopping and load tests",
        "report" | "metrics-file" | "verbose" | "quiet" | "json" | "raw" => "Output",
        "transport" | "source-address" | "dscp" | "uncapped-retransmission" | "shared-memory" => "Transport",
        "keys" | "allow" | "secret-file" | "watch-files" => "Security",
        _ if flag.starts_with("tls-") => "Security",
        _ if flag.starts_with("registry") || flag.starts_with("advertise") => "Discovery",
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;
    use crate::{Task, one_line};

    fn parse(line: &str) -> Result<clap::ArgMatches, clap::Error> {
        let words = line.split_whitespace().filter(|word| *word != "\\");
        arrange(Task::command().name("wakeful"))
            .term_width(80)
            .no_binary_name(true)
            .try_get_matches_from(words)
    }

    #[test]
    fn each_subcommand_shows_a_valid_example_and_fits_a_terminal() {
        for subcommand in Task::command().get_subcommands() {
            let example = example_of(subcommand).unwrap();
            parse(example).unwrap_or_else(|error| panic!("{example}: {error}"));
            let help = parse(&format!("{} --help", subcommand.get_name())).unwrap_err().to_string();
            assert!(help.contains(example), "{help}");
            // clap does not wrap the line of usage.
            assert!(help.lines().all(|line| line.len() <= 80 || line.starts_with("Usage:")), "{help}");
        }
    }

    #[test]
    fn a_misspelt_word_gets_a_suggestion() {
        for (line, suggestion) in [("subscribe", "'subscriber'"), ("server --chanel orders", "'--channel'")] {
            let error = one_line(&parse(line).unwrap_err());
            assert!(error.contains("; tip: ") && error.contains(suggestion), "{error}");
        }
    }
}

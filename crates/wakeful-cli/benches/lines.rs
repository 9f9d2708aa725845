//! The processor time that a node takes for a record of 64 B, with and without its line. It needs Linux.

use std::fs;
use std::io::{self, BufRead, BufReader, Write};
use std::process::{Child, Command, Stdio};
use std::thread;

use rustix::process::{Pid, Signal, kill_process};

fn start(flags: &str) -> Child {
    let mut command = Command::new(env!("CARGO_BIN_EXE_wakeful"));
    command
        .args(flags.split(' '))
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .unwrap()
}

/// Reads and discards the output of a node. Returns the endpoint in its first line, if it `listens`.
fn read_output(node: &mut Child, listens: bool) -> String {
    let (mut output, mut line) =
        (BufReader::with_capacity(1 << 16, node.stdout.take().unwrap()), String::new());
    if listens {
        output.read_line(&mut line).unwrap();
        line = serde_json::from_str::<serde_json::Value>(&line).unwrap()["endpoint"].as_str().unwrap().into();
    }
    thread::spawn(move || io::copy(&mut output, &mut io::sink()));
    line
}

/// Returns the processor time of a node's main thread in microseconds, once the node has ended.
fn time_at_exit(mut node: Child) -> f64 {
    use rustix::process::{WaitId, WaitIdOptions, waitid};
    waitid(WaitId::Pid(Pid::from_child(&node)), WaitIdOptions::EXITED | WaitIdOptions::NOWAIT).unwrap();
    let statistics = fs::read_to_string(format!("/proc/{}/schedstat", node.id())).unwrap();
    assert!(node.wait().unwrap().success());
    statistics.split(' ').next().unwrap().parse::<f64>().unwrap() / 1e3
}

fn messages(flag: &str, records: u32) -> f64 {
    let mut server = start(&format!("server --channel c --bind tcp://127.0.0.1:0{flag}"));
    let mut sender = start(&format!("send --channel c --connect {} --lines", read_output(&mut server, true)));
    let input = format!("{:064}\n", 0).repeat(records as usize);
    sender.stdin.take().unwrap().write_all(input.as_bytes()).unwrap();
    assert!(sender.wait().unwrap().success());
    kill_process(Pid::from_child(&server), Signal::TERM).unwrap();
    time_at_exit(server) / f64::from(records)
}

fn published(flag: &str, records: u32) -> f64 {
    let mut publisher =
        start(&format!("publisher --channel c --bind tcp://127.0.0.1:0 --flood --publish t={:064}", 0));
    let at = read_output(&mut publisher, true);
    let mut subscriber = start(&format!("subscriber --channel c --connect {at} --count {records}{flag}"));
    read_output(&mut subscriber, false);
    let time = time_at_exit(subscriber);
    publisher.kill().and_then(|()| publisher.wait()).unwrap();
    time / f64::from(records)
}

fn main() {
    let is_full = std::env::args().any(|it| it == "--bench") && !std::env::args().any(|it| it == "--quick");
    let (rounds, records) = if is_full { (9, 1_000_000) } else { (1, 100) };
    let median = |measure: fn(&str, u32) -> f64, flag| {
        let mut times: Vec<_> = (0..rounds).map(|_| measure(flag, records)).collect();
        times.sort_by(f64::total_cmp);
        format!("{:.2}", times[rounds / 2])
    };
    println!("<!-- table lines -->");
    println!(
        "| µs for a record of 64 B, median of {rounds} runs | with its line | `--raw` | `--quiet` |\n|---|---:|---:|---:|"
    );
    println!("| `server` | {} | | {} |", median(messages, ""), median(messages, " --quiet"));
    println!(
        "| `subscriber` | {} |",
        ["", " --raw", " --quiet"].map(|flag| median(published, flag)).join(" | ")
    );
    println!("<!-- end -->");
}

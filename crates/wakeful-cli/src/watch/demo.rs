//! Starts nodes for the demonstration, some of them in trouble. Each node is a separate process, as in
//! production.

use std::error::Error;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Child, ChildStdout, Command, Stdio};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};

use crate::lines::{self, Heard};
use crate::watch::feed::Feed;

/// The processes of the demonstration, and the signals that they will get.
pub struct Demo {
    children: Vec<Child>,
    began: Instant,
    /// The signals: the time, the process, and the signal. The next one is at the end.
    plan: Vec<(Duration, usize, Signal)>,
}

impl Demo {
    /// Starts two servers and their clients. Adds the servers to `names`. The dashboard shows only these.
    pub fn start(node: &Path, feed: &Feed, names: &mut Vec<String>) -> Result<Self, Box<dyn Error>> {
        let mut demo = Self { children: Vec::new(), began: Instant::now(), plan: Vec::new() };
        let mut clients = Vec::new();
        for name in ["gateway", "sleeper"] {
            let flags =
                format!("server --channel orders --bind tcp://127.0.0.1:0 --rid {name} --echo --report 250");
            let (server, output) = demo.run(node, &flags)?;
            let mut output = BufReader::new(output);
            let mut line = String::new();
            output.read_line(&mut line)?;
            let (_, Heard::Listening { endpoint }) = lines::read(serde_json::from_str(&line)?) else {
                return Err("the node does not listen".into());
            };
            feed.read(names.len(), || Ok(output), false);
            names.push(name.to_owned());
            clients.push((server, endpoint));
        }
        let mut client = |server: usize, rid: &str, more: &str| {
            let flags = format!("client --channel orders --connect {} --rid {rid} {more}", clients[server].1);
            // A thread reads and drops the output of each client. Otherwise the client would block on a full
            // pipe.
            let (child, output) = demo.run(node, &flags)?;
            std::thread::spawn(move || BufReader::new(output).lines().map_while(Result::ok).for_each(drop));
            Ok::<_, Box<dyn Error>>(child)
        };
        for trader in 1..=6 {
            client(0, &format!("trader-{trader}"), &format!("--request price --every {}", 15 * trader))?;
        }
        client(1, "robot-1", "--request where --every 50")?;
        client(1, "robot-2", "--request where --every 90")?;
        let hung = client(0, "hung", "--request price --every 200")?;
        let frozen = client(0, "frozen", "--request price --every 200")?;
        client(0, "flooder", "--request price --every 1 --flood")?;
        let at = Duration::from_secs;
        let sleeper = clients[1].0;
        demo.plan = vec![
            (at(2), hung, Signal::STOP),
            (at(10), sleeper, Signal::STOP),
            (at(14), frozen, Signal::STOP),
            (at(15), sleeper, Signal::CONT),
        ];
        demo.plan.reverse();
        Ok(demo)
    }

    /// Sends the signals that are due.
    pub fn play(&mut self) -> Result<(), Box<dyn Error>> {
        while let Some(&(at, child, signal)) = self.plan.last() {
            if self.began.elapsed() < at {
                break;
            }
            kill_process(Pid::from_child(&self.children[child]), signal)?;
            self.plan.pop();
        }
        Ok(())
    }

    /// Starts a node with flags that are separated by spaces.
    fn run(&mut self, node: &Path, flags: &str) -> Result<(usize, ChildStdout), Box<dyn Error>> {
        let mut child = Command::new(node)
            .args(flags.split_whitespace())
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()?;
        let output = child.stdout.take().ok_or("the node's output is no pipe")?;
        self.children.push(child);
        Ok((self.children.len() - 1, output))
    }
}

impl Drop for Demo {
    fn drop(&mut self) {
        for child in &mut self.children {
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

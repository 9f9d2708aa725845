//! A long run: clients come and go, flood, freeze and die, and one server stands all the while. Its memory,
//! file descriptors and threads must stay flat.

use std::fs;
use std::thread;
use std::time::{Duration, Instant};

use rustix::process::Signal;
use wakeful_benchkit::options::option;
use wakeful_benchkit::process::Child;
use wakeful_benchkit::system::resident_kib;

/// The time that each generation of clients lives.
const CYCLE: Duration = Duration::from_secs(20);
/// Cycles after which the memory of the server should have reached its size.
const WARM_UP: usize = 6;

/// What the server's process uses: KiB of memory, file descriptors, threads.
fn usage(server: &Child) -> [u64; 3] {
    let process = server.id().to_string();
    let count =
        |what: &str| fs::read_dir(format!("/proc/{process}/{what}")).map_or(0, |list| list.count() as u64);
    [resident_kib(&process), count("fd"), count("task")]
}

/// Runs for this time and prints what the server used in each tenth of it.
pub fn run(span: Duration) {
    let detector = format!("wakeful-{}", option("--transport").unwrap_or("direct".to_owned()));
    let mut server = Child::start(&["observer", &detector, "0"]);
    let endpoint = server.line("listening");
    let steady = Child::start(&["peers", &detector, &endpoint, "steady-1,steady-2", "600", "64"]);
    let cycles = (span.as_secs() / CYCLE.as_secs()).max(1) as usize;
    let mut used = Vec::new();
    for cycle in 0..cycles {
        let began = Instant::now();
        let start = |kind: &str, rate: &str| {
            let names: Vec<String> = (0..20).map(|number| format!("{kind}-{number}")).collect();
            Child::start(&["peers", &detector, &endpoint, &names.join(","), rate, "256"])
        };
        let (calm, frozen) = (start("calm", "3000"), start("frozen", "3000"));
        let flooder = Child::start(&["peers", &detector, &endpoint, "flooder", "0", "64"]);
        thread::sleep(CYCLE / 8);
        frozen.signal(Signal::STOP);
        thread::sleep((CYCLE * 7 / 8).saturating_sub(began.elapsed()));
        // All clients of this cycle are killed. In every second cycle, the frozen clients wake up first.
        if cycle % 2 == 0 {
            frozen.signal(Signal::CONT);
        }
        drop((calm, frozen, flooder));
        thread::sleep(CYCLE.saturating_sub(began.elapsed()));
        used.push(usage(&server));
    }
    drop(steady);
    let verdicts = server.named("dead");
    let wrong = verdicts.iter().filter(|(name, _)| !name.starts_with("frozen")).count();
    println!(
        "{cycles} cycles of {CYCLE:?}; {} verdicts on frozen clients, {wrong} on others",
        verdicts.len() - wrong
    );
    println!("| after cycle | memory, KiB | file descriptors | threads |");
    println!("|---:|---:|---:|---:|");
    for (cycle, [memory, descriptors, threads]) in used.iter().enumerate() {
        if cycle % (cycles / 10).max(1) == 0 || cycle + 1 == cycles {
            println!("| {} | {memory} | {descriptors} | {threads} |", cycle + 1);
        }
    }
    assert_eq!(wrong, 0, "a healthy client was declared dead");
    if let (Some(early), Some(last)) = (used.get(WARM_UP), used.last()) {
        assert!(last[0] <= early[0] * 11 / 10, "the memory grows");
        assert!(last[1] <= early[1] + 2 && last[2] <= early[2], "descriptors or threads are left");
    }
}

//! The table of a real network in docs/measurements.md.

use std::thread;

use wakeful::EngineBuilder;
use wakeful::Transport::{Direct, Libzmq};

use crate::measures::{Stack, long_path, on};
use crate::stage::{ms, s};

fn stacks(with: fn(EngineBuilder) -> EngineBuilder) -> [Stack; 5] {
    let [direct, libzmq] = [Direct, Libzmq].map(|transport| Stack::Channel(with(on(transport))));
    [direct, libzmq, Stack::Session(on(Direct), 5), Stack::Tcp, Stack::Zmq]
}

fn side_by_side<T: Sync, R: Send>(cases: &[T], measure: impl Fn(&T) -> R + Sync) -> Vec<R> {
    thread::scope(|scope| {
        let threads: Vec<_> = cases.iter().map(|case| scope.spawn(|| measure(case))).collect();
        threads.into_iter().map(|thread| thread.join().unwrap()).collect()
    })
}

/// Returns the longest outage below the first that loses a connection, in steps of half a second.
fn longest_outage(stack: &Stack) -> String {
    let times: Vec<_> = (3..22).map(|halves| ms(500) * halves).collect();
    let losses = side_by_side(&times, |time| stack.outage(ms(50), *time).0);
    let survived = times.iter().zip(losses).take_while(|(_, losses)| *losses == 0).last();
    survived.map_or("under 1.5".into(), |(time, _)| format!("{:.1}", time.as_secs_f64()))
}

fn row(label: &str, cells: impl IntoIterator<Item = String>) {
    println!("| {label} | {} |", Vec::from_iter(cells).join(" | "));
}

/// Prints the table. One that `is_quick` has only its shortest measurement.
pub fn print(is_quick: bool) {
    println!("<!-- table network -->");
    println!("| | wakeful, direct | wakeful, libzmq | wakeful, session | plain TCP | raw zmq |");
    println!("|---|---:|---:|---:|---:|---:|");
    let (usual, wide) = (stacks(|it| it), stacks(|it| it.window_bytes_max(16 << 20)));
    let outage = |seconds| {
        let seen = side_by_side(&usual, |stack| stack.outage(ms(50), s(seconds)));
        let label = format!("traffic resumes after an outage of {seconds} s, s");
        row(&label, seen.iter().map(|(_, time)| format!("{:.1}", time.as_secs_f64())));
        seen
    };
    outage(5);
    if !is_quick {
        let longest =
            |(stack, (losses, _))| if losses == 0 { "over 60".into() } else { longest_outage(stack) };
        row("longest outage that ends no connection, s", usual.iter().zip(outage(60)).map(longest));
        for (stacks, millis, window) in
            [(&usual, 50, ""), (&usual, 400, ""), (&wide, 400, ", window of 16 MiB")]
        {
            let rates = side_by_side(stacks, |stack| format!("{:.2}", stack.rate(long_path(ms(millis)))));
            row(&format!("upload at {millis} ms{window}, MB/s"), rates);
        }
    }
    println!("<!-- end -->");
}

//! What do many peers cost when they are idle, and when they are blocked?
//!
//! Each row is measured in a fresh process, so that its memory is its own. The full run needs 11,000 file
//! descriptors.
#![expect(
    clippy::disallowed_methods,
    clippy::cast_precision_loss,
    reason = "a bench measures time and divides it"
)]

mod blocked;
mod crowd;
mod idle;
mod pings;
mod wire;

use wakeful_benchkit::engine::TRANSPORTS;
use wakeful_benchkit::options::{full_or, rounds};
use wakeful_benchkit::process::{Child, end_with_parent, play_role, say_numbers};
use wakeful_benchkit::system::allow_many_descriptors;
use wakeful_benchkit::table::{alternate, figure, median, ratios, row, table, whole};

fn main() {
    allow_many_descriptors();
    play_role(|role| {
        end_with_parent();
        let count = role[1].parse().unwrap();
        match role[..] {
            ["idle", _, kind] => say_numbers("row", &idle::rest(count, kind)),
            ["blocked", _, budget, transport] => {
                say_numbers("row", &blocked::receive(count, budget.parse().unwrap(), transport));
            }
            ["pings", _, "engine"] => say_numbers("row", &[pings::with_engine(count)]),
            ["pings", _, "bare"] => say_numbers("row", &[pings::bare(count)]),
            ["senders", _, endpoint] => blocked::send(count, endpoint),
            ["clients", _, endpoint] => crowd::dial(count, endpoint),
            ["sessions", _, endpoint] => idle::dial_sessions(count, endpoint),
            ["servers", ..] => crowd::serve(count),
            _ => unreachable!(),
        }
    });
    let head = [
        "idle peers",
        "idle turn, ns",
        "processor, % of a core",
        "memory for each peer, KiB",
        "`snapshot_into`, µs",
        "`metrics_into`, µs",
    ];
    table("idle", &head, || {
        let full = [
            (1_000, "clients, direct"),
            (10_000, "clients, direct"),
            (1_000, "servers, direct"),
            (1_000, "clients, libzmq"),
            (10_000, "clients, libzmq"),
            (1_000, "servers, libzmq"),
            (10_000, "sessions over TCP"),
            (10_000, "sessions over WebSocket"),
        ];
        let tiny = ["clients, libzmq", "servers, libzmq", "clients, direct", "sessions over WebSocket"];
        for &(count, kind) in full_or(&full[..], &tiny.map(|kind| (5, kind))) {
            row(&format!("{} {kind}", whole(count)), measure::<5>(&["idle", &count.to_string(), kind]));
        }
    });
    table("pings", &["processor, % of a core", "wakeful", "bare loop", "wakeful ÷ bare loop"], || {
        let count = full_or(10_000, 5);
        let [ours, bare] = alternate(rounds(5), |column| {
            Child::start(&["pings", &count.to_string(), ["engine", "bare"][column]]).numbers::<1>("row")[0]
        });
        let cells = [figure(median(&ours)), figure(median(&bare)), ratios(&ours, &bare)];
        row(&format!("{} sessions over TCP", whole(count)), cells);
    });
    let head = [
        "blocked senders",
        "stated ceiling, MiB",
        "windows granted, MiB",
        "unhandled, MiB",
        "process grew by, MiB",
    ];
    table("blocked", &head, || {
        for (transport, _) in TRANSPORTS {
            for &(count, budget) in full_or(&[(1_000, 256), (1_000, 16)][..], &[(3, 1)]) {
                row(
                    &format!("{}, budget of {budget} MiB, {transport}", whole(count)),
                    measure::<4>(&["blocked", &count.to_string(), &budget.to_string(), transport]),
                );
            }
        }
    });
}

fn measure<const N: usize>(role: &[&str]) -> [String; N] {
    Child::start(role).numbers("row").map(figure)
}

//! What do many peers cost: when they are idle, when they are blocked, and when they come and go?
//!
//! Each row is measured in a fresh process, so that its memory is its own. The full run needs 11,000 file
//! descriptors.
#![expect(
    clippy::disallowed_methods,
    clippy::cast_precision_loss,
    reason = "a bench measures time and divides it"
)]

mod blocked;
mod burst;
mod crowd;
mod idle;
mod leaving;
mod pick;
mod sessions;
mod wire;

use wakeful_benchkit::options::full_or;
use wakeful_benchkit::process::{Child, end_with_parent, play_role, say_numbers};
use wakeful_benchkit::system::allow_many_descriptors;
use wakeful_benchkit::table::{figure, row, table, whole};

fn main() {
    allow_many_descriptors();
    play_role(|role| {
        end_with_parent();
        let count = role[1].parse().unwrap();
        match (role[0], role[2]) {
            ("idle", kind) => say_numbers("row", &idle::rest(count, kind)),
            ("churn", _) => say_numbers("row", &idle::churn(count)),
            ("blocked", budget) => say_numbers("row", &blocked::receive(count, budget.parse().unwrap())),
            ("burst", _) => say_numbers("row", &burst::serve(count)),
            ("echoers", endpoint) => burst::echo(count, endpoint),
            ("senders", endpoint) => blocked::send(count, endpoint),
            ("drain", _) => say_numbers("row", &leaving::drain(count)),
            ("filters", _) => say_numbers("row", &leaving::filters(count)),
            ("clients", endpoint) => crowd::dial(count, endpoint, false),
            ("leavers", endpoint) => crowd::dial(count, endpoint, true),
            ("sessions", endpoint) => sessions::dial(count, endpoint),
            ("servers", _) => crowd::serve(count),
            _ => unreachable!(),
        }
    });
    let head = ["idle peers", "idle turn, ns", "% of a core", "KiB a peer", "snapshot, µs", "metrics, µs"];
    table("idle", &head, || {
        let full = [
            (1, "client"),
            (1_000, "clients"),
            (10_000, "clients"),
            (1_000, "servers"),
            (1, "client, direct"),
            (1_000, "clients, direct"),
            (10_000, "clients, direct"),
            (1_000, "servers, direct"),
            (10_000, "sessions"),
            (10_000, "sessions, WebSocket"),
        ];
        for &(count, kind) in full_or(
            &full[..],
            &[(5, "clients"), (5, "servers"), (5, "clients, direct"), (5, "sessions, WebSocket")],
        ) {
            row(&format!("{} {kind}", whole(count)), measure::<5>("idle", count, kind));
        }
    });
    sessions::print_push();
    sessions::print_rush();
    pick::print();
    let head = ["blocked senders; MiB", "stated ceiling", "windows", "unhandled", "growth of the process"];
    table("blocked", &head, || {
        for &(count, budget) in full_or(&[(100, 256), (1_000, 256), (100, 16), (1_000, 16)][..], &[(3, 1)]) {
            row(
                &format!("{}, budget {budget}", whole(count)),
                measure::<4>("blocked", count, &budget.to_string()),
            );
        }
    });
    table("burst", &["clients that echo 2 MiB; MiB", "server before", "at the peak", "3 s later"], || {
        let count = full_or(150, 2);
        row(&whole(count), measure::<3>("burst", count, ""));
    });
    table("drain", &["clients of a drain", "in turns, ms", "turns"], || {
        for &count in full_or(&[500, 5_000][..], &[3]) {
            row(&whole(count), measure::<2>("drain", count, ""));
        }
    });
    table("filters", &["filters", "added, ms", "removed, ms"], || {
        for &count in full_or(&[2_000, 20_000][..], &[3]) {
            row(&whole(count), measure::<2>("filters", count, ""));
        }
    });
    table(
        "churn",
        &["clients at once", "ready a second", "ended a second", "MiB after cycle 10", "after cycle 20"],
        || {
            let count = full_or(1_000, 3);
            row(&whole(count), measure::<4>("churn", count, ""));
        },
    );
}

fn measure<const N: usize>(role: &str, count: usize, argument: &str) -> [String; N] {
    Child::start(&[role, &count.to_string(), argument]).numbers("row").map(figure)
}

//! The scenes with sessions.

use std::time::Duration;

use rustix::process::Signal;
use wakeful::{Packet, SessionListener};
use wakeful_benchkit::engine::channel;
use wakeful_benchkit::options::full_or;
use wakeful_benchkit::process::Child;
use wakeful_benchkit::table::whole;
use wakeful_testkit::tls::USUAL;

use crate::host::{Kind, Stepper};

fn start(host: &mut Stepper, count: usize, set: fn(SessionListener) -> SessionListener) -> Child {
    let listener = if host.kind == Kind::Tls {
        SessionListener::new(channel(), "tls://127.0.0.1:0".parse().unwrap()).tls(USUAL.1.shown())
    } else {
        SessionListener::new(channel(), "tcp://127.0.0.1:0".parse().unwrap())
    };
    let endpoint = host.engine.listen_sessions(set(listener)).unwrap();
    let child = host.start("sessions", count, &endpoint.to_string());
    host.until(|it| it.seen.sessions.len() - it.seen.lost == count);
    assert_eq!(host.seen.lost, 0);
    child
}

pub fn crowd(host: &mut Stepper) {
    let count = full_or(5_000, 3);
    let mut child = start(host, count, |listener| listener);
    let seconds = full_or(3, 0);
    host.row(format!("{} sessions only answer pings", whole(count)), |host| {
        host.pass(Duration::from_secs(seconds));
    });
    let sessions = host.seen.sessions.clone();
    host.row("one `push_many` goes to all of them", |host| {
        host.until_seen(&mut child, count, |it| {
            let packet = Packet::new("state", &[7; 100]);
            assert_eq!(it.call(|engine| engine.push_many(sessions.iter().copied(), packet)), Ok(count));
        });
    });
    assert_eq!(host.seen.lost, 0);
    drop(child);
    host.row("all of them are killed at once", |host| {
        host.until(|it| it.seen.lost == count);
    });
}

pub fn catch_up(host: &mut Stepper) {
    const HOUR: Duration = Duration::from_secs(3_600);
    let (count, packets) = (full_or(2_000, 2), full_or(40, 2));
    let mut child = start(host, count, |listener| {
        listener
            .heartbeat(HOUR, 2 * HOUR)
            .write_time_max(HOUR)
            .unsent_bytes_max(16 << 10)
            .queue_budget_bytes(1 << 30)
    });
    let (sessions, signals) = (host.seen.sessions.clone(), child.signaller());
    child.say(&(count * packets).to_string());
    child.line("counting");
    signals(Signal::STOP);
    for _ in 0..packets {
        assert_eq!(
            host.engine.push_many(sessions.iter().copied(), Packet::new("state", &[7; 5_000])),
            Ok(count)
        );
        host.engine.flush();
    }
    host.row(format!("{} blocked sessions begin to read again", whole(count)), |host| {
        signals(Signal::CONT);
        host.until_said(&mut child, "seen");
    });
}

//! The scenes with clients, servers and subscribers.

use std::thread::sleep;
use std::time::{Duration, Instant};

use rustix::process::Signal;
use wakeful::{Client, Endpoint, Publisher, Target, Weight};
use wakeful_benchkit::engine::{PATIENCE, any_port, channel, listen, offer, rid};
use wakeful_benchkit::options::full_or;
use wakeful_benchkit::process::Child;
use wakeful_benchkit::table::whole;

use crate::host::Stepper;
use crate::peers::large_bytes;

/// Starts so many clients of the host. They have dialled when this returns.
fn start_clients(host: &mut Stepper, role: &str, count: usize) -> Child {
    let endpoint = listen(&mut host.engine);
    let mut child = host.start(role, count, &endpoint);
    child.line("started");
    child
}

pub fn clients(host: &mut Stepper) {
    let (count, channel) = (full_or(5_000, 3), channel());
    let _child = start_clients(host, "clients", count);
    host.row(format!("{} clients connect at once", whole(count)), |host| {
        host.until(|it| it.seen.ready == count);
    });
    host.row("`set_weight` tells all of them", |host| {
        assert!(host.call(|engine| engine.set_weight(&channel, Weight::new(7).unwrap())));
    });
    sleep(full_or(Duration::from_secs(6), Duration::ZERO));
    host.row("the host resumes after a stall of 6 s", |host| {
        host.pass(full_or(Duration::from_secs(1), Duration::ZERO));
    });
    let mut metrics = host.engine.metrics();
    host.row("`metrics_into` covers all of them", |host| {
        host.call(|engine| engine.metrics_into(&mut metrics));
    });

    assert_eq!(host.seen.lost, 0);
    host.row("the host drains all of them", |host| {
        host.call(|engine| engine.drain(Instant::now() + PATIENCE)).unwrap();
        host.until(|it| it.seen.is_stopped);
    });
}

pub fn killed(host: &mut Stepper) {
    let count = full_or(5_000, 3);
    let child = start_clients(host, "clients", count);
    host.until(|it| it.seen.ready == count);
    drop(child);
    host.row(format!("{} clients are killed at once", whole(count)), |host| {
        host.until(|it| it.seen.lost == count);
    });
}

/// Starts so many servers, and registers a client without any.
fn start_servers(host: &mut Stepper, count: usize) -> (Child, Vec<Endpoint>) {
    let mut child = host.start("servers", count, "");
    let endpoints = child.line("started").split(' ').map(|word| word.parse().unwrap()).collect();
    host.engine.connect(Client::new(channel(), rid("host")).servers_later()).unwrap();
    (child, endpoints)
}

pub fn requests(host: &mut Stepper) {
    let (count, channel) = (full_or(60_000, 100), channel());
    let (mut child, endpoints) = start_servers(host, 4);
    host.engine.set_server_endpoints(&channel, &endpoints).unwrap();
    host.until(|it| it.seen.ready == 4);
    host.until_seen(&mut child, count, |host| {
        let mut left = count;
        host.until(|it| {
            left -= offer(left.min(400), || it.engine.request(&channel, &[b"?"], PATIENCE));
            left == 0
        });
    });
    drop(child);
    host.row(format!("four servers die with {} requests open", whole(count)), |host| {
        host.until(|it| it.seen.completed == count);
    });
}

pub fn list(host: &mut Stepper) {
    let (count, channel) = (full_or(2_000, 3), channel());
    let (_child, endpoints) = start_servers(host, count);
    host.row(format!("a list of {} servers is set, and cut to one", whole(count)), |host| {
        host.call(|engine| engine.set_server_endpoints(&channel, &endpoints)).unwrap();
        host.until(|it| it.seen.ready == count);
        host.call(|engine| engine.set_server_endpoints(&channel, &endpoints[..1])).unwrap();
        host.until(|it| it.seen.lost == count - 1);
    });
}

pub fn refused(host: &mut Stepper) {
    let (count, channel) = (full_or(300, 3), channel());
    let (child, endpoints) = start_servers(host, count);
    host.engine.set_server_endpoints(&channel, &endpoints).unwrap();
    host.until(|it| it.seen.ready == count);
    child.signal(Signal::STOP);
    for key in (0..20 * count).map(usize::to_be_bytes) {
        while host.engine.send(Target::Keyed(&channel, &key), &[&[7; 4_200]]).is_ok() {}
        host.engine.flush();
    }
    host.until(|it| !it.step());
    host.row(format!("keyed calls wait for {count} full servers"), |host| {
        host.pass(full_or(Duration::from_secs(1), Duration::from_millis(5)));
    });
}

pub fn large(host: &mut Stepper) {
    let child = start_clients(host, "large", 1);
    host.row(format!("messages of {} MiB arrive", large_bytes() >> 20), |host| {
        host.until(|it| it.seen.messages >= 4);
        child.signal(Signal::STOP);
    });
}

pub fn flood(host: &mut Stepper, bytes: usize) {
    let count = full_or(50, 2);
    let child = start_clients(host, &format!("flooders:{bytes}"), count);
    host.until(|it| it.seen.ready == count && it.seen.messages > 0);
    let size = if bytes < 1 << 10 { format!("{bytes} B") } else { format!("{} KiB", bytes >> 10) };
    host.row(format!("{count} clients flood with messages of {size}"), |host| {
        host.pass(full_or(Duration::from_secs(3), Duration::from_millis(20)));
        child.signal(Signal::STOP);
        host.until(|it| !it.step());
    });
}

fn start_subscribers(host: &mut Stepper, count: usize) -> Child {
    let publisher = Publisher::new(channel(), any_port()).report_subscribers();
    let endpoint =
        host.engine.bind_publisher(publisher.queue_bytes_max(16 << 20).message_bytes_max(16 << 10)).unwrap();
    let mut child = host.start("subscribers", count, &endpoint.to_string());
    host.until_said(&mut child, "started");
    host.until(|it| it.seen.subscribers == count);
    // A filter follows the handshake.
    host.pass(full_or(Duration::from_secs(1), Duration::from_millis(200)));
    child
}

pub fn publish(host: &mut Stepper) {
    let (count, records, channel) = (full_or(1_000, 3), full_or(20, 1), channel());
    let mut child = start_subscribers(host, count);
    host.row(format!("one message is published to {} subscribers", whole(count)), |host| {
        for _ in 0..records {
            host.until_seen(&mut child, count, |it| {
                it.call(|engine| engine.publish(&channel, b"price", &[&[7; 100]])).unwrap();
            });
        }
    });
}

pub fn catch_up(host: &mut Stepper) {
    let (count, records, channel) = (full_or(100, 2), full_or(1_000, 10), channel());
    let mut child = start_subscribers(host, count);
    host.row(format!("{count} subscribers catch up on 8 MB each"), |host| {
        let signals = child.signaller();
        host.until_seen(&mut child, count * records, |host| {
            signals(Signal::STOP);
            for _ in 0..records {
                host.call(|engine| engine.publish(&channel, b"price", &[&[7; 8_000]])).unwrap();
                host.step();
            }
            signals(Signal::CONT);
        });
    });
}

/// Each subscriber stalls at another stretch of the feed, so their queues are cut.
pub fn stall(host: &mut Stepper) {
    let (count, steps, channel) = (full_or(10, 2), full_or(700, 2), channel());
    let publisher = Publisher::new(channel.clone(), any_port()).report_subscribers();
    let endpoint = host.engine.bind_publisher(publisher).unwrap().to_string();
    let mut stalled = Vec::new();
    host.row(format!("{count} subscribers stall one after another"), |host| {
        for connected in 1..=count {
            let mut child = host.start("subscribers", 1, &endpoint);
            host.until_said(&mut child, "started");
            host.until(|it| it.seen.subscribers == connected);
            child.signaller()(Signal::STOP);
            stalled.push(child);
            for _ in 0..steps {
                for _ in 0..100 {
                    host.call(|engine| engine.publish(&channel, b"price", &[&[7; 1_000]])).unwrap();
                }
                host.step();
            }
        }
    });
    drop(stalled);
    host.row("they are killed, and their queues are freed", |host| {
        host.until(|it| it.seen.subscribers == 0);
        host.pass(full_or(Duration::from_secs(3), Duration::ZERO));
    });
}

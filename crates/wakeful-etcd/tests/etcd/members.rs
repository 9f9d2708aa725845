//! Members that are down, frozen or behind a proxy, and what a host costs etcd.

use std::io::{self, Write};
use std::net::{SocketAddr, TcpListener};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Instant;

use rustix::process::Signal;
use wakeful_etcd::Options;
use wakeful_testkit::{arrive, patiently, s};

use crate::server::Etcd;
use crate::{Host, LEASE_S, options, pass, patient, until};

/// Names all members by one name. Its first look-up is the only one that succeeds.
fn one_name(members: &[Etcd]) -> Options {
    let (addresses, look_ups): (Vec<_>, _) =
        (members.iter().map(|it| it.address).collect(), AtomicUsize::new(0));
    options("etcd://members").resolver(move |_, _| match look_ups.fetch_add(1, Ordering::Relaxed) {
        0 => Ok(addresses.clone()),
        _ => Err(io::ErrorKind::TimedOut.into()),
    })
}

#[test]
#[ignore = "needs etcd"]
fn a_registered_host_connects_a_few_times_a_second_while_etcd_is_down() {
    let mut etcd = Etcd::new();
    let mut hosts = [Host::server(&etcd, "a", 1)];
    let is_available = |host: &Host| host.notices.last().is_some_and(|last| last == "etcd is available");
    until(&mut hosts, |hosts| hosts[0].told("is registered") == 1 && is_available(&hosts[0]));
    // A slow start of etcd may have been an outage already.
    hosts[0].notices.clear();
    etcd.kill();
    // A listener that hangs up at once counts the attempts, as a load balancer without members would.
    let (begun, listener, mut attempts) = (Instant::now(), TcpListener::bind(etcd.address).unwrap(), 0);
    listener.set_nonblocking(true).unwrap();
    until(&mut hosts, |_| {
        attempts += std::iter::from_fn(|| listener.accept().ok()).count() as u64;
        attempts >= 5
    });
    assert!(attempts <= 2 * begun.elapsed().as_secs() + 1, "{attempts} in {:?}", begun.elapsed());
    drop(listener);
    etcd.start();
    until(&mut hosts, |hosts| is_available(&hosts[0]));
    assert_eq!(hosts[0].told("unavailable"), 1);
}

#[test]
fn something_that_is_no_etcd_is_reported_and_holds_no_host() {
    for answer in [&b""[..], b"HTTP/1.1 400 Bad Request\r\n\r\n", &[0; 64]] {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let options = options(&format!("etcd://{}", listener.local_addr().unwrap())).lease_time(s(2));
        let mut hosts = [Host::client_with(&options)];
        let (mut socket, _) = listener.accept().unwrap();
        socket.write_all(answer).unwrap();
        until(&mut hosts, |hosts| hosts[0].told("unavailable") == 1 && hosts[0].is_degraded());
    }
}

#[test]
#[ignore = "needs etcd"]
fn hosts_register_watch_and_leave_through_a_proxy() {
    let etcd = Etcd::new();
    let proxy = etcd.proxy();
    // The proxy serves both clients from one watch.
    let client = |rid| Host::client_named(&patient(options(&proxy.url())), rid);
    let mut hosts = vec![client("one"), client("two"), Host::server(&proxy, "a", 1)];
    until(&mut hosts, |hosts| hosts[..2].iter().all(|host| host.generations() == [1]));
    pass(&mut hosts, LEASE_S + 2);
    hosts[2] = Host::server(&proxy, "b", 2);
    until(&mut hosts, |hosts| hosts[..2].iter().all(|host| host.generations() == [2] && host.intents() == 1));
    for host in &hosts[..2] {
        assert_eq!((host.notices.as_slice(), host.ready), (&["etcd is available".to_owned()][..], 2));
    }
}

#[test]
#[ignore = "needs etcd"]
fn a_crash_of_the_thread_is_reported_as_an_outage_and_the_thread_begins_again() {
    let etcd = Etcd::new();
    let (address, look_ups) = (etcd.address, AtomicUsize::new(0));
    let options = patient(options("etcd://member")).resolver(move |_, _| {
        assert!(look_ups.fetch_add(1, Ordering::Relaxed) >= 3, "planted");
        Ok(vec![address])
    });
    let mut hosts = [Host::client_with(&options), Host::server(&etcd, "a", 1)];
    until(&mut hosts, |hosts| hosts[0].told("crashed: planted") == 1 && hosts[0].is_degraded());
    until(&mut hosts, |hosts| hosts[0].ready == 1 && !hosts[0].is_degraded());
    assert_eq!((hosts[0].told("crashed"), hosts[0].told("is available")), (1, 1));
}

#[test]
#[ignore = "needs etcd"]
fn the_next_address_of_a_name_is_tried_if_a_member_freezes() {
    let mut members = Etcd::cluster();
    // With the leader frozen, the election would renew all leases.
    members.swap(0, 2);
    let mut hosts =
        vec![Host::client_with(&one_name(&members)), Host::server_with(&one_name(&members), "a", 1)];
    until(&mut hosts, |hosts| hosts[0].ready == 1);
    members[0].signal(Signal::STOP);
    hosts.push(Host::server_with(&one_name(&members), "b", 2));
    until(&mut hosts, |hosts| hosts[0].ready == 2);
    pass(&mut hosts, LEASE_S + 2);
    assert_eq!((hosts[0].lost, hosts[0].is_degraded(), hosts[1].told("is registered")), (0, false, 1));
    assert_eq!(hosts[1].told(&format!("members:2379 at {}: no answer", members[0].address.ip())), 1);
}

#[test]
#[ignore = "needs etcd"]
fn a_host_that_starts_does_not_wait_for_frozen_members() {
    let (etcd, frozen) = (Etcd::new(), [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").unwrap()));
    let [first, second] = frozen.each_ref().map(|listener| listener.local_addr().unwrap());
    let url = format!("etcd://{first},{second},{}", etcd.address);
    let mut hosts = [Host::client_with(&patient(options(&url)))];
    until(&mut hosts, |hosts| hosts[0].told("is available") == 1);
    // A time-out would have been told.
    assert_eq!(hosts[0].notices, ["etcd is available"]);
}

#[test]
#[ignore = "needs etcd"]
fn a_name_is_followed_when_it_appears_and_when_it_moves() {
    let (etcd, look_ups) = (Etcd::new(), AtomicUsize::new(0));
    let (live, dead): (SocketAddr, _) = (etcd.address, Etcd::stopped().address);
    let options =
        options("etcd://member").resolver(move |_, _| match look_ups.fetch_add(1, Ordering::Relaxed) {
            0 => Err(io::ErrorKind::NotFound.into()),
            1 => Ok(vec![dead]),
            _ => Ok(vec![live]),
        });
    let mut hosts = [Host::server_with(&options, "a", 1)];
    until(&mut hosts, |hosts| hosts[0].told("is registered") == 1);
    assert_eq!(hosts[0].told("member:2379: the name does not resolve"), 1);
}

#[test]
#[ignore = "needs etcd"]
fn etcd_counts_no_failed_request_of_a_host_that_registers_and_renews() {
    let etcd = Etcd::new();
    let handled = |wanted: fn(&str) -> bool| {
        etcd.count(|line| line.starts_with("grpc_server_handled_total") && wanted(line))
    };
    // A request may take a fifth of the lease. After that the host cancels it.
    let mut hosts = [Host::server_with(&options(&etcd.url()).lease_time(s(25)), "a", 1)];
    until(&mut hosts, |_| {
        std::thread::sleep(s(1));
        handled(|line| line.contains("LeaseKeepAlive")) >= 3
    });
    assert_eq!(handled(|line| !line.contains(r#"grpc_code="OK""#)), 0);
}

#[test]
#[ignore = "needs etcd"]
fn another_member_removes_the_entry_if_the_present_one_has_just_frozen_or_died() {
    let mut members = Etcd::cluster();
    // First a follower freezes, and then the leader dies.
    for victim in [2, 0] {
        let names = [victim, 1, 2 - victim].map(|at| members[at].address.to_string()).join(",");
        let mut hosts = [Host::server_with(&patient(options(&format!("etcd://{names}"))), "a", 1)];
        until(&mut hosts, |hosts| hosts[0].told("is registered") == 1);
        if victim == 0 {
            members[victim].kill();
        } else {
            members[victim].signal(Signal::STOP);
        }
        drop(hosts);
        assert_eq!(members[1].ask(&["get", "--prefix", "/", "--keys-only"]), "");
        if victim != 0 {
            members[victim].signal(Signal::CONT);
            members[victim].ask(&["get", "/"]);
        }
    }
}

#[test]
#[ignore = "needs etcd"]
fn a_host_leaves_through_an_address_that_it_did_not_know_when_it_registered() {
    let etcd = Etcd::new();
    // The second name answers later than the first. The only name has moved.
    for url in ["etcd://first,second", "etcd://only"] {
        let (mut proxy, is_registered) = (etcd.proxy(), Arc::new(OnceLock::new()));
        let (doomed, live, gate) = (proxy.address, etcd.address, Arc::clone(&is_registered));
        let options = patient(options(url)).resolver(move |name, _| match name {
            "second" => Ok(vec![*gate.wait()]),
            "only" => Ok(vec![*gate.get().unwrap_or(&doomed)]),
            _ => Ok(vec![doomed]),
        });
        let mut hosts = [Host::server_with(&options, "a", 1)];
        until(&mut hosts, |hosts| hosts[0].told("is registered") == 1);
        is_registered.set(live).unwrap();
        // A name is looked up once a second at most.
        pass(&mut hosts, 1);
        proxy.kill();
        drop(hosts);
        assert_eq!(etcd.ask(&["get", "--prefix", "/", "--keys-only"]), "", "{url}");
    }
}

#[test]
#[ignore = "needs etcd"]
fn only_a_change_in_etcd_ends_the_wait() {
    let etcd = Etcd::new();
    // From here on, the test kit knows the threads that this test starts.
    arrive();
    let mut hosts = [Host::client(&etcd.url())];
    until(&mut hosts, |hosts| hosts[0].told("is available") == 1);
    let [host] = &mut hosts;
    let lasts = |host: &mut Host, time| {
        let begun = Instant::now();
        host.engine.wait(Some(time)).unwrap();
        host.turn();
        begun.elapsed() >= time
    };
    // This takes the wake-ups for what was seen above.
    arrive();
    lasts(host, s(0));
    // A periodic check falls into the wait. Its answer ends the wait only if it comes too late.
    patiently([1_000; 5], |_| lasts(host, s(LEASE_S / 4)).then_some(()).ok_or("the wait has ended".into()));
    let value = format!(r#"{{"generation": 1, "endpoint": "tcp://{}"}}"#, Etcd::stopped().address);
    etcd.ask(&["put", "/wakeful/servers/orders/a", &value]);
    // An answer that comes too late ends a wait, too.
    assert!((0..5).any(|_| {
        assert!(!lasts(host, s(60)));
        host.intents() == 1
    }));
}

#[test]
#[ignore = "needs etcd"]
fn entries_beyond_a_page_and_a_window_are_all_read() {
    let (etcd, host, padding) = (Etcd::new(), Etcd::stopped().address.ip(), "x".repeat(10_000));
    for ports in [1..101, 101..201, 201..301] {
        let put = |port| {
            let value = format!(r#"{{"generation":1,"endpoint":"tcp://{host}:{port}","note":"{padding}"}}"#);
            format!("put /wakeful/servers/orders/{port} {value:?}\n")
        };
        etcd.feed(&["txn"], &format!("\n{}\n\n", ports.map(put).collect::<String>()));
    }
    // A neighbouring folder is not read.
    etcd.ask(&["put", "/wakeful/servers/orders0/a", "{"]);
    let mut hosts = [Host::client_with(&patient(options(&etcd.url())))];
    until(&mut hosts, |hosts| hosts[0].intents() == 300);
    assert_eq!(hosts[0].notices, ["etcd is available"]);
}

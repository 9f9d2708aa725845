//! An etcd that is restored from an earlier snapshot.

use wakeful_etcd::Options;

use crate::server::Etcd;
use crate::{Host, LEASE_S, options, pass, patient, until};

/// Restarts a server after a snapshot, and restores that. Returns the client and the server.
fn restart_and_restore(etcd: &mut Etcd, ways: [&Options; 2], rid: &str) -> Vec<Host> {
    let mut hosts = vec![Host::client_with(ways[0]), Host::server_with(ways[1], "a", 1)];
    until(&mut hosts, |hosts| hosts[0].generations() == [1]);
    let saved = etcd.save();
    hosts.pop();
    hosts.push(Host::server_with(ways[1], rid, 2));
    until(&mut hosts, |hosts| hosts[0].generations() == [2] && hosts[0].intents() == 1);
    etcd.restore(&saved);
    etcd.start();
    (hosts[0].lost, hosts[0].failed) = (0, 0);
    hosts
}

#[test]
#[ignore = "needs etcd"]
fn a_client_keeps_the_live_server_while_etcd_has_the_restored_entry_of_its_predecessor() {
    let mut etcd = Etcd::new();
    // With this lease the restored entry stays, and the server does not look at its key during the test.
    let (near, long) = (options(&etcd.url()), patient(options(&etcd.url())));
    let mut hosts = restart_and_restore(&mut etcd, [&near, &long], "a");
    until(&mut hosts, |hosts| hosts[0].told("before a restore") == 1);
    pass(&mut hosts, LEASE_S + 2);
    assert_eq!((hosts[0].generations(), hosts[0].lost, hosts[0].failed), (vec![2], 0, 0));
}

#[test]
#[ignore = "needs etcd"]
fn a_server_takes_its_key_back_from_the_restored_entry_of_its_predecessor() {
    let mut etcd = Etcd::new();
    let way = options(&etcd.url());
    let mut hosts = restart_and_restore(&mut etcd, [&way, &way], "a");
    until(&mut hosts, |hosts| hosts[1].told("is registered") == 2);
    pass(&mut hosts, LEASE_S + 2);
    assert_eq!((hosts[0].lost, hosts[0].failed, hosts[1].told("another process")), (0, 0, 0));
}

#[test]
#[ignore = "needs etcd"]
fn behind_a_proxy_a_server_that_has_left_stays_away_and_a_new_one_is_found() {
    let mut etcd = Etcd::new();
    let proxy = etcd.proxy();
    let ways = [&options(&proxy.url()), &options(&etcd.url())];
    let mut hosts = restart_and_restore(&mut etcd, ways, "b");
    until(&mut hosts, |hosts| hosts[0].told("orders/a is skipped: it may be from before") == 1);
    hosts.push(Host::server(&etcd, "c", 3));
    until(&mut hosts, |hosts| hosts[0].generations().contains(&3));
    pass(&mut hosts, LEASE_S + 2);
    assert_eq!((hosts[0].intents(), hosts[0].lost, hosts[0].failed), (2, 0, 0));
}

#[test]
#[ignore = "needs etcd"]
fn entries_that_were_written_after_a_restore_count_although_their_revisions_are_old() {
    let mut etcd = Etcd::new();
    for _ in 0..5 {
        etcd.ask(&["put", "/other", "x"]);
    }
    // The client's way to etcd is closed while the entries are written.
    let mut proxy = etcd.proxy();
    let mut hosts = vec![Host::client(&proxy.url())];
    until(&mut hosts, |hosts| hosts[0].told("is available") == 1);
    proxy.kill();
    etcd.kill();
    etcd.lose_data();
    etcd.start();
    let value = format!(r#"{{"generation": 1, "endpoint": "tcp://{}"}}"#, Etcd::stopped().address);
    etcd.ask(&["put", "/wakeful/servers/orders/without-lease", &value]);
    hosts.push(Host::server(&etcd, "a", 2));
    until(&mut hosts, |hosts| hosts[1].told("is registered") == 1);
    proxy.start();
    until(&mut hosts, |hosts| hosts[0].generations() == [2] && hosts[0].intents() == 2);
    assert_eq!(hosts[0].told("before a restore"), 2);
}

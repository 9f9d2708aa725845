//! The 20 s of a handshake, when the record that completes it has arrived and the default budget is too short to read it
//! (contract §2).

use std::io::Write;
use std::net::TcpStream;

use wakeful::{Client, Config, OwnedEvent};
use wakeful_testkit::raw::{ADMIT, Admission, HELLO, Raw, head, probe};
use wakeful_testkit::zmtp::{connect, greeting, ready, record};
use wakeful_testkit::{Node, arrive, channel, pass_all, rid, s, settle, until};

/// Returns how many peers are ready, and how many attempts or connections have ended.
fn after_the_last_second(node: &mut Node) -> (usize, usize) {
    node.now += s(1);
    while node.turn().work_left {}
    settle(&mut [node]);
    let is_end = |event: &OwnedEvent| matches!(event, OwnedEvent::Failed { .. } | OwnedEvent::Lost { .. });
    (node.ready_peers(), node.events().into_iter().filter(is_end).count())
}

#[test]
#[ignore = "needs 3,000 file descriptors"]
fn an_admission_that_has_arrived_prevents_the_time_out() {
    let mut servers: Vec<Raw> = (0..300).map(|number| Raw::server(&number.to_string())).collect();
    let mut node = Node::with(Config::default());
    let client = Client::new(channel(), rid("client"));
    let client = servers.iter().fold(client, |client, raw| client.server(raw.endpoint.clone()));
    node.engine.connect(client).unwrap();
    for raw in &mut servers {
        raw.hello(&mut node);
    }
    pass_all(&mut [&mut node], s(19), s(1));
    for raw in servers.iter().rev() {
        raw.send(&head(ADMIT, &raw.admission.bytes()), &[]);
    }
    arrive();
    assert_eq!(after_the_last_second(&mut node), (servers.len(), 0));
}

#[test]
#[ignore = "needs 1,300 file descriptors"]
fn an_opening_probe_that_has_arrived_prevents_the_time_out() {
    const CROWD: usize = 600;
    let (mut node, at) = Node::server_with(Config::default(), "server");
    let mut clients: Vec<TcpStream> = (0..CROWD).map(|_| connect(&at)).collect();
    for client in &mut clients {
        client.write_all(&[greeting(), ready("DEALER", b"")].concat()).unwrap();
    }
    settle(&mut [&mut node]);
    for (number, client) in clients.iter_mut().enumerate() {
        client.write_all(&record(&[&head(HELLO, &Admission::client(&number.to_string()).bytes())])).unwrap();
    }
    until(&mut [&mut node], "all are admitted", |nodes| nodes[0].inbox.events.len() == CROWD);
    pass_all(&mut [&mut node], s(19), s(1));
    for client in clients.iter_mut().rev() {
        client.write_all(&record(&[&probe(1)])).unwrap();
    }
    arrive();
    assert_eq!(after_the_last_second(&mut node), (CROWD, 0));
}

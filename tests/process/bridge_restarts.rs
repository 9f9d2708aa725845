
#[test]
fn a_caller_that_reconnects_gets_no_error_for_its_earlier_request() {
    let (mut server, at) = kit::Node::server("server");
    let (_bridge, other) = from(zmq::REQ, at.as_str(), "--timeout 1m");
    let mut call = |text| {
        let (caller, mut found) = (plain(zmq::REQ), None);
        caller.set_identity(b"me").unwrap();
        caller.connect(&other.get_last_endpoint().unwrap().unwrap()).unwrap();
        caller.send(text, 0).unwrap();
        kit::until(&mut [&mut server], "the request", |nodes| {
            for event in nodes[0].events() {
                let OwnedEvent::Request { token, .. } = event else { continue };
                found = Some(token);
            }
            found.is_some()
        });
        (found.unwrap(), caller)
    };
    let first = call("first").0;
    let (second, caller) = call("second");
    server.engine.decline(first, DeclineReason::Unavailable).unwrap();
    server.engine.reply(second, &[b"done"]).unwrap();
    kit::until(&mut [&mut server], "the reply", |_| caller.poll(zmq::POLLIN, 0) == Ok(1));
    assert_eq!(caller.recv_bytes(0).unwrap(), b"done");
}

#[test]
fn the_backlog_of_a_sender_that_binds_outlasts_the_only_server() {
    let folder = tempfile::tempdir().unwrap();
    for place in [vacant(), format!("ipc://{}/plain", folder.path().display())] {
        restart_under_a_backlog(&place);
    }
}

fn restart_under_a_backlog(place: &str) {
    let ((mut server, at), sender) = (kit::Node::server("first"), plain(zmq::PUSH));
    sender.bind(place).unwrap();
    let mut bridge = Node::start(&format!("bridge --from push --plain-connect {place} --channel orders --connect {at}"));
    kit::until(&mut [&mut server], "the bridge", |_| sender.poll(zmq::POLLOUT, 0) == Ok(1));
    let mut sent = 0;
    while sender.poll(zmq::POLLOUT, 500) == Ok(1) {
        sender.send(&[0; 8_000][..], 0).unwrap();
        sent += 1;
    }
    drop(server);
    bridge.next("lost");
    let _second = Node::start(&format!("server --channel orders --bind {at} --quiet"));
    wait_until("all messages", || counts(&mut bridge)["forwarded"] == sent);
}

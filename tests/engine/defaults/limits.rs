//! With nothing set, a record has a limit, and a peer that starts late is found soon.

use wakeful::{Endpoint, OwnedEvent, Publisher, SendError, Server, Subscriber};
use wakeful_testkit::fanout::ticks;
use wakeful_testkit::mesh::mesh_pair;
use wakeful_testkit::{Node, any_path, channel, ms, pass_all, rid, s};

use super::client;

#[test]
fn a_record_above_256_mib_is_refused_by_its_sender() {
    let part = vec![0; 4 << 20];
    let parts = [&part[..]; 65];
    let is_too_large = |sent| matches!(sent, Err(SendError::TooLarge { bytes_max: 0x1000_0000, .. }));
    let ((mut server, mut client), (mut node, _other)) = (wakeful_testkit::pair(), mesh_pair());
    assert!(is_too_large(client.engine.send(&channel(), &parts)));
    for sender in [&mut server, &mut node] {
        let connections = sender.engine.snapshot().connections;
        assert!(is_too_large(sender.engine.send(connections.last().unwrap().peer.connection(), &parts)));
    }
    server.engine.bind_publisher(Publisher::new(ticks(), any_path())).unwrap();
    assert!(is_too_large(server.engine.publish(&ticks(), b"t", &parts)));
}

#[test]
fn a_server_or_publisher_that_starts_late_is_found_within_a_second() {
    for late in (0..5).map(|step| s(15) + ms(200) * step) {
        let (mut near, mut far, [calls, feed]) = (Node::new(), Node::new(), [any_path(), any_path()]);
        let at = |path| Endpoint::try_from(path).unwrap();
        near.engine.connect(client().server(at(&calls))).unwrap();
        near.engine.subscribe(Subscriber::new(ticks()).filter(b"").publisher(at(&feed))).unwrap();
        pass_all(&mut [&mut near, &mut far], late, ms(100));
        far.engine.serve(Server::new(channel(), rid("server"), calls.clone())).unwrap();
        far.engine.bind_publisher(Publisher::new(ticks(), feed.clone())).unwrap();
        for _ in 0..20 {
            pass_all(&mut [&mut near, &mut far], ms(50), ms(50));
            far.engine.send_beacon(&ticks()).unwrap();
        }
        pass_all(&mut [&mut near, &mut far], ms(1), ms(1));
        let is_ready =
            |it: &&OwnedEvent| matches!(it, OwnedEvent::Ready { .. } | OwnedEvent::PublisherReady { .. });
        assert_eq!(near.events().iter().filter(is_ready).count(), 2, "{late:?}");
    }
}

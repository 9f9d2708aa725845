//! A secret appears in nothing that a process prints. The test needs a process, because there is one logger in each.

use wakeful::{Client, Endpoint, Publisher, Secret, Server, Subscriber};
use wakeful_testkit::mesh::{listening, named, plain};
use wakeful_testkit::{Node, any, channel, rid, until};

use crate::child;

#[test]
fn a_secret_appears_in_no_debug_text_log_line_snapshot_or_metric() {
    child::alone(|| {
        child::record_log(log::LevelFilter::Trace);
        let [right, wrong] = ["sesame", "sesame seed"].map(|text| Secret::new(text).unwrap());
        let server = Server::new(channel(), rid("a"), any()).secret(right.clone());
        let publisher = Publisher::new(named("ticks"), any()).secret(right.clone());
        let node = listening("a").secret(right.clone());
        let mut printed = vec![format!("{server:?} {publisher:?} {node:?}")];
        let (mut listener, node) = Node::listens(node);
        let [server, publisher] = [listener.engine.serve(server), listener.engine.bind_publisher(publisher)]
            .map(|bound| Endpoint::try_from(&bound.unwrap()).unwrap());
        let [mut friend, mut stranger] = [right, wrong].map(|secret| {
            let (mut dialler, _) = Node::join(plain("b").peer(node.clone()).secret(secret.clone()));
            let client = Client::new(channel(), rid("b")).server(server.clone()).secret(secret.clone());
            let subscriber =
                Subscriber::new(named("ticks")).filter(b"").publisher(publisher.clone()).secret(secret);
            printed.push(format!("{client:?} {subscriber:?}"));
            dialler.engine.connect(client).unwrap();
            dialler.engine.subscribe(subscriber).unwrap();
            dialler
        });
        until(&mut [&mut listener, &mut friend, &mut stranger], "admitted or refused", |nodes| {
            nodes[0].ready_peers() == 2 && nodes[2].inbox.events.len() >= 3
        });
        for Node { engine, inbox, .. } in [&listener, &friend, &stranger] {
            printed.push(format!(
                "{engine:?} {0} {0:?} {1} {2:?}",
                engine.snapshot(),
                engine.metrics(),
                inbox.events
            ));
        }
        drop([listener, friend, stranger].map(Node::into_engine));
        assert!(child::logged("wakeful") > 0);
        let printed = format!("{printed:?} {:?}", child::LOGGED.lock().unwrap());
        assert!(printed.contains("Secret(..)") && printed.contains("SecretRefused"));
        let bytes = format!("{:?}", b"sesame");
        assert!(!printed.contains("sesame") && !printed.contains(bytes.trim_matches(['[', ']'])));
    });
}

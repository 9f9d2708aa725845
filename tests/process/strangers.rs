//! Foreign connections that affect a server's whole process.

use std::io::Read;
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use wakeful::Endpoint;
use wakeful_testkit::{Node, ms, s, until};

use crate::child;

/// The server process of [`a_client_connects_once_foreign_connections_free_their_file_descriptors`]. It serves
/// until its standard input ends, then prints how long its longest turn took.
pub fn serves_with_few_file_descriptors() {
    child::limit(60);
    let (mut node, endpoint) = Node::server("server");
    println!("listening: {endpoint}");
    let (tell, ended) = std::sync::mpsc::channel();
    std::thread::spawn(move || {
        let _ = std::io::stdin().read_to_end(&mut Vec::new());
        tell.send(())
    });
    let mut longest = Duration::ZERO;
    let began = Instant::now();
    while ended.try_recv().is_err() && began.elapsed() < s(30) {
        node.engine.wait(Some(ms(5))).unwrap();
        let turn = Instant::now();
        let _ = node.engine.turn(&mut node.inbox);
        longest = longest.max(turn.elapsed());
    }
    println!("longest turn: {}", longest.as_millis());
}

#[test]
fn a_client_connects_once_foreign_connections_free_their_file_descriptors() {
    let mut scene = child::start(&["few-descriptors"]);
    let endpoint: Endpoint = scene.said("listening").parse().unwrap();
    let address: SocketAddr = endpoint.as_str().strip_prefix("tcp://").unwrap().parse().unwrap();
    // Sixty connections exhaust the process. The kernel queues the others.
    let open: Vec<TcpStream> =
        (0..200).map(|_| TcpStream::connect_timeout(&address, s(5)).unwrap()).collect();
    std::thread::sleep(ms(200));
    let mut client = Node::client("client", &endpoint);
    let began = Instant::now();
    while began.elapsed() < ms(200) {
        let _ = client.turn();
        client.engine.wait(Some(ms(1))).unwrap();
    }
    assert_eq!(client.ready_peers(), 0, "the client got a descriptor, but none should be left");
    drop(open);
    until(&mut [&mut client], "the client is ready", |nodes| {
        nodes[0].now += ms(1);
        nodes[0].ready_peers() == 1
    });
    drop(scene.stdin.take());
    let longest: u64 = scene.said("longest turn").parse().unwrap();
    assert!(scene.child.wait().unwrap().success());
    println!("the longest turn took {longest} ms");
    assert!(longest < 500, "a turn took {longest} ms while nothing could be accepted");
}

//! An engine that starts, listens and dials with hardly any free descriptors returns errors. It never aborts
//! its host.

use std::net::TcpListener;
use std::time::Duration;

use wakeful::{Client, Endpoint, Inbox, Lanes, MeshNode, Publisher, Server, Subscriber};
use wakeful_testkit::mesh::mesh;
use wakeful_testkit::{Config, channel, ms, rid, transport};

use crate::child;

const KINDS: [&str; 5] = ["server", "client", "mesh", "publisher", "subscriber"];

#[test]
#[ignore = "takes long in real time"]
fn no_topology_aborts_the_process_under_a_limit_of_5_to_80_file_descriptors() {
    for kind in KINDS {
        for first in (5..=80).step_by(4) {
            // Runs four processes at a time.
            let scenes: Vec<_> = (first..first + 4)
                .map(|limit| (limit, child::start(&["open", kind, &limit.to_string()])))
                .collect();
            for (limit, mut scene) in scenes {
                let status = scene.wait().unwrap();
                // Code 101 means that the scene itself panicked. After a signal there is no code.
                assert_eq!(status.code(), Some(0), "{kind} with {limit} descriptors: {status}");
            }
        }
    }
}

/// Opens one end of a topology under this limit of file descriptors, and turns it for a while. Errors are
/// allowed.
pub fn open(kind: &str, limit: u64) {
    // The first endpoint has a listener that never answers. The second has no listener.
    let mute = TcpListener::bind("127.0.0.1:0").unwrap();
    let mute: Endpoint = format!("tcp://{}", mute.local_addr().unwrap()).parse().unwrap();
    let nobody: Endpoint = "tcp://127.0.0.1:1".parse().unwrap();
    let any = || "tcp://127.0.0.1:0".parse().unwrap();
    child::limit(limit);
    let Ok(mut engine) = transport::builder(Config::default()).build() else { return };
    let _ = match kind {
        "server" => engine.serve(Server::new(channel(), rid("a"), any())).map(drop),
        "client" => engine.connect(Client::new(channel(), rid("a")).server(mute).server(nobody)),
        "mesh" => {
            let node = MeshNode::new(mesh(), rid("a"))
                .listen(Lanes { application: any(), completion: any() })
                .peer(mute)
                .peer(nobody);
            engine.join(node).map(drop)
        }
        "publisher" => engine.bind_publisher(Publisher::new(channel(), any())).map(drop),
        "subscriber" => {
            engine.subscribe(Subscriber::new(channel()).filter(b"").publisher(mute).publisher(nobody))
        }
        _ => panic!("no such kind: {kind}"),
    };
    for _ in 0..10 {
        let _ = engine.turn(&mut Inbox::default());
        engine.wait(Some(ms(5))).unwrap();
    }
    drop(engine);
    // Gives libzmq's ending threads some time.
    std::thread::sleep(Duration::from_millis(1));
}

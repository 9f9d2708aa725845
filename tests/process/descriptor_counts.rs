//! Checks how many file descriptors each part of an engine takes, as `Config` and the guide state. A host can
//! plan with these numbers: 2 for the engine, 8 for a context, 7 for a listening or dialled socket, and 1 for
//! an accepted connection.

use std::net::{TcpListener, TcpStream};

use wakeful::{Client, Endpoint, Inbox, Lanes, MeshNode, Publisher, Server, Subscriber};
use wakeful_testkit::mesh::mesh;
use wakeful_testkit::{Config, channel, rid, transport, wait_until};

use crate::child;

#[test]
#[cfg(target_os = "linux")]
fn each_part_of_an_engine_takes_the_documented_number_of_file_descriptors() {
    let mut scene = child::start(&["price"]);
    let [context, lane] = ["context", "lane"].map(|price| scene.said(price).parse::<usize>().unwrap());
    // Both are lower if libzmq was built with eventfd.
    assert!(
        (context, lane) == (8, 7) || (context, lane) == (5, 4),
        "a context takes {context}, a lane {lane}"
    );
    let prices =
        ["engine", "first lane", "server", "mesh node", "dialled server", "dialled publisher", "accepted"];
    let prices = prices.map(|price| (price, scene.said(price).parse().unwrap()));
    assert_eq!(
        prices,
        [
            ("engine", 2),
            ("first lane", lane + context),
            ("server", lane),
            ("mesh node", 2 * lane),
            ("dialled server", lane),
            ("dialled publisher", lane),
            ("accepted", 1),
        ]
    );
}

#[test]
#[cfg(target_os = "linux")]
fn a_reservation_grows_the_kernels_table_of_file_descriptors_and_keeps_none_open() {
    child::alone(|| {
        let table = || {
            let status = std::fs::read_to_string("/proc/self/status").unwrap();
            status.lines().find_map(|line| line.strip_prefix("FDSize:")?.trim().parse::<u32>().ok()).unwrap()
        };
        child::limit(1_160);
        // The table has a power of two of places. The second count is more than the process may have.
        for (count, least) in [(300, 300), (5_000, 1_160)] {
            let before = child::descriptors();
            assert!(table() < least, "{}", table());
            let _engine = transport::builder(Config::default()).reserve_connections(count).build().unwrap();
            assert!(table() >= least, "{}", table());
            assert_eq!(child::descriptors() - before, 2);
        }
    });
}

#[test]
#[cfg(target_os = "linux")]
fn a_reservation_beyond_the_limit_leaves_file_descriptors_to_other_threads() {
    child::alone(|| {
        child::limit(1_000);
        let builder = transport::builder(Config::default()).reserve_connections(5_000);
        std::thread::scope(|scope| {
            let building = scope.spawn(|| (0..100).for_each(|_| drop(builder.clone().build().unwrap())));
            while !building.is_finished() {
                drop([(); 20].map(|()| std::fs::File::open("/dev/null").unwrap()));
            }
        });
    });
}

/// Creates one part after another, and prints how many descriptors each took.
pub fn say() {
    transport::only_libzmq("`direct.rs` has the numbers of the direct transport");
    let any = || "tcp://127.0.0.1:0".parse().unwrap();
    let mutes = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
    let [mute, other]: [Endpoint; 2] =
        mutes.each_ref().map(|mute| format!("tcp://{}", mute.local_addr().unwrap()).parse().unwrap());
    println!("context: {}", child::per_context());
    println!("lane: {}", 3 * child::per_mailbox() + 1);
    let mut before = child::descriptors();
    let mut say = |what: &str, spare: usize| {
        println!("{what}: {}", child::descriptors() - before - spare);
        before = child::descriptors();
    };
    let mut engine = transport::engine(Config::default());
    say("engine", 0);
    engine.bind_publisher(Publisher::new(channel(), any())).unwrap();
    say("first lane", 0);
    let bound = engine.serve(Server::new("work".parse().unwrap(), rid("a"), any())).unwrap();
    say("server", 0);
    engine
        .join(MeshNode::new(mesh(), rid("a")).listen(Lanes { application: any(), completion: any() }))
        .unwrap();
    say("mesh node", 0);
    engine.connect(Client::new("orders-2".parse().unwrap(), rid("a")).server(mute)).unwrap();
    let _ = engine.turn(&mut Inbox::default());
    // ZeroMQ's I/O thread opens the descriptor of the TCP connection.
    let _dial = mutes[0].accept().unwrap();
    say("dialled server", 1);
    engine.subscribe(Subscriber::new(channel()).filter(b"").publisher(other)).unwrap();
    let _ = engine.turn(&mut Inbox::default());
    let _dial = mutes[1].accept().unwrap();
    say("dialled publisher", 1);
    let _stranger = TcpStream::connect(bound.to_string().replace("tcp://", "")).unwrap();
    wait_until("accepted", || {
        let _ = engine.turn(&mut Inbox::default());
        engine.snapshot().silent == 1
    });
    say("accepted", 1);
}

//! A host that forks (zeromq/libzmq#3223, zeromq/php-zmq#59). The child's copy of the engine is inert, and
//! the parent's engine continues to work.

use std::io::{Write, stdin};
use std::os::unix::process::parent_id;
use std::time::Duration;
use std::{process, thread};

use wakeful::{
    Client, Endpoint, Engine, HostState, Inbox, Publisher, RegisterError, Registration, SendError, Server,
    StateError, Transport,
};
use wakeful_testkit::raw::Raw;
use wakeful_testkit::steps::texts;
use wakeful_testkit::{Config, Node, any, channel, rid, seeded, settle, transport, until_ready};

use crate::child;
use crate::exhaustion::{round_trips, shake_hands};
use wakeful::{Event, host_fn};

/// Reported in zeromq/libzmq#3223, zeromq/php-zmq#59.
#[test]
#[ignore = "needs a C compiler"]
fn after_a_fork_the_childs_engine_is_inert_and_the_parents_engine_works_on() {
    let shim = child::shim();
    let mut scene = child::start_with(&["fork"], &[("LD_PRELOAD", &shim)]);
    let endpoint: Endpoint = scene.said("listening").parse().unwrap();
    let mut peer = Raw::client("peer", &endpoint);
    shake_hands(&mut peer);
    for round in 0..3 {
        writeln!(scene.stdin.as_mut().unwrap(), "fork").unwrap();
        assert_eq!(scene.said("copy"), "inert", "round {round}");
        assert_eq!(scene.said("child"), "exit 0", "round {round}");
        round_trips(&mut peer, 100);
        peer.poll();
        assert_eq!(peer.disconnected, 0);
    }
    scene.stdin = None;
    assert_eq!(scene.said("protocol errors"), "0");
    assert!(scene.wait().unwrap().success());
}

/// Runs a server that forks for each line of standard input, until that input closes.
pub fn play() {
    let mut engine = transport::engine(Config::default());
    let any = "tcp://127.0.0.1:0".parse().unwrap();
    let bound = engine.serve(Server::new(channel(), rid("server"), any)).unwrap();
    println!("listening: {}", Endpoint::try_from(&bound).unwrap());
    let (lines, orders) = std::sync::mpsc::channel();
    thread::spawn(move || stdin().lines().map_while(Result::ok).for_each(|line| drop(lines.send(line))));
    loop {
        engine.wait(Some(Duration::from_millis(5))).unwrap();
        let _ = engine.turn(&mut Inbox::default());
        match orders.try_recv() {
            // With the shim loaded, `parent_id` calls `fork`. It returns 0 in the child.
            Ok(_) if parent_id() == 0 => {
                check_inert(engine);
                println!("copy: inert");
                process::exit(0);
            }
            Ok(_) => {
                let ended = rustix::process::wait(rustix::process::WaitOptions::empty()).unwrap();
                let status = ended.and_then(|(_, status)| status.exit_status());
                println!("child: exit {}", status.unwrap_or(-1));
            }
            Err(std::sync::mpsc::TryRecvError::Empty) => {}
            Err(std::sync::mpsc::TryRecvError::Disconnected) => break,
        }
    }
    println!("protocol errors: {}", engine.snapshot().counters.protocol_errors);
}

fn check_inert(mut engine: Engine) {
    let mut inbox = Inbox::default();
    let other = "other".parse().unwrap();
    let any = || "tcp://127.0.0.1:0".parse().unwrap();
    assert_eq!(engine.outbox().send(&channel(), &[b"x"]), Err(SendError::ShuttingDown));
    assert!(engine.outbox().publish(&channel(), b"x", &[]).is_err());
    let report = engine.turn(&mut inbox);
    assert_eq!((report.records, report.work_left, report.next), (0, false, None));
    assert_eq!(engine.next_due(), None);
    engine.wait(None).unwrap();
    assert_eq!(engine.serve(Server::new(other, rid("a"), any())), Err(RegisterError::ShuttingDown));
    let client = Client::new("more".parse().unwrap(), rid("a")).server("tcp://127.0.0.1:1".parse().unwrap());
    assert_eq!(engine.connect(client), Err(RegisterError::ShuttingDown));
    let publisher = Publisher::new("ticks".parse().unwrap(), any());
    assert_eq!(engine.bind_publisher(publisher), Err(RegisterError::ShuttingDown));
    assert_eq!(engine.drain(None), Err(StateError::Stopped));
    assert_eq!(engine.unregister(&Registration::Server(channel())), Err(RegisterError::ShuttingDown));
    assert_eq!((engine.snapshot().host, engine.snapshot().connections.len()), (HostState::Stopped, 0));
    engine.stop(&mut inbox);
    assert_eq!(inbox.pop(), None, "the copy's host gets no event");
    drop(engine);
}

#[test]
#[ignore = "needs a C compiler"]
fn a_child_that_fills_a_deferred_queue_writes_nothing_to_its_parents_socket() {
    let mut scene = child::start_with(&["fork", "deferred"], &[("LD_PRELOAD", &child::shim())]);
    assert_eq!(scene.said("child"), "refused");
    assert_eq!(scene.said("arrived"), "parent");
}

/// Forks while a message waits for its flush. The child sends more than the queue's bound.
pub fn play_deferred() {
    // A child has none of libzmq's threads, so only the direct transport could write.
    transport::pin(Transport::Direct);
    let mut server = Node::new();
    let at = server.serve(Server::new(channel(), rid("server"), any()));
    let mut client = Node::of(transport::builder(seeded()).deferred_flush(true).build().unwrap());
    client
        .engine
        .connect(Client::new(channel(), rid("client")).server(at).queue_bytes_max(16 << 10))
        .unwrap();
    until_ready(&mut [&mut client, &mut server], 1);
    settle(&mut [&mut client, &mut server]);
    client.engine.send(&channel(), &[b"parent"]).unwrap();
    if parent_id() == 0 {
        let error = (0..40).find_map(|_| client.engine.send(&channel(), &[&[b'c'; 500]]).err());
        println!("child: {}", if error == Some(SendError::ShuttingDown) { "refused" } else { "not refused" });
        process::exit(0);
    }
    rustix::process::wait(rustix::process::WaitOptions::empty()).unwrap();
    settle(&mut [&mut client, &mut server]);
    println!("arrived: {}", texts(&server.events()).join(" "));
}

#[test]
#[ignore = "needs a C compiler"]
fn the_first_call_after_a_turn_notices_a_fork_in_its_handler() {
    let mut scene = child::start_with(&["fork", "handler"], &[("LD_PRELOAD", &child::shim())]);
    assert_eq!(scene.said("inert children"), FORKS.to_string());
    assert_eq!(scene.said("arrived"), FORKS.to_string());
}

const FORKS: usize = 50;

/// Forks in the handler of each message. The child makes its next call at once, within microseconds of its last one.
pub fn play_in_handler() {
    // The rest of the turn would make libzmq abort.
    transport::pin(Transport::Direct);
    let (mut server, mut client) = (Node::new(), Node::new());
    let at = server.serve(Server::new(channel(), rid("server"), any()));
    client.engine.connect(Client::new(channel(), rid("client")).server(at)).unwrap();
    until_ready(&mut [&mut client, &mut server], 1);
    settle(&mut [&mut client, &mut server]);
    let (mut inert, mut arrived) = (0, 0);
    for round in 1..=FORKS {
        client.engine.send(&channel(), &[b"fork"]).unwrap();
        client.flush();
        let mut is_child = false;
        while arrived < round {
            server.engine.wait(Some(Duration::from_secs(1))).unwrap();
            let _ = server.engine.turn(&mut host_fn(|event, _| {
                if let Event::Message { .. } = event {
                    (arrived, is_child) = (arrived + 1, parent_id() == 0);
                }
            }));
        }
        if is_child {
            process::exit(i32::from(server.engine.drain(None) != Err(StateError::Stopped)));
        }
        let ended = rustix::process::wait(rustix::process::WaitOptions::empty()).unwrap();
        inert += usize::from(ended.and_then(|(_, status)| status.exit_status()) == Some(0));
    }
    println!("inert children: {inert}");
    println!("arrived: {arrived}");
}

//! Checks that an engine leaves no descriptors and no threads in its process. The test counts them after
//! everything is unregistered, after a relocating, draining or stopped host has stopped, and after the drop.

use std::fs;
use std::sync::atomic::{AtomicBool, Ordering};

use wakeful::{
    Client, Endpoint, Engine, HostState, Inbox, Lanes, MeshNode, Publisher, Registration, Server, Subscriber,
};
use wakeful_testkit::mesh::{mesh, named};
use wakeful_testkit::{Config, Node, any_path, channel, ms, rid, s, settle, transport, until, wait_until};

use crate::child;

#[test]
#[cfg(target_os = "linux")]
fn unregistering_or_stopping_everything_leaves_no_file_descriptor_and_no_thread() {
    child::alone(|| {
        let chosen = transport::next();
        transport::pin(chosen);
        // On libzmq the engine keeps one context, with two threads, until it is dropped.
        let context = if chosen == wakeful::Transport::Libzmq { (child::per_context(), 2) } else { (0, 0) };
        for what in ["unregistered", "unregistered again", "relocated", "drained", "stopped"] {
            let outside = held();
            let (mut engine, mut inbox) = (transport::engine(Config::default()), Inbox::default());
            let engine_alone = held();
            register_all(&mut engine);
            come_to_be_ready(&mut engine, &mut inbox);
            engine.request(&channel(), &[b"?"], s(60)).unwrap();
            match what {
                "unregistered" => unregister_all(&mut engine),
                "unregistered again" => {
                    for _ in 0..3 {
                        unregister_all(&mut engine);
                        register_all(&mut engine);
                        come_to_be_ready(&mut engine, &mut inbox);
                    }
                    unregister_all(&mut engine);
                }
                "relocated" => engine.relocate(std::time::Instant::now() + ms(300)).unwrap(),
                "drained" => engine.drain(std::time::Instant::now() + ms(300)).unwrap(),
                _ => engine.stop(&mut inbox),
            }
            // A background close gives the last records 200 ms, and then needs a little more time.
            wait_until(what, || {
                engine.wait(Some(ms(1))).unwrap();
                let _ = engine.turn(&mut inbox);
                let stops = what.ends_with("ed") && !what.starts_with("un");
                let is_over = !stops || engine.snapshot().host == HostState::Stopped;
                is_over && beyond(engine_alone) == context
            });
            assert_eq!(beyond(engine_alone), context, "{what}");
            drop(engine);
            assert_eq!(beyond(outside).0, 0, "{what}");
            // The system lists a thread for a moment after it was joined.
            wait_until("no thread is left", || beyond(outside).1 == 0);
        }
    });
}

#[test]
#[cfg(target_os = "linux")]
fn a_drop_that_is_held_up_beyond_its_second_leaves_no_file_descriptor() {
    struct HoldUp(AtomicBool);
    impl log::Log for HoldUp {
        fn enabled(&self, _: &log::Metadata<'_>) -> bool {
            true
        }
        fn log(&self, _: &log::Record<'_>) {
            if self.0.swap(false, Ordering::Relaxed) {
                std::thread::sleep(ms(1_100));
            }
        }
        fn flush(&self) {}
    }
    static HOLD_UP: HoldUp = HoldUp(AtomicBool::new(false));
    child::alone(|| {
        log::set_logger(&HOLD_UP).unwrap();
        log::set_max_level(log::LevelFilter::Info);
        let outside = held();
        let (mut engine, mut inbox) = (transport::engine(Config::default()), Inbox::default());
        register_all(&mut engine);
        come_to_be_ready(&mut engine, &mut inbox);
        HOLD_UP.0.store(true, Ordering::Relaxed);
        drop(engine);
        assert_eq!((HOLD_UP.0.load(Ordering::Relaxed), beyond(outside).0), (false, 0));
    });
}

/// libzmq goes on with a closed socket while anything is unsent, and its context ends only then.
#[test]
#[cfg(target_os = "linux")]
fn a_drop_in_a_long_drain_leaves_nothing_although_its_peers_take_nothing() {
    child::alone(|| {
        let ticks = named("ticks");
        for what in ["subscriber", "publisher", "closed publisher", "client"] {
            let outside = held();
            let [mut node, mut peer] = [(); 2].map(|()| Node::new());
            let (source, sink) =
                if what == "subscriber" { (&mut peer, &mut node) } else { (&mut node, &mut peer) };
            if what == "client" {
                let at = sink.serve(Server::new(channel(), rid("server"), any_path()));
                source.engine.connect(Client::new(channel(), rid("client")).server(at)).unwrap();
            } else {
                let at = source.engine.bind_publisher(Publisher::new(ticks.clone(), any_path())).unwrap();
                let subscriber = Subscriber::new(ticks.clone()).filter(b"");
                // libzmq's thread would read ahead for a subscriber that stands still.
                let is_libzmq = sink.engine.transport() == wakeful::Transport::Libzmq;
                let subscriber = if is_libzmq { subscriber.queue_records_max(2) } else { subscriber };
                sink.engine.subscribe(subscriber.publisher(Endpoint::try_from(&at).unwrap())).unwrap();
            }
            until(&mut [source, sink], "ready", |nodes| {
                let _ = nodes[0].engine.send_beacon(&ticks);
                nodes[1].engine.snapshot().topologies[0].ready == 1
            });
            match what {
                "publisher" | "closed publisher" => {
                    (0..100).for_each(|_| node.engine.publish(&ticks, b"", &[&vec![0; 200_000]]).unwrap());
                }
                "client" => node.send("unconfirmed"),
                _ => peer.engine.stop(&mut peer.inbox),
            }
            node.engine.drain(node.now + if what == "closed publisher" { ms(2_500) } else { s(60) }).unwrap();
            if what != "publisher" {
                settle(&mut [&mut node]);
                let _ = node.pass(s(1));
            }
            drop(node.into_engine());
            assert!(what != "subscriber" || !lingers(), "a subscriber has nothing to wait for");
            wait_until("the deadline", || !lingers());
            drop(peer.into_engine());
            wait_until(what, || held() == outside);
        }
    });
}

fn lingers() -> bool {
    let mut threads = fs::read_dir("/proc/self/task").unwrap().flatten();
    threads.any(|it| fs::read_to_string(it.path().join("comm")).is_ok_and(|name| name == "wakeful-linger\n"))
}

/// Returns the numbers of open descriptors and of threads of this process.
fn held() -> (usize, usize) {
    (child::descriptors(), fs::read_dir("/proc/self/task").unwrap().count())
}

fn beyond(before: (usize, usize)) -> (usize, usize) {
    let now = held();
    (now.0 - before.0, now.1 - before.1)
}

/// Registers one topology of each kind. The client dials the server, and the subscriber dials the publisher.
/// Client, subscriber and mesh node also dial an endpoint where no process listens.
fn register_all(engine: &mut Engine) {
    let any = || "tcp://127.0.0.1:0".parse().unwrap();
    let nobody: Endpoint = "tcp://127.0.0.1:1".parse().unwrap();
    let served = engine.serve(Server::new(channel(), rid("server"), any())).unwrap();
    let client = Client::new(channel(), rid("client")).server(Endpoint::try_from(&served).unwrap());
    engine.connect(client.server(nobody.clone())).unwrap();
    let ticks = named("ticks");
    let published = engine.bind_publisher(Publisher::new(ticks.clone(), any())).unwrap();
    let at = Endpoint::try_from(&published).unwrap();
    engine.subscribe(Subscriber::new(ticks).publisher(at).publisher(nobody.clone()).filter(b"")).unwrap();
    let node = MeshNode::new(mesh(), rid("node")).peer(nobody);
    engine.join(node.listen(Lanes { application: any(), completion: any() })).unwrap();
}

fn unregister_all(engine: &mut Engine) {
    let ticks = named("ticks");
    for end in [
        Registration::Server(channel()),
        Registration::Client(channel()),
        Registration::Publisher(ticks.clone()),
        Registration::Subscriber(ticks),
        Registration::MeshNode(mesh()),
    ] {
        engine.unregister(&end).unwrap();
    }
}

/// Turns the engine until both ends of the channel are connected.
fn come_to_be_ready(engine: &mut Engine, inbox: &mut Inbox) {
    wait_until("ready", || {
        engine.wait(Some(ms(1))).unwrap();
        let _ = engine.turn(inbox);
        engine.snapshot().connections.len() == 2
    });
}

//! The files of `ipc://` listeners, beside other users, successors and forked children.

use std::fs::{self, Permissions};
use std::io::Read;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::{UnixListener, UnixStream};
use std::os::unix::process::parent_id;
use std::path::Path;
use std::{env, process};

use rustix::process::{Signal, Uid, WaitOptions, getuid};
use wakeful::{
    BindEndpoint, Endpoint, Lanes, OwnedEvent, Publisher, Registration, Server, SessionListener, Subscriber,
    Transport,
};
use wakeful_testkit::fanout::ticks;
use wakeful_testkit::mesh::plain;
use wakeful_testkit::{
    Node, any, any_path, channel, in_real_time, pass_all, rid, s, settle, transport, until, until_ready,
};

use crate::child;
use crate::node::process::Node as Command;

fn bind_at(path: impl AsRef<Path>) -> BindEndpoint {
    format!("ipc://{}", path.as_ref().display()).parse().unwrap()
}

fn serve(bind: BindEndpoint) -> (Node, Endpoint) {
    let mut node = Node::new();
    let at = node.serve(Server::new(channel(), rid("server"), bind));
    (node, at)
}

fn set_mode(path: impl AsRef<Path>, mode: u32) {
    fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
}

/// Permissions do not bind root. The threads that this one starts inherit its user.
fn give_up_root() {
    if getuid().is_root() {
        rustix::thread::set_thread_uid(Uid::from_raw(65_534)).unwrap();
        // Otherwise the test kit could no longer read the state of its threads.
        rustix::process::set_dumpable_behavior(rustix::process::DumpableBehavior::Dumpable).unwrap();
    }
}

fn first_failure(dialler: &mut Node, listener: &mut Node) -> &'static str {
    until(&mut [dialler, listener], "the failure", |nodes| !nodes[0].inbox.events.is_empty());
    match &dialler.events()[0] {
        OwnedEvent::Failed { failure, .. } => failure.name(),
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_dialler_without_permission_is_told_so_and_connects_once_it_has_that() {
    child::alone(|| {
        give_up_root();
        child::record_log(log::LevelFilter::Warn);
        let folder = tempfile::tempdir_in("/tmp").unwrap();
        let file = folder.path().join("orders");
        for (closed, mode) in [(file.as_path(), 0o555), (folder.path(), 0o600)] {
            let (mut server, at) = serve(bind_at(&file));
            set_mode(closed, mode);
            let mut client = Node::client("client", &at);
            assert_eq!(first_failure(&mut client, &mut server), "permissionDenied");
            assert!(child::LOGGED.lock().unwrap().pop().unwrap().contains("permission denied"));
            let mut subscriber = Node::new();
            subscriber.engine.subscribe(Subscriber::new(ticks()).filter(b"").publisher(at)).unwrap();
            assert_eq!(first_failure(&mut subscriber, &mut server), "permissionDenied");
            set_mode(closed, 0o700);
            settle(&mut [&mut client]);
            client.now += s(1);
            until_ready(&mut [&mut server, &mut client], 1);
        }
        let lanes = Lanes { application: bind_at(folder.path().join("calls")), completion: bind_at(&file) };
        let (mut far, at) = Node::listens(plain("far").listen(lanes));
        set_mode(&file, 0o555);
        let (mut near, _) = Node::join(plain("near").peer(at));
        assert_eq!(first_failure(&mut near, &mut far), "permissionDenied");
    });
}

#[test]
fn the_owner_of_a_folder_can_follow_a_server_whose_file_it_could_not_use() {
    child::alone(|| {
        give_up_root();
        let folder = tempfile::tempdir_in("/tmp").unwrap();
        let file = folder.path().join("orders");
        let ends: [fn(&mut Node); 4] = [
            |node| node.engine.stop(&mut node.inbox),
            |node| node.engine.drain(node.now + s(5)).unwrap(),
            |node| node.engine.unregister(&Registration::Server(channel())).unwrap(),
            |node| *node = Node::new(),
        ];
        for end in ends {
            let (mut server, _) = serve(bind_at(&file));
            set_mode(&file, 0o555);
            end(&mut server);
            pass_all(&mut [&mut server], s(1), s(1));
            let (mut successor, at) = serve(bind_at(&file));
            drop(server);
            until_ready(&mut [&mut successor, &mut Node::client("client", &at)], 1);
        }
    });
}

#[test]
fn a_listener_leaves_a_file_that_has_replaced_its_own() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("orders");
    let server = serve(bind_at(&file));
    fs::remove_file(&file).unwrap();
    let _successor = UnixListener::bind(&file).unwrap();
    drop(server);
    UnixStream::connect(&file).unwrap();
}

#[test]
fn a_relative_path_is_removed_where_it_was_bound() {
    child::alone(|| {
        let folders = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let [first, _second] = folders.each_ref().map(|folder| {
            env::set_current_dir(folder).unwrap();
            serve(bind_at("orders"))
        });
        drop(first);
        assert_eq!(folders.each_ref().map(|it| it.path().join("orders").exists()), [false, true]);
    });
}

#[test]
fn a_command_that_is_told_to_stop_leaves_no_file() {
    let folder = tempfile::tempdir().unwrap();
    let [first, second, plain] = ["a", "b", "c"].map(|name| bind_at(folder.path().join(name)));
    for (command, files) in
        [("publisher".to_owned(), 2), (format!("bridge --from pub --plain-bind {plain}"), 3)]
    {
        let mut node = Command::start(&format!("{command} --channel ticks --bind {first} --bind {second}"));
        for bind in [&first, &second] {
            node.next_if("listening", |line| line["endpoint"] == bind.as_str());
        }
        node.snapshot();
        assert_eq!(fs::read_dir(&folder).unwrap().count(), files);
        node.signal(Signal::TERM);
        assert!(node.end().success());
        assert_eq!(fs::read_dir(&folder).unwrap().count(), 0);
    }
}

/// With the shim loaded, `parent_id` calls `fork`, and returns 0 in the child.
fn with_forks(scene: impl FnOnce()) {
    child::alone_with(
        |command| command.env("LD_PRELOAD", child::shim()),
        || {
            in_real_time("an engine looks for a fork only if enough time has passed");
            scene();
        },
    );
}

#[test]
#[ignore = "needs a C compiler"]
fn a_child_that_drops_its_copy_leaves_the_listener_and_the_file_of_its_parent() {
    with_forks(|| {
        let folder = tempfile::tempdir().unwrap();
        for transport in transport::BOTH {
            transport::pin(transport);
            for bind in [bind_at(folder.path().join("orders")), bind_at("*"), any()] {
                let (mut server, at) = serve(bind);
                if parent_id() == 0 {
                    drop(server);
                    process::exit(0);
                }
                let (_, status) = rustix::process::wait(WaitOptions::empty()).unwrap().unwrap();
                assert_eq!(status.exit_status(), Some(0));
                until_ready(&mut [&mut server, &mut Node::client("client", &at)], 1);
            }
        }
    });
}

#[test]
#[ignore = "needs a C compiler"]
fn a_dial_in_the_backlog_of_a_closed_listener_reaches_its_successor_while_a_child_lives() {
    with_forks(|| {
        let folder = tempfile::tempdir().unwrap();
        transport::pin(Transport::Direct);
        for bind in [bind_at(folder.path().join("orders")), any()] {
            let (first, at) = serve(bind);
            let (of_parent, mut of_child) = UnixStream::pair().unwrap();
            if parent_id() == 0 {
                drop(of_parent);
                let _ = of_child.read(&mut [0]);
                process::exit(0);
            }
            let mut clients = ["a", "b", "c"].map(|name| Node::client(name, &at));
            settle(&mut clients.each_mut());
            drop(first);
            let (mut successor, _) = serve(at.as_str().parse().unwrap());
            for client in &mut clients {
                // No virtual time passes, so no time-out ends the dial.
                first_failure(client, &mut successor);
                let _ = client.pass(s(1));
                until(&mut [client, &mut successor], "the successor", |nodes| nodes[0].ready_peers() == 1);
            }
        }
    });
}

#[test]
#[ignore = "needs a C compiler"]
fn a_parent_binds_again_while_a_child_has_a_copy_of_its_listener() {
    type Listen = fn(&mut Node, BindEndpoint) -> BindEndpoint;
    let server: Listen = |node, at| node.engine.serve(Server::new(channel(), rid("server"), at)).unwrap();
    let publisher: Listen = |node, at| node.engine.bind_publisher(Publisher::new(ticks(), at)).unwrap();
    let sessions: Listen =
        |node, at| node.engine.listen_sessions(SessionListener::new(channel(), at)).unwrap();
    with_forks(|| {
        let folder = tempfile::tempdir().unwrap();
        let path = || bind_at(folder.path().join("orders"));
        for (transport, listen, bind) in [
            (Transport::Libzmq, server, path()),
            (Transport::Libzmq, publisher, path()),
            (Transport::Libzmq, sessions, any()),
            (Transport::Direct, server, path()),
            (Transport::Direct, server, any()),
            (Transport::Direct, publisher, any()),
            (Transport::Direct, server, any_path()),
        ] {
            transport::pin(transport);
            let mut node = Node::new();
            let bound = listen(&mut node, bind);
            let (of_parent, mut of_child) = UnixStream::pair().unwrap();
            if parent_id() == 0 {
                drop(of_parent);
                let _ = of_child.read(&mut [0]);
                process::exit(0);
            }
            drop(node);
            if bound.as_str().contains('@') {
                // The name stays in use, but no dialler waits there in vain.
                let mut client = Node::client("client", &(&bound).try_into().unwrap());
                assert_eq!(first_failure(&mut client, &mut Node::new()), "unreachable");
            } else {
                assert_eq!(listen(&mut Node::new(), bound.clone()), bound);
            }
        }
    });
}

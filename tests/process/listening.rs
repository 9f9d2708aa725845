//! Listeners under conditions of a whole process: signals, its working directory and its interfaces.

use std::net::TcpStream;
use std::process::Command;
use std::time::Instant;
use std::{env, fs};

use wakeful::{IoError, Lanes, RegisterError, Server, SessionDialler, SessionListener, Transport};
use wakeful_testkit::mesh::plain;
use wakeful_testkit::{Node, channel, rid, s, transport, until, until_ready, wait_until};

use crate::child;
use crate::node::call::side_by_side;

#[test]
fn signals_fail_no_registration_and_leak_no_file_descriptor() {
    child::alone_with(
        |command| command.env("LD_PRELOAD", child::shim()).env("WAKEFUL_INTERRUPTED", "yes"),
        || {
            let before = child::descriptors();
            let bare = zmq::Context::new().socket(zmq::PUB).unwrap();
            assert!((0..100).any(|at| bare.bind(&format!("inproc://{at}")) == Err(zmq::Error::EINTR)));
            drop(bare);
            assert_eq!(child::descriptors(), before);
            let mut rounds = 0;
            wait_until("twenty rounds", || {
                let before = child::descriptors();
                let (mut server, at) = Node::server("server");
                let mut client = Node::client("client", &at);
                // No virtual time passes, so the first attempt must succeed.
                until_ready(&mut [&mut server, &mut client], 1);
                let began = Instant::now();
                side_by_side([server, client].map(Node::into_engine), drop);
                // After 1 s, a drop leaves its sockets to libzmq.
                if began.elapsed() < s(1) {
                    assert_eq!(child::descriptors(), before);
                    rounds += 1;
                }
                rounds == 20
            });
        },
    );
}

#[test]
fn an_abstract_name_does_not_delete_a_file_of_that_name() {
    child::alone(|| {
        let folder = tempfile::tempdir().unwrap();
        env::set_current_dir(&folder).unwrap();
        let name = format!("@orders-{}", std::process::id());
        fs::write(&name, "precious").unwrap();
        let server = Server::new(channel(), rid("server"), format!("ipc://{name}").parse().unwrap());
        let refused = Node::new().engine.serve(server);
        assert!(
            matches!(refused, Err(RegisterError::Io { error: IoError::AddressInUse, .. })),
            "{refused:?}"
        );
        assert_eq!(fs::read_to_string(name).unwrap(), "precious");
    });
}

/// Runs the calling test again in a network namespace that this shell command has prepared.
fn in_a_network(prepare: &str, scene: impl FnOnce()) {
    let mut command = Command::new("unshare");
    let script = format!(r#"ip link set lo up && {prepare} && exec "$0" "$@""#);
    child::alone_as(command.args(["--net", "sh", "-c", &script]).arg(env::current_exe().unwrap()), scene);
}

#[test]
#[ignore = "needs network namespaces"]
fn a_listener_at_the_ipv6_wildcard_takes_ipv4_clients_whatever_the_default_of_the_system() {
    in_a_network("echo 1 >/proc/sys/net/ipv6/bindv6only", || {
        for (port, transport) in (5555..).zip(transport::BOTH) {
            transport::pin(transport);
            let mut server = Node::new();
            let bind = format!("tcp://[::]:{port}").parse().unwrap();
            server.engine.serve(Server::new(channel(), rid("server"), bind)).unwrap();
            for host in ["127.0.0.1", "[::ffff:127.0.0.1]", "[::1]"] {
                let mut client = Node::client(host, &format!("tcp://{host}:{port}").parse().unwrap());
                until(&mut [&mut client, &mut server], host, |nodes| nodes[0].ready_peers() == 1);
            }
        }
        let mut node = Node::new();
        node.engine
            .listen_sessions(SessionListener::new(channel(), "tcp://[::]:7000".parse().unwrap()))
            .unwrap();
        TcpStream::connect("127.0.0.1:7000").unwrap();
    });
}

/// The system has only the server's port for a dial, so each dial meets itself.
#[test]
#[ignore = "needs network namespaces"]
fn a_server_binds_its_port_while_and_after_a_dial_of_it_has_met_itself() {
    in_a_network("true", || {
        transport::pin(Transport::Direct);
        for (port, is_session) in [(40_000, false), (40_002, true)] {
            fs::write("/proc/sys/net/ipv4/ip_local_port_range", format!("{port} {port}")).unwrap();
            let (at, mut dialler) = (format!("tcp://127.0.0.1:{port}"), Node::new());
            if is_session {
                dialler.engine.dial_session(SessionDialler::new(channel(), at.parse().unwrap())).unwrap();
            } else {
                dialler = dialler.dialling("client", &at.parse().unwrap());
            }
            let bind =
                || Node::new().engine.serve(Server::new(channel(), rid("server"), at.parse().unwrap()));
            let _ = dialler.turn();
            let sockets = fs::read_to_string("/proc/net/tcp").unwrap();
            assert!(sockets.contains(&format!(":{port:X} 0100007F:{port:X}")), "no dial has met itself");
            bind().unwrap();
            until(&mut [&mut dialler], "the failure", |nodes| !nodes[0].events().is_empty());
            bind().unwrap();
        }
    });
}

#[test]
#[ignore = "needs network namespaces"]
fn a_mesh_node_is_reached_although_its_interface_has_another_number_here() {
    in_a_network("ip address add fe80::1/64 dev lo nodad", link_local);
}

fn link_local() {
    fn at<T: std::str::FromStr<Err = wakeful::EndpointError>>(interface: u32) -> Lanes<T> {
        let [application, completion] =
            [5555, 5556].map(|port| format!("tcp://[fe80::1%{interface}]:{port}").parse().unwrap());
        Lanes { application, completion }
    }
    let (mut far, endpoint) = Node::listens(plain("far").listen(at(1)).advertised(at(99)));
    let (mut near, _) = Node::join(plain("near").peer(endpoint));
    until_ready(&mut [&mut far, &mut near], 1);
}

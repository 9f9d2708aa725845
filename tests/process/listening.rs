//! Listeners under conditions of a whole process: signals, its working directory and its interfaces.

use std::process::Command;
use std::time::Instant;
use std::{env, fs};

use wakeful::{IoError, Lanes, RegisterError, Server};
use wakeful_testkit::mesh::plain;
use wakeful_testkit::{Node, channel, rid, s, until_ready, wait_until};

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

#[test]
#[ignore = "needs network namespaces"]
fn a_mesh_node_is_reached_although_its_interface_has_another_number_here() {
    let script = r#"ip link set lo up && ip address add fe80::1/64 dev lo nodad && exec "$0" "$@""#;
    let mut command = Command::new("unshare");
    command.args(["--net", "sh", "-c", script]).arg(env::current_exe().unwrap());
    assert_eq!(child::start_as(&mut command, &["link-local"]).said("ready"), "1");
}

pub fn link_local() {
    fn at<T: std::str::FromStr<Err = wakeful::EndpointError>>(interface: u32) -> Lanes<T> {
        let [application, completion] =
            [5555, 5556].map(|port| format!("tcp://[fe80::1%{interface}]:{port}").parse().unwrap());
        Lanes { application, completion }
    }
    let (mut far, endpoint) = Node::listens(plain("far").listen(at(1)).advertised(at(99)));
    let (mut near, _) = Node::join(plain("near").peer(endpoint));
    until_ready(&mut [&mut far, &mut near], 1);
    println!("ready: {}", near.ready_peers());
}

//! The known ways in which a client makes libzmq abort its server, and the settings that prevent them.
//! `docs/libzmq.md` states each. If a later libzmq survives one, take it from there. The direct transport
//! survives all.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::os::unix::net::UnixStream;
use std::os::unix::process::ExitStatusExt;
use std::time::Instant;

use rustix::process::{Resource, Rlimit, Signal, setrlimit};
use wakeful::{Client, Endpoint, Secret, Server, Transport};
use wakeful_testkit::zmtp::{connect, greeting, ready, shake_hands};
use wakeful_testkit::{Config, Node, WATCHDOG, channel, ms, rid, seeded, transport, until_ready, wait_until};

use crate::child::{self, Process};

const TCP: &str = "tcp://127.0.0.1:0";

fn secret() -> Secret {
    Secret::new("right").unwrap()
}

/// Listens, and begins to turn when its standard input ends.
pub fn serve(bind: &str, guard: &str) {
    wakeful_testkit::in_real_time("the host follows the real clock");
    setrlimit(Resource::Core, Rlimit { current: Some(0), maximum: Some(0) }).unwrap();
    child::limit(64);
    transport::pin(if guard == "direct" { Transport::Direct } else { Transport::Libzmq });
    let queue_frames_max = if guard == "long-queue" { 10_000 } else { seeded().queue_frames_max };
    let mut node = Node::with(Config { queue_frames_max, ..seeded() });
    let server = Server::new(channel(), rid("server"), bind.parse().unwrap());
    let server = if guard == "secret" { server.secret(secret()) } else { server };
    println!("listening: {}", node.engine.serve(server).unwrap());
    std::io::stdin().read_line(&mut String::new()).unwrap();
    let began = Instant::now();
    while began.elapsed() < 2 * WATCHDOG {
        node.engine.wait(Some(ms(5))).unwrap();
        let _ = node.engine.turn(&mut node.inbox);
    }
}

fn start(bind: &str, guard: &str) -> (Process, Endpoint) {
    let mut server = child::start(&["exposed", bind, guard]);
    let endpoint = server.said("listening").parse().unwrap();
    (server, endpoint)
}

fn aborts(mut server: Process) {
    drop(server.stdin.take());
    wait_until("the server ends", || server.try_wait().unwrap().is_some());
    assert_eq!(server.wait().unwrap().signal(), Some(Signal::ABORT.as_raw()));
}

fn serves(mut server: Process, client: Client) {
    drop(server.stdin.take());
    let mut node = Node::new();
    node.engine.connect(client).unwrap();
    until_ready(&mut [&mut node], 1);
    assert_eq!(server.try_wait().unwrap(), None);
}

/// Returns the id that the first ROUTER of a process gives to its first peer: a zero byte and a number from `rand()`.
/// The vendored libzmq does not seed that.
fn next_id() -> [u8; 5] {
    [0, 0x6B, 0x8B, 0x45, 0x67]
}

#[test]
fn a_peer_that_claims_the_next_routing_id_makes_libzmq_abort() {
    let (server, at) = start(TCP, "none");
    let _open = [&next_id()[..], b""].map(|id| {
        let mut stream = connect(&at);
        shake_hands(&mut stream, "DEALER", id).unwrap();
        stream
    });
    aborts(server);
}

/// Claims the next id under PLAIN. Returns the connection if the server welcomes the password.
fn claim_with(password: [u8; 5], at: &Endpoint) -> Option<TcpStream> {
    let (mut stream, mut plain) = (connect(at), greeting());
    plain[12..17].copy_from_slice(b"PLAIN");
    stream.write_all(&[&plain[..], b"\x04\x0d\x05HELLO\0\x05", &password].concat()).unwrap();
    let mut answer = [0; 74];
    stream.read_exact(&mut answer).unwrap();
    // A refused client tries all the same.
    let properties = &ready("DEALER", &next_id())[8..];
    let _ = stream.write_all(&[&[4, 9 + properties.len() as u8][..], b"\x08INITIATE", properties].concat());
    let _ = stream.read(&mut [0; 64]);
    answer.ends_with(b"WELCOME").then_some(stream)
}

#[test]
fn with_a_secret_a_stranger_cannot_claim_the_next_routing_id_and_the_server_lives() {
    let (mut server, at) = start(TCP, "secret");
    drop(server.stdin.take());
    let mut without = connect(&at);
    assert!(shake_hands(&mut without, "DEALER", &next_id()).is_err());
    assert!(claim_with(*b"wrong", &at).is_none());
    serves(server, Client::new(channel(), rid("client")).server(at).secret(secret()));
}

#[test]
fn a_peer_that_knows_the_secret_can_still_make_libzmq_abort() {
    let (mut server, at) = start(TCP, "secret");
    drop(server.stdin.take());
    let _claim = claim_with(*b"right", &at).unwrap();
    transport::only_libzmq("its thread shakes hands after a single turn");
    let mut next = Node::new();
    next.engine.connect(Client::new(channel(), rid("client")).server(at).secret(secret())).unwrap();
    let _ = next.turn();
    aborts(server);
}

#[test]
fn an_ipc_connection_without_a_free_file_descriptor_makes_libzmq_abort() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("socket");
    let (server, _) = start(&format!("ipc://{}", path.display()), "secret");
    let _open: Vec<_> = (0..70).map(|_| UnixStream::connect(&path)).collect();
    aborts(server);
}

/// Sends 1,000 records and a heartbeat to a server that does not turn, and resets the connection.
fn leave_a_heartbeat_behind(at: &Endpoint) {
    // Here, each process that another test is starting would hold a copy of the socket, and put off the reset.
    let mut sender = child::start(&["heartbeat", at.as_str()]);
    assert!(sender.wait().unwrap().success());
    // After this handshake, libzmq's thread has seen the reset.
    shake_hands(&mut connect(at), "DEALER", b"").unwrap();
}

pub fn send_a_heartbeat(at: &Endpoint) {
    const PING: &[u8] = b"\x04\x07\x04PING\0\0";
    let mut stream = connect(at);
    shake_hands(&mut stream, "DEALER", b"").unwrap();
    stream.write_all(&[PING, &b"\0\x01x".repeat(1000), PING].concat()).unwrap();
    // The first PONG stays unread, so the close is a reset.
    stream.peek(&mut [0]).unwrap();
}

#[test]
fn a_heartbeat_behind_a_full_queue_makes_libzmq_abort_when_its_sender_has_gone() {
    let (server, at) = start(TCP, "none");
    leave_a_heartbeat_behind(&at);
    aborts(server);
}

#[test]
fn a_heartbeat_does_no_harm_while_the_queue_has_room() {
    let (server, at) = start(TCP, "long-queue");
    leave_a_heartbeat_behind(&at);
    serves(server, Client::new(channel(), rid("client")).server(at));
}

#[test]
fn none_of_the_three_inputs_harms_the_direct_transport() {
    let (mut server, at) = start(TCP, "direct");
    drop(server.stdin.take());
    let _open = [&next_id()[..], b""].map(|id| {
        let mut stream = connect(&at);
        shake_hands(&mut stream, "DEALER", id).unwrap();
        stream
    });
    leave_a_heartbeat_behind(&at);
    serves(server, Client::new(channel(), rid("client")).server(at));

    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("socket");
    let (mut server, at) = start(&format!("ipc://{}", path.display()), "direct");
    drop(server.stdin.take());
    let mut open: Vec<_> = (0..70).map(|_| UnixStream::connect(&path).unwrap()).collect();
    // The listener rests with the last of these in its backlog, and accepts it when the others have gone.
    open[50].read_exact(&mut [0; 64]).unwrap();
    let mut last = open.pop().unwrap();
    drop(open);
    last.set_read_timeout(Some(WATCHDOG)).unwrap();
    last.read_exact(&mut [0; 64]).unwrap();
    serves(server, Client::new(channel(), rid("client")).server(at));
}

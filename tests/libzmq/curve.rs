//! Encryption, and the authentication of clients.

use std::io::Write;
use std::net::TcpListener;

use zmq::SocketEvent::{HANDSHAKE_FAILED_AUTH, HANDSHAKE_FAILED_PROTOCOL};
use zmq::{Context, CurveKeyPair, DONTWAIT, Message, Socket, SocketType};

use crate::kit::{Watched, await_record, bind, never, recv, send, socket, until};

const ASKED_AT: &str = "inproc://zeromq.zap.01";
/// `ZMQ_PROTOCOL_ERROR_ZMTP_MECHANISM_MISMATCH`.
const MECHANISM_MISMATCH: u32 = 0x1100_0002;

fn pair() -> CurveKeyPair {
    CurveKeyPair::new().expect("this test needs a libzmq with CURVE")
}

fn listen(context: &Context, own: &CurveKeyPair) -> (Socket, String) {
    let router = socket(context, SocketType::ROUTER);
    router.set_curve_server(true).unwrap();
    router.set_curve_secretkey(&own.secret_key).unwrap();
    router.set_zap_domain("a lane").unwrap();
    let endpoint = bind(&router);
    (router, endpoint)
}

fn dial(context: &Context, server: &CurveKeyPair, own: &CurveKeyPair, endpoint: &str) -> Watched {
    dial_with(context, socket(context, SocketType::DEALER), server, own, endpoint)
}

fn dial_with(
    context: &Context,
    dealer: Socket,
    server: &CurveKeyPair,
    own: &CurveKeyPair,
    endpoint: &str,
) -> Watched {
    dealer.set_curve_serverkey(&server.public_key).unwrap();
    dealer.set_curve_publickey(&own.public_key).unwrap();
    dealer.set_curve_secretkey(&own.secret_key).unwrap();
    let dealer = Watched::over(context, dealer);
    dealer.connect(endpoint).unwrap();
    dealer
}

// This is why a context gets its authenticator before its first socket under keys listens.
#[test]
#[ignore = "needs a libzmq with CURVE"]
fn without_an_authenticator_every_client_is_admitted() {
    let (server, client) = (pair(), pair());
    let context = Context::new();
    let (router, endpoint) = listen(&context, &server);
    let dealer = dial(&context, &server, &client, &endpoint);
    send(&dealer, &[b"hello"]).unwrap();
    assert_eq!(await_record(&router)[1], b"hello");
}

// `io/libzmq/zap.rs` relies on this: it reads the request and writes the answer. The engine takes the client's key
// from the client's records.
#[test]
#[ignore = "needs a libzmq with CURVE"]
fn a_client_waits_for_authentication_and_its_records_carry_the_answers_user_id() {
    let (server, client) = (pair(), pair());
    let context = Context::new();
    let door = socket(&context, SocketType::ROUTER);
    door.bind(ASKED_AT).unwrap();
    let (router, endpoint) = listen(&context, &server);
    let dealer = dial(&context, &server, &client, &endpoint);
    send(&dealer, &[b"hello"]).unwrap();
    let asked = await_record(&door);
    assert_eq!((&asked[1][..], &asked[2][..], &asked[4][..]), (&b""[..], &b"1.0"[..], &b"a lane"[..]));
    assert_eq!((&asked[7][..], &asked[8][..]), (&b"CURVE"[..], &client.public_key[..]));
    assert!(never(&context, || recv(&router)), "the record waits for the answer");
    let answer: [&[u8]; 8] = [&asked[0], b"", b"1.0", &asked[3], b"200", b"OK", b"its name", b""];
    send(&door, &answer).unwrap();
    let mut frame = Message::new();
    until("a record arrives", || router.recv(&mut frame, DONTWAIT).ok());
    router.recv(&mut frame, DONTWAIT).unwrap();
    assert_eq!(&frame[..], b"hello");
    assert_eq!(frame.gets("User-Id"), Some("its name"));
}

// `Failure::KeyRefused` relies on this.
#[test]
#[ignore = "needs a libzmq with CURVE"]
fn a_refused_client_gets_a_handshake_failure_with_the_answers_status_code() {
    let (server, client) = (pair(), pair());
    let context = Context::new();
    let door = socket(&context, SocketType::ROUTER);
    door.bind(ASKED_AT).unwrap();
    let (_router, endpoint) = listen(&context, &server);
    let dealer = dial(&context, &server, &client, &endpoint);
    let asked = await_record(&door);
    let answer: [&[u8]; 8] = [&asked[0], b"", b"1.0", &asked[3], b"400", b"no", b"", b""];
    send(&door, &answer).unwrap();
    assert_eq!(dealer.await_event(HANDSHAKE_FAILED_AUTH).pop().unwrap().value, 400);
}

// `Failure::{NoKeys, KeysWanted}` rely on this. If the peer closes the connection first, the dialler sees no
// reason.
#[test]
#[ignore = "needs a libzmq with CURVE"]
fn a_dialler_reports_a_mechanism_mismatch_if_only_one_side_uses_keys() {
    let (server, client) = (pair(), pair());
    let context = Context::new();
    for wanted in [b"NULL\0", b"CURVE"] {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let endpoint = format!("tcp://{}", listener.local_addr().unwrap());
        let dealer = if wanted == b"CURVE" {
            Watched::dial(&context, SocketType::DEALER, &endpoint)
        } else {
            dial(&context, &server, &client, &endpoint)
        };
        let (mut stream, _) = listener.accept().unwrap();
        let mut greeting = [0; 64];
        (greeting[0], greeting[9], greeting[10]) = (0xff, 0x7f, 3);
        greeting[12..17].copy_from_slice(wanted);
        stream.write_all(&greeting).unwrap();
        assert_eq!(dealer.await_event(HANDSHAKE_FAILED_PROTOCOL).pop().unwrap().value, MECHANISM_MISMATCH);
    }
}

// `docs/libzmq.md` relies on this: under keys, only an admitted client can claim the routing id that aborts
// libzmq.
#[test]
#[ignore = "needs a libzmq with CURVE"]
fn a_refused_client_cannot_claim_a_routing_id() {
    let (server, known, thief) = (pair(), pair(), pair());
    let context = Context::new();
    let door = socket(&context, SocketType::ROUTER);
    door.bind(ASKED_AT).unwrap();
    let (router, endpoint) = listen(&context, &server);
    let answer = |status: &[u8], name: &[u8]| {
        let asked = await_record(&door);
        send(&door, &[&asked[0], b"", b"1.0", &asked[3], status, b"", name, b""]).unwrap();
    };
    let id_of = |dealer: &Watched| {
        answer(b"200", b"known");
        send(dealer, &[b"hello"]).unwrap();
        let id = await_record(&router).swap_remove(0);
        u32::from_be_bytes(id[1..].try_into().unwrap())
    };
    let first = dial(&context, &server, &known, &endpoint);
    let next = id_of(&first).wrapping_add(1);
    let dealer = socket(&context, SocketType::DEALER);
    dealer.set_identity(&[&[0][..], &next.to_be_bytes()].concat()).unwrap();
    let claimant = dial_with(&context, dealer, &server, &thief, &endpoint);
    answer(b"400", b"");
    claimant.await_event(HANDSHAKE_FAILED_AUTH);
    // If libzmq had accepted the claim, it would abort this process now.
    let second = dial(&context, &server, &known, &endpoint);
    assert_eq!(id_of(&second), next);
}

//! Crowds and strangers at a listener under TLS.

use std::io::Write;
use std::net::TcpStream;
use std::sync::Arc;
use std::time::Duration;

use rustls::crypto::{ActiveKeyExchange, CryptoProvider, SharedSecret, SupportedKxGroup};
use rustls::{ClientConfig, ClientConnection, NamedGroup, RootCertStore};
use wakeful::{Endpoint, Event, Failure, TlsFailure, host_fn};
use wakeful_testkit::raw::{Admission, HELLO, head};
use wakeful_testkit::steps::texts;
use wakeful_testkit::tls::{Authority, address};
use wakeful_testkit::zmtp::{greeting, is_closed, ready, record};
use wakeful_testkit::{Node, arrive, clock, mute, pass_all, s, seeded, settle, until, until_ready};

use super::{builder, client, metric, outcome, serving, under};

/// Connects, and sends the first flight of a handshake.
pub(super) fn first_flight(config: Arc<ClientConfig>, at: &Endpoint) -> (ClientConnection, TcpStream) {
    let mut connection = ClientConnection::new(config, address(at).ip().into()).unwrap();
    let mut stream = TcpStream::connect(address(at)).unwrap();
    connection.write_tls(&mut stream).unwrap();
    (connection, stream)
}

/// Does the same for one of a crowd, which goes no further. From now on, each step takes as long as a signature.
pub(super) fn hello(authority: &Authority, at: &Endpoint) -> TcpStream {
    clock::set_tick(Duration::from_micros(30));
    let (_, stream) = first_flight(authority.dialler(&authority.issue(&["crowd"])), at);
    stream.set_nonblocking(true).unwrap();
    stream
}

pub(super) fn answered(crowd: &[TcpStream]) -> usize {
    crowd.iter().filter(|stream| stream.peek(&mut [0]).is_ok()).count()
}

#[test]
fn a_crowd_shakes_hands_over_many_turns_and_a_ready_peer_is_served_meanwhile() {
    let ours = Authority::new("ours");
    let engine = builder(seeded()).tls(ours.member("server")).tls_time_max(Duration::from_micros(100));
    let (mut server, at) = serving(Node::of(engine.build().unwrap()));
    let mut ready = client("ready", &ours.member("ready"), &at);
    until_ready(&mut [&mut server, &mut ready], 1);
    let crowd: Vec<_> = (0..100).map(|_| hello(&ours, &at)).collect();
    let (mut done, mut turns) = (0, 0);
    while done < crowd.len() {
        ready.send("meanwhile");
        let report = server.turn();
        let _ = ready.turn();
        turns += usize::from(!texts(&server.events()).is_empty());
        let before = std::mem::replace(&mut done, answered(&crowd));
        assert!(done - before < 5 && (report.work_left || done == crowd.len()), "{before}, then {done}");
        // The rest of the crowd waits in the kernel.
        assert!(server.engine.snapshot().silent <= done + 16);
    }
    assert!(turns >= 20, "served in {turns} turns");
}

#[test]
fn the_record_of_a_ready_peer_goes_before_the_handshakes_of_its_turn() {
    let ours = Authority::new("ours");
    let engine = builder(seeded()).strict_budget(false).tls_time_max(Duration::from_micros(100));
    let (mut server, at) = serving(Node::of(engine.tls(ours.member("server")).build().unwrap()));
    let mut ready = client("ready", &ours.member("ready"), &at);
    until_ready(&mut [&mut server, &mut ready], 1);
    settle(&mut [&mut server, &mut ready]);
    let (crowd, mut handled): (Vec<_>, _) = ((0..60).map(|_| hello(&ours, &at)).collect(), 0);
    while let before @ ..60 = answered(&crowd) {
        ready.send("meanwhile");
        let mut host = host_fn(|event, _| {
            if let Event::Message { .. } = event {
                assert_eq!(answered(&crowd), before);
                handled += 1;
            }
        });
        let _ = (server.engine.turn_at(server.now, &mut host), ready.turn());
    }
    assert!(handled >= 12, "{handled}");
}

#[test]
fn a_handshake_that_stands_still_ends_after_20_s_of_watched_time() {
    let ours = Authority::new("ours");
    let (mut server, at) = serving(under(&ours.member("server")));
    let mut strangers = [hello(&ours, &at), TcpStream::connect(address(&at)).unwrap()];
    strangers[1].write_all(&[0x16, 3, 1, 0x20]).unwrap();
    until(&mut [&mut server], "accepted", |nodes| nodes[0].engine.snapshot().silent == 2);
    for _ in 0..19 {
        let _ = server.pass(s(60));
    }
    assert_eq!(server.engine.snapshot().silent, 2);
    let _ = server.pass(s(1));
    until(&mut [&mut server], "ended", |nodes| nodes[0].engine.snapshot().silent == 0);
    assert_eq!(metric(&server, "wakeful_tls_failures_total", "tlsCutOff"), 2);
    assert!(strangers.iter_mut().all(|stream| stream.set_nonblocking(false).is_ok() && is_closed(stream)));
}

/// An answer to a first flight begins with a record of the handshake, and an alert does not.
fn is_signed(stream: &TcpStream) -> bool {
    let mut first = [0];
    stream.peek(&mut first).is_ok() && first == [0x16]
}

#[test]
fn first_flights_that_arrive_in_the_last_second_keep_to_the_time_for_tls() {
    let ours = Authority::new("ours");
    let engine = builder(seeded()).tls(ours.member("server")).tls_time_max(Duration::from_micros(100));
    let (mut server, at) = serving(Node::of(engine.build().unwrap()));
    let mut crowd: Vec<_> = (0..100).map(|_| TcpStream::connect(address(&at)).unwrap()).collect();
    until(&mut [&mut server], "accepted", |nodes| nodes[0].engine.snapshot().silent == 100);
    pass_all(&mut [&mut server], s(19), s(1));
    let config = ours.dialler(&ours.issue(&["crowd"]));
    for stream in &mut crowd {
        ClientConnection::new(config.clone(), address(&at).ip().into()).unwrap().write_tls(stream).unwrap();
        stream.set_nonblocking(true).unwrap();
    }
    arrive();
    let _ = server.pass(s(1));
    let signed = crowd.iter().filter(|stream| is_signed(stream)).count();
    assert!(signed < 5, "{signed} signatures in one turn");
}

/// A group for the exchange of keys that no listener knows.
#[derive(Debug)]
struct Unknown;

impl SupportedKxGroup for Unknown {
    fn start(&self) -> Result<Box<dyn ActiveKeyExchange>, rustls::Error> {
        Ok(Box::new(Self))
    }

    fn name(&self) -> NamedGroup {
        NamedGroup::Unknown(0x1234)
    }
}

impl ActiveKeyExchange for Unknown {
    fn complete(self: Box<Self>, _: &[u8]) -> Result<SharedSecret, rustls::Error> {
        unreachable!()
    }

    fn pub_key(&self) -> &[u8] {
        b"key"
    }

    fn group(&self) -> NamedGroup {
        self.name()
    }
}

/// The listener asks such a dialler to repeat its hello, and signs only the answer to that.
#[test]
fn repeated_first_flights_that_arrive_in_the_last_second_keep_to_the_time_for_tls() {
    let ours = Authority::new("ours");
    let engine = builder(seeded()).tls(ours.member("server"));
    let (mut server, at) =
        serving(Node::of(engine.tls_time_max(Duration::from_micros(100)).build().unwrap()));
    let mut provider = CryptoProvider::clone(ours.dialler(&ours.issue(&["crowd"])).crypto_provider());
    provider.kx_groups.insert(0, &Unknown);
    let config = ClientConfig::builder_with_provider(provider.into()).with_safe_default_protocol_versions();
    let config =
        Arc::new(config.unwrap().with_root_certificates(RootCertStore::empty()).with_no_client_auth());
    let mut crowd: Vec<_> = (0..100).map(|_| first_flight(config.clone(), &at)).collect();
    settle(&mut [&mut server]);
    pass_all(&mut [&mut server], s(19), s(1));
    for (connection, stream) in &mut crowd {
        connection.read_tls(stream).unwrap();
        connection.process_new_packets().unwrap();
        connection.write_tls(stream).unwrap();
        stream.set_nonblocking(true).unwrap();
    }
    arrive();
    let _ = server.pass(s(1));
    let signed = crowd.iter().filter(|(_, stream)| is_signed(stream)).count();
    assert!(signed < 5, "{signed} signatures in one turn");
}

/// A dialler may send its records right behind its last flight.
#[test]
fn a_last_flight_that_has_arrived_with_the_hello_prevents_the_time_out() {
    let ours = Authority::new("ours");
    let (mut server, at) = serving(under(&ours.member("server")));
    wakeful_testkit::claim(at.as_str());
    let (mut connection, mut stream) = first_flight(ours.dialler(&ours.issue(&["peer"])), &at);
    settle(&mut [&mut server]);
    while connection.is_handshaking() {
        connection.read_tls(&mut stream).unwrap();
        connection.process_new_packets().unwrap();
    }
    pass_all(&mut [&mut server], s(19), s(1));
    let hello = record(&[&head(HELLO, &Admission::client("peer").bytes())]);
    connection.writer().write_all(&[greeting(), ready("DEALER", b""), hello].concat()).unwrap();
    while connection.wants_write() {
        connection.write_tls(&mut stream).unwrap();
    }
    arrive();
    pass_all(&mut [&mut server], s(1), s(1));
    let snapshot = server.engine.snapshot();
    assert_eq!((snapshot.connections.len(), snapshot.counters.tls_failures), (1, 0));
}

#[test]
fn a_dialler_whose_listener_never_answers_times_out_and_sleeps_meanwhile() {
    let (_listener, at) = mute();
    let mut dialler = client("client", &Authority::new("ours").trusted(), &at);
    until(&mut [&mut dialler], "no work", |nodes| !nodes[0].turn().work_left);
    for _ in 0..20 {
        let _ = dialler.pass(s(1));
    }
    assert_eq!(outcome(&mut super::plain(), &mut dialler), Err(Failure::TimedOut));
}

#[test]
fn what_is_no_handshake_ends_only_its_own_connection() {
    let ours = Authority::new("ours");
    let (mut server, at) = serving(under(&ours.member("server")));
    let endless = [&[0x16, 3, 1, 0x40, 0, 1, 0xFF, 0xFF, 0xFF][..], &[0; 0x4000]].concat();
    for (count, (bytes, failure)) in (1..).zip([
        (&b"GET / HTTP/1.1\r\n\r\n"[..], TlsFailure::NoTls),
        (&[0x16, 3, 1, 0, 4, 1, 0, 0, 0], TlsFailure::Protocol),
        (&[0x16, 3, 1, 0xFF, 0xFF], TlsFailure::Protocol),
        (&endless, TlsFailure::Protocol),
    ]) {
        let mut stream = TcpStream::connect(address(&at)).unwrap();
        stream.write_all(bytes).unwrap();
        until(&mut [&mut server], "a count", |nodes| {
            nodes[0].engine.snapshot().counters.tls_failures == count
        });
        assert!(metric(&server, "wakeful_tls_failures_total", failure.name()) > 0 && is_closed(&mut stream));
    }
    assert_eq!(outcome(&mut server, &mut client("client", &ours.member("client"), &at)), Ok(()));
}

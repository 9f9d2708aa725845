//! Deadlines while a crowd cuts the polls short. No processor takes hundreds of wake-ups in 100 µs.

use std::cell::Cell;
use std::io::Write;
use std::net::{TcpListener, TcpStream};
use std::time::Duration;

use rustls::ClientConnection;
use wakeful::{
    Client, Endpoint, Event, Registration, Server, SessionDialler, SessionEnd, SessionEvent, SessionListener,
    Transport, host_fn,
};
use wakeful_testkit::mesh::named;
use wakeful_testkit::proxy::Proxy;
use wakeful_testkit::raw::{ACK, ADMIT, Raw, channel_send, probe, reply};
use wakeful_testkit::steps::lost;
use wakeful_testkit::tls::{Authority, address};
use wakeful_testkit::{
    Config, Node, any, arrive, channel, ms, mute, pass_all, rid, s, seeded, settle, spend, transport, until,
    until_ready, wait_until, zmtp,
};

use super::{hasty, serving};
use crate::sessions::kit::{HI, PONG, Rig, endpoint, listener, message, prepared};

const MANY: usize = 400;

/// An engine with a strict budget, and more sessions than one poll reports.
struct Busy {
    rig: Rig,
    crowd: Vec<TcpStream>,
    /// The time between two turns.
    gap: Duration,
}

impl Busy {
    fn new(count: usize) -> Self {
        Self::on(Node::of(hasty(true).build().unwrap()), count)
    }

    fn on(node: Node, count: usize) -> Self {
        let mut rig = Rig::on(node, listener().heartbeat(s(300), s(600)));
        Self { crowd: (0..count).map(|_| rig.open().0).collect(), rig, gap: ms(100) }
    }

    /// Returns whether an event is `wanted` within so many turns. All sessions send before each, and their handler
    /// uses up the budget.
    fn brings(&mut self, turns: u32, wanted: impl Fn(&Event<'_>) -> bool) -> bool {
        (0..turns).any(|_| {
            for socket in &self.crowd {
                self.rig.write(socket, &message(b"busy"));
            }
            let mut has_come = false;
            let mut slow = host_fn(|event, _| match event {
                Event::Session(SessionEvent::Message { .. }) => spend(ms(1) / 5),
                _ => has_come |= wanted(&event),
            });
            self.rig.node.now += self.gap;
            let _ = self.rig.node.engine.turn_at(self.rig.node.now, &mut slow);
            has_come
        })
    }
}

#[test]
fn a_peer_that_answers_is_not_judged_beside_a_busy_crowd() {
    let (mut node, at) = serving(hasty(true));
    let mut client = Raw::join("client", &at, &mut node);
    let mut busy = Busy::on(node, 100);
    for _ in 0..40 {
        assert!(!busy.brings(10, |event| matches!(event, Event::Lost { .. })));
        arrive();
        client.answer();
        arrive();
    }
}

#[test]
#[ignore = "computes long"]
fn a_peer_that_sends_and_does_not_answer_is_judged_within_16_s_beside_a_busy_crowd() {
    for (is_strict, messages) in [(false, 1), (false, 100), (true, 1), (true, 100)] {
        let (mut node, at) = serving(hasty(is_strict));
        let client = Raw::join("client", &at, &mut node);
        let mut busy = Busy::on(node, 100);
        let turns = (1..=200).find(|_| {
            (0..messages)
                .for_each(|_| _ = client.try_send(&channel_send(channel().as_str()), &[b"no answer"]));
            arrive();
            busy.brings(1, |event| matches!(event, Event::Lost { .. }))
        });
        assert!(matches!(turns, Some(150..=160)), "{turns:?}, strict: {is_strict}, messages: {messages}");
    }
}

/// A round takes 20 s, in which the client answers one probe four times.
#[test]
fn the_acks_of_a_repeated_probe_do_not_hide_that_of_the_next_one() {
    transport::pin(Transport::Direct);
    let (mut node, at) = serving(hasty(true));
    let mut client = Raw::join("client", &at, &mut node);
    let mut rig = Rig::on(node, listener().heartbeat(s(300), s(600)));
    let crowd: Vec<_> = (0..20).map(|_| rig.open().0).collect();
    for _ in 0..100 {
        for socket in &crowd {
            rig.write(socket, &message(b"busy"));
        }
        client.answer();
        arrive();
        rig.node.now += s(1);
        let _ = rig.node.least_turn();
    }
    assert_eq!(lost(&rig.node.events()), []);
}

/// Their sockets wait for so long that turns read ahead beyond the budget.
#[test]
fn the_last_messages_of_clients_that_have_exited_all_reach_a_host_that_turns_rarely() {
    const COUNT: usize = 30;
    transport::pin(Transport::Direct);
    let (mut node, at) = serving(hasty(false));
    let proxy = Proxy::to(&at);
    let mut clients: Vec<_> =
        (0..COUNT).map(|number| Node::client(&number.to_string(), &proxy.endpoint)).collect();
    let mut nodes: Vec<_> = clients.iter_mut().chain([&mut node]).collect();
    until(&mut nodes, "all are ready", |nodes| nodes[COUNT].ready_peers() == COUNT);
    settle(&mut nodes);
    node.events();
    for client in &mut clients {
        client.send("last");
        client.flush();
    }
    arrive();
    proxy.tear();
    arrive();
    let (mut messages, mut gone) = (0, 0);
    wait_until("all have gone", || {
        node.now += ms(200);
        let mut slow = host_fn(|event, _| match event {
            Event::Message { .. } => {
                messages += 1;
                spend(ms(5));
            }
            Event::Lost { .. } => gone += 1,
            _ => {}
        });
        let _ = node.engine.turn_at(node.now, &mut slow);
        gone == COUNT
    });
    assert_eq!(messages, COUNT);
}

#[test]
fn a_busy_crowd_does_not_put_the_drain_of_a_server_off() {
    let (mut node, at) = serving(hasty(true));
    let _client = Raw::join("client", &at, &mut node);
    let mut busy = Busy::on(node, 100);
    busy.rig.node.engine.drain_registration(&Registration::Server(channel()), None).unwrap();
    assert!(busy.brings(100, |event| matches!(event, Event::Drained { .. })));
}

#[test]
#[ignore = "needs 900 file descriptors"]
fn a_busy_crowd_does_not_put_the_time_out_of_a_request_to_a_server_off() {
    let (mut busy, mut server) = (Busy::new(MANY), Raw::server("server"));
    let node = &mut busy.rig.node;
    node.engine.connect(Client::new(channel(), rid("client")).server(server.endpoint.clone())).unwrap();
    server.hello(node);
    server.admit(node);
    node.engine.outbox().request(&channel(), &[b"?"], s(1)).unwrap();
    assert!(busy.brings(100, |event| matches!(event, Event::Completed { .. })));
}

#[test]
#[ignore = "needs 900 file descriptors"]
fn a_busy_crowd_does_not_put_the_time_out_of_a_request_on_a_session_off() {
    let (mut busy, server) = (Busy::new(MANY), TcpListener::bind("127.0.0.1:0").unwrap());
    let dialler = SessionDialler::new(named("other"), endpoint(server.local_addr().unwrap()));
    busy.rig.node.engine.dial_session(dialler.heartbeat(s(300), s(600))).unwrap();
    let id = busy.rig.opened();
    busy.rig.outbox().session_request(id, HI, s(1)).unwrap();
    assert!(busy.brings(1_200, |event| matches!(event, Event::Session(SessionEvent::Completed { .. }))));
}

/// The crowd gets no pings. Theirs would be overdue, and overdue work comes after the end of the poll.
#[test]
#[ignore = "needs 900 file descriptors"]
fn a_busy_crowd_without_pings_does_not_keep_a_silent_session_open() {
    let mut busy = Busy::new(MANY);
    let at = busy.rig.node.engine.listen_sessions(SessionListener::new(named("other"), any())).unwrap();
    let _silent = TcpStream::connect(at.socket_addr().unwrap()).unwrap();
    busy.rig.opened();
    assert!(busy.brings(200, |event| {
        matches!(event, Event::Session(SessionEvent::Closed { end: SessionEnd::Silent, .. }))
    }));
}

/// A link that has had a wake-up under TLS seems to have input until its handshake is complete.
#[test]
#[ignore = "needs 900 file descriptors"]
fn a_busy_crowd_does_not_keep_a_dial_whose_handshake_of_tls_stands_still() {
    transport::pin(Transport::Direct);
    let (mut busy, (port, at)) = (Busy::new(MANY), mute());
    let client = Client::new(channel(), rid("client")).server(at);
    busy.rig.node.engine.connect(client.tls(Authority::new("ours").member("client"))).unwrap();
    settle(&mut [&mut busy.rig.node]);
    let (mut server, _) = port.accept().unwrap();
    server.write_all(&[0x16, 3, 3, 0x20]).unwrap();
    settle(&mut [&mut busy.rig.node]);
    assert!(busy.brings(1_200, |event| matches!(event, Event::Failed { .. })));
}

#[test]
fn a_trickle_within_a_record_of_tls_does_not_put_the_time_for_the_login_off() {
    let (mut busy, own) = (Busy::new(100), Authority::new("own"));
    let options = SessionListener::new(named("other"), "tls://127.0.0.1:0".parse().unwrap());
    // A round of this crowd takes 10 s, so the default time for silence could end first.
    let options = options.tls(own.member("127.0.0.1")).login_time_max(s(2)).heartbeat(s(1), s(600));
    let at = address(&Endpoint::try_from(&busy.rig.node.engine.listen_sessions(options).unwrap()).unwrap());
    let mut connection =
        ClientConnection::new(own.dialler(&own.issue(&["stranger"])), at.ip().into()).unwrap();
    let mut stranger = TcpStream::connect(at).unwrap();
    stranger.set_nodelay(true).unwrap();
    connection.write_tls(&mut stranger).unwrap();
    settle(&mut [&mut busy.rig.node]);
    connection.complete_io(&mut stranger).unwrap();
    busy.rig.opened();
    stranger.write_all(&[0x17, 3, 3, 0x40, 0]).unwrap();
    let is_late = |event: &Event<'_>| {
        matches!(event, Event::Session(SessionEvent::Closed { end: SessionEnd::NotLoggedIn, .. }))
    };
    assert!((0..1_200).any(|_| stranger.write_all(&[0]).is_ok() && busy.brings(1, is_late)));
}

/// Returns connections to a direct listener that have sent nothing yet.
fn strangers(node: &mut Node, at: &Endpoint) -> Vec<TcpStream> {
    let strangers = (0..MANY).map(|_| zmtp::connect(at)).collect();
    until(&mut [node], "accepted", |nodes| nodes[0].engine.snapshot().silent == MANY);
    strangers
}

/// Fills the next polls with wake-ups that begin no rotation.
fn wake(strangers: &mut [TcpStream]) {
    for stranger in strangers {
        stranger.write_all(&[0xFF]).unwrap();
    }
    arrive();
}

/// The last rotation has read the hello. That was no look for the probe.
#[test]
#[ignore = "needs 900 file descriptors"]
fn an_opening_probe_that_no_poll_has_reported_yet_prevents_the_time_out() {
    transport::pin(Transport::Direct);
    let (mut node, at) = serving(hasty(true));
    let mut client = Raw::client("client", &at);
    client.introduce();
    client.wait(&mut node, ADMIT);
    pass_all(&mut [&mut node], s(19), s(1));
    let mut strangers = strangers(&mut node, &at);
    wake(&mut strangers);
    client.send(&probe(1), &[]);
    arrive();
    node.now += s(1);
    settle(&mut [&mut node]);
    assert_eq!((node.ready_peers(), lost(&node.events())), (1, vec![]));
}

/// The last rotation has read a ping. That was not the last share.
#[test]
#[ignore = "needs 900 file descriptors"]
fn a_login_that_no_poll_has_reported_yet_is_not_late() {
    transport::pin(Transport::Direct);
    let (mut node, at) = serving(hasty(true));
    let mut strangers = strangers(&mut node, &at);
    let mut rig = Rig::on(node, listener().login_time_max(s(2)));
    let (client, _) = rig.open();
    rig.answers_ping(&client);
    rig.pass(s(1));
    wake(&mut strangers);
    rig.write(&client, &message(b"login"));
    arrive();
    rig.node.now += s(1);
    assert_eq!(rig.payload(), b"login");
}

/// Returns an engine with a strict budget that has time for a few packets of the crowd.
fn brisk() -> Node {
    let config = Config { receiving_time_max: ms(2), ..seeded() };
    Node::of(transport::builder(config).strict_budget(true).build().unwrap())
}

/// Each look finds a reply that has come since the socket was last empty.
#[test]
fn a_steady_stream_of_other_replies_does_not_put_the_time_out_of_a_request_off() {
    let (mut busy, mut server) = (Busy::on(brisk(), 20), Raw::server("server"));
    let node = &mut busy.rig.node;
    node.engine.connect(Client::new(channel(), rid("client")).server(server.endpoint.clone())).unwrap();
    server.hello(node);
    server.admit(node);
    node.engine.outbox().request(&channel(), &[b"?"], s(1)).unwrap();
    assert!((0..100).any(|_| {
        server.send(&reply(u64::MAX, 0), &[]);
        arrive();
        busy.brings(1, |event| matches!(event, Event::Completed { .. }))
    }));
}

#[test]
fn a_steady_stream_of_pongs_does_not_put_the_time_out_of_a_request_on_a_session_off() {
    let (mut busy, port) = (Busy::on(brisk(), 20), TcpListener::bind("127.0.0.1:0").unwrap());
    let dialler = SessionDialler::new(named("other"), endpoint(port.local_addr().unwrap()));
    busy.rig.node.engine.dial_session(dialler).unwrap();
    let (server, id) = busy.rig.accepted_by(&port);
    busy.rig.outbox().session_request(id, HI, s(1)).unwrap();
    assert!((0..100).any(|_| {
        busy.rig.write(&server, PONG);
        busy.brings(1, |event| matches!(event, Event::Session(SessionEvent::Completed { .. })))
    }));
}

/// The last rotation has served only held records. That was no look for the ACK.
#[test]
fn an_ack_that_follows_a_share_of_held_records_prevents_the_verdict() {
    transport::pin(Transport::Direct);
    let mut rig = Rig::on(brisk(), listener());
    let at = rig.node.serve(Server::new(channel(), rid("server"), any()));
    let mut client = Node::client("client", &at);
    until_ready(&mut [&mut rig.node, &mut client], 1);
    settle(&mut [&mut rig.node, &mut client]);
    pass_all(&mut [&mut rig.node], ms(14_900), ms(100));
    (0..50).for_each(|_| client.send("held"));
    arrive();
    let turn = |node: &mut Node, later, count| {
        let mut slow = host_fn(|event, _| match event {
            Event::Message { .. } => spend(ms(3)),
            Event::Lost { reason, .. } => panic!("{reason:?}"),
            _ => {}
        });
        node.now += later;
        (0..count).for_each(|_| _ = node.engine.turn_at(node.now, &mut slow));
    };
    turn(&mut rig.node, ms(20), 10);
    turn(&mut rig.node, ms(40), 5);
    // The last turn before the deadline has no time to accept. So the next one begins there, and looks before it receives.
    let _other = rig.connect();
    turn(&mut rig.node, ms(30), 1);
    settle(&mut [&mut client]);
    turn(&mut rig.node, ms(30), 5);
}

#[test]
fn a_trickle_does_not_put_the_time_for_the_upgrade_off() {
    let mut busy = Busy::on(brisk(), 20);
    let options = SessionListener::new(named("other"), "ws://127.0.0.1:0".parse().unwrap());
    let at = busy.rig.node.engine.listen_sessions(options).unwrap();
    let stranger = prepared(TcpStream::connect(at.socket_addr().unwrap()).unwrap());
    busy.rig.write(&stranger, b"GET /");
    settle(&mut [&mut busy.rig.node]);
    assert!((0..300).any(|_| {
        busy.rig.write(&stranger, b"a");
        busy.brings(1, |_| false);
        stranger.peek(&mut [0]).is_ok()
    }));
    busy.rig.sends(&stranger, b"HTTP/1.1 408");
}

/// The engine waits 2 s for a peer without flow control.
#[test]
#[ignore = "computes long"]
fn a_busy_crowd_does_not_let_a_client_that_goes_on_sending_put_a_drain_off() {
    let mut node = brisk();
    let at = node.serve(Server::new(channel(), rid("server"), any()));
    let mut client = Raw::join("client", &at, &mut node);
    let mut busy = Busy { gap: ms(4), ..Busy::on(node, 100) };
    busy.rig.node.engine.drain_registration(&Registration::Server(channel()), None).unwrap();
    assert!((0..10).any(|_| {
        client.message("late");
        client.answer();
        arrive();
        busy.brings(250, |event| matches!(event, Event::Drained { .. }))
    }));
}

#[test]
fn a_trickle_does_not_put_the_time_for_a_frame_off() {
    let mut busy = Busy::on(brisk(), 20);
    let options = SessionListener::new(named("other"), any()).heartbeat(s(1), s(600));
    let at = busy.rig.node.engine.listen_sessions(options).unwrap();
    let client = prepared(TcpStream::connect(at.socket_addr().unwrap()).unwrap());
    settle(&mut [&mut busy.rig.node]);
    let turns = message(&[7; 600]).iter().position(|byte| {
        busy.rig.write(&client, &[*byte]);
        busy.brings(1, |event| {
            matches!(event, Event::Session(SessionEvent::Closed { end: SessionEnd::UnfinishedFrame, .. }))
        })
    });
    assert!(matches!(turns, Some(100..300)), "{turns:?}");
}

/// A round of the rotation takes longer than the 2 s for which the engine waits for a peer without flow control.
#[test]
fn a_drain_beside_a_busy_crowd_reads_the_calls_that_have_arrived() {
    let mut node = brisk();
    let at = node.serve(Server::new(channel(), rid("server"), any()));
    let client = Raw::join("client", &at, &mut node);
    let (mut busy, handled) = (Busy::on(node, 100), Cell::new(0));
    busy.brings(20, |_| false);
    (0..100).for_each(|_| client.message("early"));
    arrive();
    busy.rig.node.engine.drain_registration(&Registration::Server(channel()), None).unwrap();
    let is_drained = |event: &Event<'_>| {
        assert!(!matches!(event, Event::Lost { .. }));
        handled.set(handled.get() + usize::from(matches!(event, Event::Message { .. })));
        matches!(event, Event::Drained { .. })
    };
    // The client answers no probe. However slow the machine is, its deadline must not come first.
    let has_come = busy.brings(60, is_drained);
    busy.gap = ms(1);
    assert!(has_come || busy.brings(5_000, is_drained));
    assert_eq!(handled.get(), 100);
}

/// Returns a server with so many clients without flow control, beside 20 sessions whose shares each fill a turn.
fn in_slow_rounds(round: Duration, clients: usize) -> (Busy, Vec<Raw>) {
    let config = Config { receiving_time_max: ms(2), share_time_max: ms(2), ..seeded() };
    let mut node = Node::of(transport::builder(config).strict_budget(true).build().unwrap());
    let at = node.serve(Server::new(channel(), rid("server"), any()));
    let clients = (0..clients).map(|number| Raw::join(&format!("client-{number}"), &at, &mut node)).collect();
    let mut busy = Busy { gap: round / 20, ..Busy::on(node, 20) };
    busy.brings(10, |_| false);
    (busy, clients)
}

#[test]
fn a_drain_in_slow_rounds_lasts_until_its_client_stops_sending() {
    let (mut busy, mut clients) = in_slow_rounds(s(1), 1);
    let handled = Cell::new(0);
    busy.rig.node.engine.drain_registration(&Registration::Server(channel()), None).unwrap();
    assert!((0..2_000).any(|round| {
        if round < 20 {
            clients[0].message("late");
        }
        clients[0].answer();
        arrive();
        busy.brings(1, |event| {
            assert!(!matches!(event, Event::Lost { .. }));
            handled.set(handled.get() + u32::from(matches!(event, Event::Message { .. })));
            matches!(event, Event::Drained { is_complete: true, .. })
        })
    }));
    assert_eq!(handled.get(), 20);
}

/// On libzmq the clients share a socket, and each is read only in every few rounds.
#[test]
fn a_drain_in_slow_rounds_reads_the_calls_of_all_clients() {
    let ((mut busy, mut clients), handled) = (in_slow_rounds(s(2), 4), Cell::new(0));
    (0..5).for_each(|_| clients.iter().for_each(|client| client.message("early")));
    arrive();
    busy.rig.node.engine.drain_registration(&Registration::Server(channel()), None).unwrap();
    assert!((0..2_000).any(|_| {
        for client in &mut clients {
            client.answer();
        }
        busy.brings(1, |event| {
            if matches!(event, Event::Message { .. }) {
                handled.set(handled.get() + 1);
                spend(ms(2));
            }
            matches!(event, Event::Drained { .. })
        })
    }));
    assert_eq!(handled.get(), 20);
}

/// The client has sent its next probe before each look.
#[test]
fn a_slow_round_does_not_let_the_probes_of_a_client_put_a_drain_off() {
    let (mut busy, mut clients) = in_slow_rounds(s(8), 1);
    let client = &mut clients[0];
    busy.rig.node.engine.drain_registration(&Registration::Server(channel()), None).unwrap();
    client.send(&probe(1), &[]);
    assert!((0..200).any(|_| {
        arrive();
        client.answer();
        if client.got(ACK).is_some() {
            client.send(&probe(1), &[]);
            arrive();
        }
        busy.brings(1, |event| {
            assert!(!matches!(event, Event::Lost { .. }));
            matches!(event, Event::Drained { .. })
        })
    }));
}

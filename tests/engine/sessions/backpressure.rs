//! Clients that ask for more than their queue holds.

use std::io::Write;
use std::net::Shutdown;

use wakeful::{Event, OwnedEvent, Packet, SessionEnd, SessionEvent, SessionId, host_fn};
use wakeful_testkit::{Node, arrive, s, wait_until};

use super::client::*;
use super::kit::*;

/// A listener whose queues soon fill, and a host that answers within its handler.
struct Server {
    rig: Rig,
    /// The size of each reply. Without one, the host ignores the requests.
    bytes: Option<usize>,
    asked: u64,
    /// For each message, the requests before it.
    messages: Vec<u64>,
    end: Option<SessionEnd>,
}

impl Server {
    fn new(wire: Wire, bytes: Option<usize>) -> (Self, Client, SessionId) {
        let mut rig = Rig::with(wire.listener().unsent_bytes_max(16 << 10).queue_bytes_max(32 << 10));
        let (client, id) = rig.join_slowly(wire);
        (Self { rig, bytes, asked: 0, messages: Vec::new(), end: None }, client, id)
    }

    fn turn(&mut self) -> bool {
        let mut host = host_fn(|event, outbox| match event {
            Event::Session(SessionEvent::Request { token, .. }) => {
                self.asked += 1;
                if let Some(bytes) = self.bytes {
                    outbox.session_reply(token, Packet::new("", &LARGEST[..bytes])).unwrap();
                }
            }
            Event::Session(SessionEvent::Message { .. }) => self.messages.push(self.asked),
            Event::Session(SessionEvent::Closed { end, .. }) => self.end = Some(end),
            _ => {}
        });
        let Node { engine, now, .. } = &mut self.rig.node;
        engine.turn_at(*now, &mut host).work_left
    }

    fn settle(&mut self) {
        arrive();
        wait_until("no work is left", || !self.turn());
    }

    fn pass(&mut self, seconds: u32, mut each: impl FnMut()) {
        for _ in 0..seconds {
            each();
            self.rig.node.now += s(1);
            self.settle();
        }
    }

    fn frames(&mut self, client: &mut Client, count: u64) -> Vec<Vec<u8>> {
        let mut frames = Vec::new();
        wait_until("all answers", || {
            self.turn();
            let queued = self.rig.node.engine.snapshot().sessions.first().map_or(0, |it| it.queued_bytes);
            assert!(queued < (40 << 10) + 2 * self.bytes.unwrap_or(0), "{queued}");
            client.read(20_000);
            frames.extend(std::iter::from_fn(|| client.frame()).filter(|frame| frame != PING));
            frames.len() as u64 >= count
        });
        frames
    }
}

fn ask(client: &mut Client, requests: u64, payload: &[u8]) {
    client.send(&(1..=requests).flat_map(|sequence| request(sequence, payload)).collect::<Vec<_>>());
}

#[test]
fn each_pipelined_request_gets_its_reply_or_the_engines_own_error_and_messages_keep_their_place() {
    for (wire, (requests, bytes)) in WIRES
        .into_iter()
        .flat_map(|wire| [(500, Some(5_000)), (9, Some(60_000)), (3_000, None)].map(|it| (wire, it)))
    {
        let (mut server, mut client, _) = Server::new(wire, bytes);
        ask(&mut client, requests, b"");
        client.send(&message(b"last"));
        server.settle();
        assert!(server.asked < requests && server.messages.is_empty(), "{}", server.asked);
        let answer = |sequence| match bytes {
            Some(bytes) => response(sequence, &LARGEST[..bytes]),
            None => error(sequence, "NotConfigured", "NotConfigured"),
        };
        assert!(server.frames(&mut client, requests).into_iter().eq((1..=requests).map(answer)));
        server.settle();
        assert_eq!((server.messages, server.end), (vec![requests], None));
    }
}

#[test]
fn a_client_that_has_sent_its_last_byte_still_gets_the_replies_to_its_held_requests() {
    let (mut server, mut client, _) = Server::new(Wire::Tcp, Some(5_000));
    ask(&mut client, 100, b"");
    client.socket.shutdown(Shutdown::Write).unwrap();
    server.settle();
    assert_eq!(server.frames(&mut client, 100).len(), 100);
    assert_eq!(server.end, Some(SessionEnd::Disconnected));
}

#[test]
fn a_drain_fails_the_held_requests_before_its_notice() {
    let (mut server, mut client, _) = Server::new(Wire::Tcp, Some(5_000));
    ask(&mut client, 500, b"");
    server.settle();
    server.rig.node.engine.drain(None).unwrap();
    server.pass(2, || {});
    let failed = (server.asked + 1..=500).map(|sequence| error(sequence, "ShuttingDown", "ShuttingDown"));
    assert!(
        server
            .frames(&mut client, 501)
            .into_iter()
            .skip(server.asked as usize)
            .eq(failed.chain([closing(4, "")]))
    );
}

#[test]
fn heartbeats_pass_held_requests_and_a_client_that_reads_nothing_is_reset_with_a_count() {
    for (wire, (beat, end)) in WIRES
        .into_iter()
        .flat_map(|wire| [(PING, SessionEnd::NotReading), (b"", SessionEnd::Silent)].map(|it| (wire, it)))
    {
        let (mut server, mut client, _) = Server::new(wire, Some(5_000));
        ask(&mut client, 100, b"");
        server.settle();
        server.pass(4, || client.send(beat));
        let silent_for = server.rig.node.engine.snapshot().sessions[0].silent_for;
        assert_eq!(silent_for, if beat == PING { s(0) } else { s(4) });
        for _ in 0..10 {
            if server.end.is_some() {
                break;
            }
            server.pass(1, || client.send(beat));
        }
        let unhandled = server.rig.node.engine.snapshot().counters.unhandled;
        assert_eq!((server.end, server.asked + unhandled), (Some(end), 100));
    }
}

#[test]
fn beyond_its_bound_a_session_is_not_read_and_only_its_reading_judges_it() {
    const REQUESTS: u64 = 400;
    for wire in WIRES {
        let (mut server, mut client, _) = Server::new(wire, Some(5_000));
        let frames: Vec<u8> = (1..=REQUESTS).flat_map(|sequence| request(sequence, &[0; 999])).collect();
        let bytes = if wire == Wire::Tcp { frames } else { masked(0x82, &frames) };
        let (mut rest, mut answers) = (&bytes[..], 0);
        for _ in 0..30 {
            rest = &rest[unless_blocked(client.socket.write(rest)).unwrap_or(0)..];
            for _ in 0..2 {
                wait_until("a part", || {
                    server.turn();
                    client.read(8_000) > 0
                });
            }
            server.pass(1, || {});
            answers += std::iter::from_fn(|| client.frame()).filter(|frame| frame != PING).count() as u64;
        }
        assert!(server.end.is_none() && server.asked < REQUESTS / 2 && rest.is_empty());
        assert_eq!(server.frames(&mut client, REQUESTS - answers).len() as u64, REQUESTS - answers);
    }
}

#[test]
fn pushes_that_keep_the_queue_full_do_not_keep_requests_from_the_host() {
    let mut rig = Rig::with(listener().unsent_bytes_max(16 << 10));
    let (mut client, id) = rig.join_slowly(Wire::Tcp);
    rig.fill(id);
    ask(&mut client, 1_000, b"");
    let mut asked = 0;
    wait_until("all requests", || {
        client.read(usize::MAX);
        client.play();
        rig.fill(id);
        let _ = rig.node.engine.turn_at(
            rig.node.now,
            &mut host_fn(|event, outbox| match event.into() {
                OwnedEvent::Session(Told::Writable { .. }) => {
                    while outbox.push(id, Packet::new("m", LARGEST)).is_ok() {}
                }
                OwnedEvent::Session(Told::Request { .. }) => asked += 1,
                _ => {}
            }),
        );
        asked == 1_000
    });
}

#[test]
#[ignore = "computes long"]
fn replies_within_a_handler_keep_to_the_budget_of_all_queues() {
    let (mut server, ..) = Server::new(Wire::Tcp, Some(5_000));
    server.rig = Rig::with(listener().unsent_bytes_max(16 << 10).queue_budget_bytes(256 << 10));
    let mut clients: Vec<_> = (0..60).map(|_| server.rig.join_slowly(Wire::Tcp).0).collect();
    for client in &mut clients {
        ask(client, 60, b"");
        server.settle();
    }
    let queued: usize = server.rig.node.engine.snapshot().sessions.iter().map(|it| it.queued_bytes).sum();
    assert!((256 << 10..(512 << 10) + 60 * 15_000).contains(&queued), "{queued}");
}

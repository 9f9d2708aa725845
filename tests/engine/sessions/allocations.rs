//! The memory of sessions. Only the test's own thread is counted.

use std::cell::Cell;

use wakeful::{Event, Packet, SessionDialler, SessionEnd, SessionEvent, host_fn};
use wakeful_testkit::{channel, ms, require, s, until_met, wait_until};

use super::client::*;
use super::kit::*;
use crate::heap::measure;

#[test]
fn no_frame_allocates_in_steady_state_at_either_end() {
    WIRES.into_iter().for_each(exchange_frames);
}

fn exchange_frames(wire: Wire) {
    let mut server = Rig::with(wire.listener());
    let mut client =
        Rig::dialling_with(SessionDialler::new(channel(), wire.endpoint(server.address)), server.address);
    server.until("the session", |server| {
        let _ = client.node.turn();
        !server.node.inbox.events.is_empty()
    });
    let (dialled, accepted, arrived) = (client.opened(), server.opened(), Cell::new(0));
    let mut host = host_fn(|event, outbox| match event {
        Event::Session(SessionEvent::Request { packet, token, .. }) if packet.name() == "fail" => {
            outbox.session_fail(token, "No", "not now").unwrap();
        }
        Event::Session(SessionEvent::Request { packet, token, .. }) => {
            outbox.session_reply(token, packet).unwrap();
        }
        Event::Session(SessionEvent::Message { .. } | SessionEvent::Completed { .. }) => {
            arrived.set(arrived.get() + 1);
        }
        other => panic!("{other:?}"),
    });
    let mut round = || {
        for packet in
            [HI.with_metadata(&[("k", b"v")]), Packet::new("fail", b""), Packet::new("m", &LARGEST[..20_000])]
        {
            arrived.set(0);
            client.outbox().session_request(dialled, packet, s(1)).unwrap();
            client.outbox().push(dialled, packet).unwrap();
            client.outbox().push_latest(dialled, packet).unwrap();
            server.outbox().push_many([accepted], packet).unwrap();
            wait_until("all packets", || {
                for node in [&mut server.node, &mut client.node] {
                    let _ = node.engine.turn_at(node.now, &mut host);
                }
                arrived.get() == 4
            });
        }
        server.node.now += ms(100);
        client.node.now += ms(100);
    };
    let mut rounds = || measure(|| (0..50).for_each(|_| round()));
    assert!(rounds().count_total > 0);
    // A buffer can still grow late, if a busy machine lets more packets arrive at once.
    let count = until_met(|| {
        let used = rounds();
        require(used.bytes_current == 0, "no buffer grows").map(|()| used.count_total)
    });
    assert_eq!(count, 0);
}

#[test]
fn a_stated_length_allocates_nothing_before_its_bytes_arrive() {
    let mut rig = Rig::with(listener().payload_bytes_max(16 << 20));
    let ((allowed, _), (bad, id)) = (rig.open(), rig.open());
    rig.answers_ping(&allowed);
    let used = measure(|| {
        rig.write(&allowed, b"\0\x06\x01\0\0\0\xF2\x01\0\0\x01m");
        rig.write(&bad, b"\0\x06\x01\0\0\0\xF2\x09\0\0\x01m");
        rig.write(&bad, LARGEST);
        assert_eq!(rig.closed(), (id, SessionEnd::Protocol));
        rig.pass(ms(500));
    });
    assert!(used.bytes_total < 2_048, "{used:?}");
}

#[test]
fn an_idle_session_keeps_no_buffer() {
    for wire in WIRES {
        let (mut rig, mut clients) = (Rig::with(wire.listener()), Vec::new());
        let mut add = || {
            let (mut client, id) = rig.join(wire);
            client.send(&message(&LARGEST[..20_000]));
            let payload = rig.payload();
            rig.outbox().push(id, Packet::new("m", &payload)).unwrap();
            assert!(rig.frame_for(&mut client) == message(&payload));
            clients.push(client.socket);
        };
        add();
        let kept = measure(|| (0..50).for_each(|_| add())).bytes_current;
        assert!(kept < 50 * 4_096, "{kept}");
    }
}

#[test]
fn clients_that_come_and_go_leave_nothing_behind_until_their_next_ping() {
    let mut rig = Rig::with(listener().heartbeat(s(3_600), s(7_200)));
    let (staying, _) = rig.open();
    let mut churn = |clients| {
        for _ in 0..clients {
            rig.open();
            rig.closed();
        }
    };
    churn(300);
    let kept = measure(|| churn(1_000)).bytes_current;
    assert!(kept < 4_096, "{kept}");
    let _ = rig.node.pass(s(3_600));
    rig.sends(&staying, PING);
}

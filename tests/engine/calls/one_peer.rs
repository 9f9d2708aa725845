//! Calls to a chosen peer, its address, and closing it.

use std::net::Ipv4Addr;

use wakeful::{Balancing, NoRoute, OwnedEvent, SendError};
use wakeful_testkit::mesh::count;
use wakeful_testkit::stream::ALL;
use wakeful_testkit::{CHANNEL, Node, ms, s, until, until_lost, until_ready};

use super::{KINDS, Kind, Policy, await_tokens, peer, ready};

#[test]
fn a_client_calls_a_chosen_server_even_of_weight_zero() {
    for kind in KINDS {
        let (mut servers, at) = kind.servers(&[100, 0]);
        let mut caller = ready(kind.dial(Node::new(), "caller", &at, Balancing::default()), &mut servers);
        let chosen = peer(&caller, "s1");
        let request = caller.engine.request(&chosen, &[b"?"], s(1)).unwrap();
        servers[1].inbox.echo = true;
        until(&mut [&mut caller, &mut servers[1]], "the reply", |nodes| !nodes[0].inbox.events.is_empty());
        assert_eq!(caller.events(), [OwnedEvent::Replied { request, parts: vec![b"?".into()] }]);

        let lost = Err(SendError::RouteNotConnected(NoRoute::Lost));
        assert_eq!(servers[0].engine.send(&chosen, &[b"a peer of another engine"]), lost);
        servers.pop();
        until_lost(&mut [&mut caller]);
        assert_eq!(caller.engine.send(&chosen, &[b"late"]), lost);
    }
}

#[test]
fn a_server_sends_small_and_large_messages_to_a_chosen_client() {
    for kind in KINDS {
        let (mut servers, at) = kind.servers(&[100]);
        let [mut a, mut b] = ["a", "b"]
            .map(|name| ready(kind.dial(Node::new(), name, &at, Balancing::default()), &mut servers));
        for part in [vec![1], vec![2; 1 << 20]] {
            let to = peer(&servers[0], "b");
            servers[0].engine.send(&to, &[&part]).unwrap();
            until(&mut [&mut b, &mut a, &mut servers[0]], "the message", |nodes| {
                !nodes[0].inbox.events.is_empty()
            });
            let channel = (kind == Kind::ClientServer).then(|| CHANNEL.into());
            let [OwnedEvent::Message { peer: from, channel: on, parts, .. }] = &b.events()[..] else {
                panic!("not one message")
            };
            assert!((from, on, parts) == (&peer(&b, "s0"), &channel, &vec![part]));
        }
        assert_eq!(a.events(), []);
    }
}

#[test]
fn a_client_takes_no_request_and_an_older_client_no_message() {
    for (client, sent) in [(Node::new(), Ok(())), (Node::without_credit(), Err(SendError::Unsupported))] {
        let (_client, mut server) = Kind::ClientServer.pair_of(client, Node::new(), Policy::HandleAll);
        let to = peer(&server, "caller");
        assert_eq!(server.engine.request(&to, &[b"?"], s(1)), Err(SendError::Unsupported));
        assert_eq!(server.engine.send(&to, &[b"!"]), sent);
    }
}

#[test]
fn messages_to_a_stalled_client_leave_room_for_a_reply_and_none_is_lost() {
    for kind in KINDS {
        let (mut caller, mut server) = kind.pair(Policy::HandleAll);
        kind.ask(&mut caller, s(1));
        let token = await_tokens(&mut [&mut server, &mut caller], 1).remove(0);
        let to = peer(&server, "caller");
        let refusal =
            (0..100_000).find_map(|sent| Some((sent, server.engine.send(&to, &[&[0; 4_000]]).err()?)));
        let Some((sent, SendError::WouldBlock)) = refusal else { panic!("{refusal:?}") };
        server.engine.reply(token, &[&[0; 4_000]]).unwrap();
        until(&mut [&mut caller, &mut server], "everything", |nodes| nodes[0].inbox.events.len() == sent + 1);
        assert_eq!(count(&server.events(), |event| matches!(event, OwnedEvent::Writable { .. })), 1);
    }
}

#[test]
fn both_ends_show_the_remote_address_except_over_a_path() {
    for way in ALL {
        for end in way.pair() {
            assert_eq!(
                end.status().peer.remote_address(),
                (!way.is_ipc).then(|| Ipv4Addr::LOCALHOST.into()),
                "{way:?}"
            );
        }
    }
}

#[test]
fn the_waits_of_a_client_grow_while_its_server_keeps_closing_it() {
    for kind in KINDS {
        let (mut caller, mut server) = kind.pair(Policy::HandleAll);
        let next_attempt = |node: &Node| node.engine.snapshot().intents[0].next_attempt;
        for least in [100, 200, 400, 800, 1_600].map(ms) {
            assert!(server.engine.close(peer(&server, "caller").connection()));
            until(&mut [&mut caller, &mut server], "the loss", |nodes| next_attempt(nodes[0]).is_some());
            let wait = next_attempt(&caller).unwrap();
            assert!(
                (least..least * 2).contains(&wait),
                "{kind:?}: {wait:?} for {least:?}, {:?}",
                caller.events()
            );
            for _ in 0..4 {
                let _ = (caller.pass(least / 2), server.pass(least / 2));
            }
            until_ready(&mut [&mut caller, &mut server], 1);
        }
    }
}

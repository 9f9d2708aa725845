//! Which member a call by channel or by key goes to.

use wakeful::{Balancing, Endpoint, NoRoute, OwnedEvent, SendError, Target};
use wakeful_testkit::mesh::{count, mesh, plain, weight};
use wakeful_testkit::{Config, Node, channel, ms, s};

use super::{KINDS, Kind, ready, run, tokens, unanswered_probes};

fn group(kind: Kind, weights: &[u32], balancing: Balancing) -> (Node, Vec<Node>) {
    let (mut servers, at) = kind.servers(weights);
    (ready(kind.dial(Node::new(), "caller", &at, balancing), &mut servers), servers)
}

/// Makes requests, and returns how many each server has answered. All must reach these servers.
fn shares(kind: Kind, caller: &mut Node, servers: &mut [Node], calls: usize) -> Vec<usize> {
    let mut shares = vec![0; servers.len()];
    for _ in 0..calls {
        kind.ask(caller, s(60));
    }
    run(caller, servers, "the replies", |nodes| {
        for (server, share) in nodes[1..].iter_mut().zip(&mut shares) {
            for token in tokens(server) {
                server.engine.reply(token, &[]).unwrap();
                *share += 1;
            }
        }
        nodes[0].engine.snapshot().requests == 0
    });
    shares
}

fn first_pick(kind: Kind, servers: &mut [Node], at: &[Endpoint], name: &str, seed: u64) -> usize {
    let node = Node::with(Config { seed: Some(seed), ..Config::default() });
    let mut caller = kind.dial(node, name, at, Balancing::default());
    // The servers become ready in an order that depends on the name.
    let first = name.len() % servers.len();
    run(&mut caller, &mut servers[first..=first], "one server", |nodes| nodes[0].ready_peers() == 1);
    let mut caller = ready(caller, servers);
    shares(kind, &mut caller, servers, 1).iter().position(|share| *share == 1).unwrap()
}

#[test]
#[ignore = "takes long in real time"]
fn short_lived_clients_spread_their_first_requests() {
    for kind in KINDS {
        let ((mut servers, at), mut shares) = (kind.servers(&[100; 4]), [0; 4]);
        for seed in 0..100 {
            shares[first_pick(kind, &mut servers, &at, &format!("c{seed}"), seed)] += 1;
        }
        assert!(shares.iter().all(|share| (14..=36).contains(share)), "{kind:?}: {shares:?}");
    }
}

#[test]
fn a_seed_repeats_the_first_pick_whichever_server_is_ready_first() {
    for kind in KINDS {
        let (mut servers, at) = kind.servers(&[100; 4]);
        for seed in 0..4 {
            let picks = ["a", "bb", "ccc", "dddd"]
                .map(|name| first_pick(kind, &mut servers, &at, &format!("{name}{seed}"), seed));
            assert_eq!(picks, [picks[0]; 4], "{kind:?}");
        }
    }
}

#[test]
fn the_default_is_round_robin_by_weight() {
    for kind in KINDS {
        let (mut caller, mut servers) = group(kind, &[100, 200, 0, 300], Balancing::default());
        assert_eq!(shares(kind, &mut caller, &mut servers, 60), [10, 20, 0, 30]);
    }
}

/// Lets the caller's time pass until it warns of the servers that do not turn.
fn until_missed(caller: &mut Node, healthy: &mut [Node]) {
    let hung = caller.ready_peers() - healthy.len();
    let is_missed = (0..15).any(|_| {
        let _ = caller.pass(s(1));
        run(caller, healthy, "the ACKs", |nodes| unanswered_probes(nodes[0]) <= hung);
        caller.events().iter().any(|event| matches!(event, OwnedEvent::Missed { .. }))
    });
    assert!(is_missed);
}

#[test]
fn a_member_with_a_missed_probe_stays_ready_and_is_passed_over_until_it_answers() {
    for kind in KINDS {
        for weights in [[100, 100, 100], [100, 100, 300], [1_000, 100, 300], [300, 10, 390]] {
            let (mut caller, mut servers) = group(kind, &weights, Balancing::default());
            shares(kind, &mut caller, &mut servers, 7);
            until_missed(&mut caller, &mut servers[1..]);
            let got = shares(kind, &mut caller, &mut servers[1..], 200);
            let fair = 200 * weights[1] / (weights[1] + weights[2]);
            assert!(got[0].abs_diff(fair as usize) <= 2, "{kind:?}, {weights:?}: {got:?}");
            assert_eq!(caller.ready_peers(), 3);
            let mut caller = ready(caller, &mut servers);
            assert!(shares(kind, &mut caller, &mut servers, 30)[0] >= 5);
        }
    }
}

#[test]
fn members_with_a_missed_probe_share_the_calls_if_no_other_is_healthy() {
    for kind in KINDS {
        let (mut caller, mut servers) = group(kind, &[100, 100, 0], Balancing::default());
        until_missed(&mut caller, &mut servers[2..]);
        assert_eq!(shares(kind, &mut caller, &mut servers, 10), [5, 5, 0]);
    }
}

#[test]
fn a_hung_server_is_lost_as_ever_and_its_request_is_not_resubmitted() {
    for kind in KINDS {
        let (mut caller, mut servers) = group(kind, &[100; 2], Balancing::default());
        kind.ask(&mut caller, s(60));
        kind.ask(&mut caller, s(60));
        for second in 1..=16 {
            let _ = caller.pass(s(1));
            run(&mut caller, &mut servers[1..], "the ACKs", |nodes| {
                unanswered_probes(nodes[0]) < nodes[0].ready_peers()
            });
            assert!(second >= 15 || caller.ready_peers() == 2);
        }
        assert_eq!(caller.ready_peers(), 1);
        assert_eq!(count(&caller.events(), |event| matches!(event, OwnedEvent::Unanswered { .. })), 1);
        assert_eq!(shares(kind, &mut caller, &mut servers[1..], 1), [2]);
    }
}

#[test]
fn with_fewest_pending_a_hung_server_costs_one_request_also_after_its_time_out() {
    for kind in KINDS {
        let (mut caller, mut servers) = group(kind, &[100; 3], Balancing::FewestPending);
        for _ in 0..3 {
            kind.ask(&mut caller, s(1));
        }
        for server in &mut servers {
            server.inbox.echo = true;
        }
        run(&mut caller, &mut servers[1..], "two replies", |nodes| nodes[0].inbox.events.len() == 2);
        caller.events();
        for _ in 0..200 {
            let asked = kind.ask(&mut caller, s(1));
            run(&mut caller, &mut servers[1..], "a reply", |nodes| {
                nodes[0]
                    .inbox
                    .events
                    .iter()
                    .any(|event| matches!(event, OwnedEvent::Replied { request, .. } if *request == asked))
            });
            let _ = caller.pass(ms(70));
        }
        assert_eq!(count(&caller.events(), |event| matches!(event, OwnedEvent::Unanswered { .. })), 1);
        for server in &mut servers {
            server.inbox.echo = false;
        }
        let mut caller = ready(caller, &mut servers);
        assert_eq!(shares(kind, &mut caller, &mut servers, 30), [10; 3]);
    }
}

fn send_keyed(kind: Kind, caller: &mut Node, player: u8) -> Result<(), SendError> {
    let (mesh, channel, key) = (mesh(), channel(), format!("player-{player}").into_bytes());
    let to = if kind == Kind::Mesh {
        Target::MeshKeyed(&mesh, &channel, &key)
    } else {
        Target::Keyed(&channel, &key)
    };
    caller.engine.send(to, &[&[player]])
}

/// Returns the server that gets the message of each player.
fn owners(kind: Kind, caller: &mut Node, servers: &mut [Node]) -> [usize; 24] {
    let mut owners = [None; 24];
    (0..24).for_each(|player| send_keyed(kind, caller, player).unwrap());
    run(caller, servers, "the messages", |nodes| {
        for (at, server) in nodes[1..].iter_mut().enumerate() {
            for event in server.events() {
                if let OwnedEvent::Message { parts, .. } = event {
                    assert_eq!(owners[usize::from(parts[0][0])].replace(at), None);
                }
            }
        }
        !owners.contains(&None)
    });
    owners.map(Option::unwrap)
}

/// Computed apart from the engine, by the formula in docs/calls.md. It must never change.
const OWNERS: [usize; 24] = [0, 1, 0, 3, 1, 0, 2, 0, 3, 2, 2, 3, 1, 2, 3, 3, 2, 1, 1, 2, 3, 2, 1, 0];

#[test]
fn all_clients_send_a_key_to_the_owner_that_the_documented_hash_names() {
    for kind in KINDS {
        let (mut servers, mut at) = kind.servers(&[1, 100, 100, 1_000, 0]);
        for (name, balancing) in [("a", Balancing::RoundRobin), ("b", Balancing::FewestPending)] {
            let mut caller = ready(kind.dial(Node::new(), name, &at, balancing), &mut servers);
            assert_eq!(owners(kind, &mut caller, &mut servers), OWNERS);
            at.reverse();
        }
    }
}

#[test]
fn only_the_keys_of_a_leaving_member_move_and_a_missed_probe_moves_none() {
    for kind in KINDS {
        let (mut caller, mut servers) = group(kind, &[100; 4], Balancing::default());
        until_missed(&mut caller, &mut servers[1..]);
        assert_eq!(owners(kind, &mut caller, &mut servers), OWNERS);
        servers.pop();
        run(&mut caller, &mut servers, "the loss", |nodes| nodes[0].ready_peers() == 3);
        for (now, before) in owners(kind, &mut caller, &mut servers).into_iter().zip(OWNERS) {
            assert_eq!(now == before, before != 3);
        }
        servers.clear();
        run(&mut caller, &mut servers, "the losses", |nodes| nodes[0].ready_peers() == 0);
        assert_eq!(send_keyed(kind, &mut caller, 0), Err(SendError::RouteNotConnected(NoRoute::Unavailable)));
    }
}

#[test]
fn unconfirmed_messages_count_as_pending_where_the_peer_confirms() {
    for (kind, confirms) in KINDS.into_iter().flat_map(|kind| [(kind, true), (kind, false)]) {
        let (mut servers, at) = kind.servers(&[100; 2]);
        let node = if confirms { Node::new() } else { Node::without_credit() };
        let mut caller = ready(kind.dial(node, "caller", &at, Balancing::FewestPending), &mut servers);
        let slow = super::peer(&caller, "s0");
        (0..10).for_each(|_| caller.engine.send(&slow, &[b"job"]).unwrap());
        let (mesh, channel) = (mesh(), channel());
        let to =
            if kind == Kind::Mesh { Target::MeshChannel(&mesh, &channel) } else { Target::Channel(&channel) };
        (0..8).for_each(|_| caller.engine.send(to, &[b"job"]).unwrap());
        assert_eq!(
            caller.engine.delivery_to(slow.connection()).unwrap().pending,
            if confirms { 10 } else { 14 }
        );
        (0..100).for_each(|_| caller.engine.send(&slow, &[b"job"]).unwrap());
        assert_eq!(shares(kind, &mut caller, &mut servers, 8), [4, 4]);
    }
}

#[test]
fn with_fewest_pending_a_mesh_node_gets_most_of_its_own_messages() {
    let ((mut servers, at), mut caller) = (Kind::Mesh.servers(&[100; 2]), Node::new());
    let own = plain("caller").serve(channel(), weight(100)).balancing(Balancing::FewestPending);
    caller.engine.join(at.into_iter().fold(own, wakeful::MeshNode::peer)).unwrap();
    let mut caller = ready(caller, &mut servers);
    let messages =
        |node: &Node| count(&node.inbox.events, |event| matches!(event, OwnedEvent::Message { .. }));
    // No time passes, so the others confirm nothing.
    for sent in 1..=30 {
        caller.engine.send((&mesh(), &channel()), &[b"job"]).unwrap();
        run(&mut caller, &mut servers, "the message", |nodes| {
            nodes.iter().map(|node| messages(node)).sum::<usize>() == sent
        });
    }
    assert_eq!([&caller, &servers[0], &servers[1]].map(messages), [28, 1, 1]);
}

#[test]
fn a_call_to_a_server_by_its_rid_fails_while_it_is_away_and_follows_it_to_its_next_run() {
    let (kind, channel, name) = (Kind::ClientServer, channel(), wakeful_testkit::rid("s1"));
    let (mut servers, mut at) = kind.servers(&[100, 0]);
    let (mut caller, to) =
        (kind.dial(Node::new(), "caller", &at, Balancing::default()), Target::Server(&channel, &name));
    assert_eq!(servers[0].engine.send(to, &[b"?"]), Err(SendError::UnknownChannel));
    for _ in 0..2 {
        assert_eq!(caller.engine.send(to, &[b"?"]), Err(SendError::RouteNotConnected(NoRoute::Unavailable)));
        caller = ready(caller, &mut servers);
        let is_picked = |name| caller.engine.takes_calls(super::peer(&caller, name).connection(), &channel);
        assert_eq!(["s0", "s1"].map(is_picked), [true, false]);
        (0..3).for_each(|_| _ = caller.engine.request(to, &[b"?"], s(60)).unwrap());
        assert_eq!(shares(kind, &mut caller, &mut servers, 0), [0, 3]);
        (servers[1], at[1]) = kind.serve(Node::new(), "s1", 0, super::Policy::HandleAll);
        run(&mut caller, &mut [], "the loss", |nodes| nodes[0].ready_peers() == 1);
        caller.engine.set_server_endpoints(&channel, &at).unwrap();
    }
}

//! Kills one of two processes at every step between a request and its reply: first the process that answers,
//! then the process that asks. The other end is an engine in this process.

use std::time::{Duration, Instant};

use rustix::process::Signal;
use wakeful::{OwnedEvent, ReplyToken, SendError, Target, Unanswered};
use wakeful_testkit::mesh::{application, listening, mesh, plain, weight};
use wakeful_testkit::{self, channel, ms, s, settle, wait_until};

use super::call::turn_until;
use super::mesh::listens;
use super::process::{Node, sleeps};

/// How the two processes are connected.
#[derive(Clone, Copy)]
enum Link {
    /// A client and a server share one lane.
    ClientServer,
    /// Two mesh nodes have two lanes. Requests use one, and replies the other.
    Mesh,
}

// ---- The answering process is killed ----

/// The time from the request to the kill. The handler takes 20 ms. The first kill finds the process stopped, and the
/// last waits for the reply.
const STEPS: [Duration; 7] = [ms(0), ms(1), ms(10), ms(19), ms(21), ms(24), Duration::MAX];

#[test]
fn a_request_ends_exactly_once_whenever_its_server_is_killed() {
    kill_answering(Link::ClientServer);
}

#[test]
fn a_request_ends_exactly_once_whenever_its_mesh_node_is_killed() {
    kill_answering(Link::Mesh);
}

fn kill_answering(link: Link) {
    wakeful_testkit::in_real_time("the host follows the real clock");
    let (orders, lobby) = (channel(), mesh());
    let outcomes = STEPS.map(|step| {
        let (answering, mut asking, target) = match link {
            Link::ClientServer => {
                let (server, endpoint) = Node::server("--echo --slow 20");
                let client = wakeful_testkit::Node::client("asking", &endpoint.parse().unwrap());
                (server, client, Target::from(&orders))
            }
            Link::Mesh => {
                let (node, endpoint) = listens("answering", "--serve orders --echo --slow 20");
                let dialler = plain("asking").peer(endpoint.parse().unwrap());
                (node, wakeful_testkit::Node::join(dialler).0, Target::from((&lobby, &orders)))
            }
        };
        turn_until(&mut asking, |asking| asking.ready_peers() == 1);
        asking.events();
        if step.is_zero() {
            answering.signal(Signal::STOP);
        }
        asking.engine.request(target, &[b"?"], s(60)).unwrap();
        let begin = Instant::now();
        turn_until(&mut asking, |asking| {
            begin.elapsed() >= step || asking.inbox.events.iter().any(|event| was_answered(event).is_some())
        });
        answering.signal(Signal::KILL);
        turn_until(&mut asking, has_lost);
        // If the request ended twice, the second end would come at its deadline or at the stop.
        let _ = asking.pass(s(120));
        asking.engine.stop(&mut asking.inbox);
        let ends: Vec<bool> = asking.events().iter().filter_map(was_answered).collect();
        assert_eq!(ends.len(), 1, "the request ended {} times after a kill at {step:?}", ends.len());
        ends[0]
    });
    assert!(
        outcomes.contains(&false) && outcomes[STEPS.len() - 1],
        "all kills came at the same step: {outcomes:?}"
    );
}

/// Returns whether the request was answered, if this event is its end.
fn was_answered(event: &OwnedEvent) -> Option<bool> {
    match event {
        OwnedEvent::Replied { .. } => Some(true),
        OwnedEvent::Unanswered { why: Unanswered::RouteLost, .. } => Some(false),
        OwnedEvent::Unanswered { .. } | OwnedEvent::Declined { .. } => panic!("another end: {event:?}"),
        _ => None,
    }
}

// ---- The asking process is killed ----

/// What the answering host has done with the requests when the asking process is killed.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Step {
    Unread,
    Read,
    Answered,
}

#[test]
fn a_server_whose_client_is_killed_keeps_no_request_and_serves_the_next_run() {
    kill_asking(Link::ClientServer);
}

#[test]
fn a_mesh_node_whose_peer_is_killed_keeps_no_request_and_serves_the_next_run() {
    kill_asking(Link::Mesh);
}

fn kill_asking(link: Link) {
    // The requests of a dead caller must reach the handler.
    wakeful_testkit::in_real_time("the host follows the real clock");
    let (mut answering, flags) = match link {
        Link::ClientServer => {
            let mut server = wakeful_testkit::Node::new();
            let endpoint = server.serve(
                wakeful::Server::new(channel(), wakeful_testkit::rid("answering"), wakeful_testkit::any())
                    .shed_load(false),
            );
            (
                server,
                format!(
                    "client --channel orders --rid asking --connect {endpoint} --request ? --timeout 60000"
                ),
            )
        }
        Link::Mesh => {
            let (node, bound) = wakeful_testkit::Node::join(
                listening("answering").serve(channel(), weight(1)).shed_load(false),
            );
            let endpoint = application(&bound.unwrap());
            (node, format!("mesh --mesh lobby --rid asking --connect {endpoint} --request orders=?"))
        }
    };
    for step in [Step::Unread, Step::Read, Step::Answered] {
        let mut asking = Node::start(&format!("{flags} --every 10"));
        turn_until(&mut answering, |answering| answering.engine.snapshot().replies > 0);
        // No turn happens meanwhile, so these requests lie unread.
        asking.until(|asking| asking["requests"].as_u64() >= Some(5));
        wait_until("the requests have left", || sleeps(&asking.child));
        if step != Step::Unread {
            turn_until(&mut answering, |answering| answering.engine.snapshot().replies >= 5);
        }
        if step == Step::Answered {
            for token in tokens(answering.events()) {
                answering.engine.reply(token, &[b"!"]).unwrap();
            }
        }
        asking.signal(Signal::KILL);
        turn_until(&mut answering, has_lost);
        // A second loss or a late request would come now.
        settle(&mut [&mut answering]);

        let mut events = answering.events();
        let last = events.pop();
        let is_lost = |event: &OwnedEvent| matches!(event, OwnedEvent::Lost { .. });
        assert!(last.as_ref().is_some_and(is_lost) && !events.iter().any(is_lost), "{step:?}: {last:?}");
        assert_eq!(answering.engine.snapshot().replies, 0, "{step:?}");
        let tokens = tokens(events);
        assert!(
            step == Step::Answered || tokens.len() > 1,
            "{step:?}: the unread requests were not delivered"
        );
        for token in tokens {
            let refused = answering.engine.reply(token, &[b"!"]).unwrap_err();
            assert_eq!(refused.error, SendError::RequestGone, "{step:?}");
        }
    }
}

/// Returns the tokens of all requests among these events.
fn tokens(events: Vec<OwnedEvent>) -> Vec<ReplyToken> {
    let token = |event| match event {
        OwnedEvent::Request { token, .. } => Some(token),
        _ => None,
    };
    events.into_iter().filter_map(token).collect()
}

fn has_lost(node: &wakeful_testkit::Node) -> bool {
    node.inbox.events.iter().any(|event| matches!(event, OwnedEvent::Lost { .. }))
}

//! Both sides of a deadline: what had arrived counts, and later input postpones nothing.

use std::net::{TcpListener, TcpStream};
use std::time::Duration;

use wakeful::{
    Completion, ConnectionId, Event, OwnedEvent, Pressure, ReplyToken, SessionDialler, SessionEvent,
    SessionId, SessionOutcome, Target, Unanswered, host_fn,
};
use wakeful_testkit::steps::next_token;
use wakeful_testkit::{Config, Node, arrive, channel, ms, s, settle, spend, until, wait_until};

use crate::sessions::kit::{HI, Rig, endpoint, message, response};

/// Takes a turn of 5 ms that has time for one message. Returns how many it has handled, and whether each request that has ended
/// was answered.
fn slow_turn(node: &mut Node) -> (usize, Vec<bool>) {
    let (mut messages, mut answers) = (0, Vec::new());
    let mut host = host_fn(|event, _| match event {
        Event::Message { .. } | Event::Session(SessionEvent::Message { .. }) => {
            messages += 1;
            spend(ms(3));
        }
        Event::Completed { outcome: Completion::Reply(_), .. }
        | Event::Session(SessionEvent::Completed { outcome: SessionOutcome::Response(_), .. }) => {
            answers.push(true);
        }
        Event::Completed { outcome: Completion::Unanswered(Unanswered::TimedOut), .. }
        | Event::Session(SessionEvent::Completed { .. }) => answers.push(false),
        _ => {}
    });
    node.now += ms(5);
    let _ = node.engine.turn_at(node.now, &mut host);
    (messages, answers)
}

/// Returns the number of the turn in which the second request times out, and how many messages came before that. Only the first
/// request may be answered, and that must come first.
fn time_out(node: &mut Node, is_answered: bool, mut stream: impl FnMut()) -> (usize, usize) {
    let (mut messages, mut answers) = (0, Vec::new());
    let turns = (1..400).find(|_| {
        stream();
        arrive();
        let (more, ended) = slow_turn(node);
        messages += more;
        answers.extend(ended);
        answers.len() == 2
    });
    assert_eq!(answers, [is_answered, false]);
    (turns.unwrap(), messages)
}

/// Returns the server's connection to the client.
fn ready_client(server: &mut Node, client: &mut Node) -> ConnectionId {
    until(&mut [server, client], "ready", |nodes| nodes.iter().all(|it| it.ready_peers() == 1));
    settle(&mut [server, client]);
    let ready = server.events().into_iter().find_map(|event| match event {
        OwnedEvent::Ready { peer, .. } => Some(peer.connection()),
        _ => None,
    });
    ready.unwrap()
}

fn dialled_session() -> (Rig, TcpStream, SessionId) {
    let port = TcpListener::bind("127.0.0.1:0").unwrap();
    let mut rig = Rig::on(Node::with(Config::default()), crate::sessions::kit::listener());
    let dialler = SessionDialler::new("other".parse().unwrap(), endpoint(port.local_addr().unwrap()));
    rig.node.engine.dial_session(dialler.heartbeat(s(300), s(600))).unwrap();
    let (server, id) = rig.accepted_by(&port);
    (rig, server, id)
}

#[test]
fn a_stream_of_messages_puts_a_time_out_off_only_for_a_reply_among_it() {
    for is_answered in [false, true] {
        let (mut server, at) = Node::server("server");
        let mut client = Node::with(Config::default()).dialling("client", &at);
        let (peer, stream) = (ready_client(&mut server, &mut client), |server: &mut Node, peer, count| {
            let mut outbox = server.engine.outbox();
            (0..count).for_each(|_| outbox.send(Target::Peer(peer), &[b"streamed"]).unwrap());
            drop(outbox);
            server.flush();
        });
        client.engine.request(&channel(), &[b"first"], ms(100)).unwrap();
        client.flush();
        let token = next_token(&mut [&mut server]);
        client.engine.request(&channel(), &[b"second"], ms(100)).unwrap();
        stream(&mut server, peer, 100);
        if is_answered {
            server.engine.reply(token, &[b"behind"]).unwrap();
        }
        let (turns, messages) = time_out(&mut client, is_answered, || stream(&mut server, peer, 5));
        assert!(
            if is_answered { (100..110).contains(&messages) } else { turns <= 40 },
            "{turns}, {messages}"
        );
    }
}

#[test]
fn so_does_a_stream_on_a_session() {
    for is_answered in [false, true] {
        let (mut rig, mut server, id) = dialled_session();
        for _ in 0..2 {
            rig.outbox().session_request(id, HI, ms(100)).unwrap();
        }
        // More than one read takes.
        let streamed = message(&[7; 400]);
        let asked = rig.read(&server, 18);
        let sequence = u64::from_be_bytes(asked[10..].try_into().unwrap());
        let answer = if is_answered { response(sequence, b"behind") } else { Vec::new() };
        rig.write(&server, &[streamed.repeat(100), answer].concat());
        let stream = || std::io::Write::write_all(&mut server, &streamed.repeat(5)).unwrap();
        let (turns, messages) = time_out(&mut rig.node, is_answered, stream);
        assert!(
            if is_answered { (100..110).contains(&messages) } else { turns <= 40 },
            "{turns}, {messages}"
        );
    }
}

#[test]
fn a_reply_to_a_request_that_has_ended_puts_no_time_out_off() {
    for reply in [vec![7; 10], vec![7; 3_000]] {
        let (mut server, at) = Node::server("server");
        let mut client = Node::with(Config::default()).dialling("client", &at);
        let peer = ready_client(&mut server, &mut client);
        client.engine.request(&channel(), &[b"first"], ms(1)).unwrap();
        client.flush();
        let token = next_token(&mut [&mut server]);
        assert_eq!(slow_turn(&mut client), (0, vec![false]));
        client.engine.request(&channel(), &[b"second"], ms(20)).unwrap();
        (0..100).for_each(|_| server.engine.send(Target::Peer(peer), &[b"streamed"]).unwrap());
        server.engine.reply(token, &[&reply]).unwrap();
        server.flush();
        arrive();
        assert!((0..20).any(|_| slow_turn(&mut client).1 == [false]));
    }
}

#[test]
fn nor_does_such_a_response_on_a_session() {
    let (mut rig, server, id) = dialled_session();
    rig.outbox().session_request(id, HI, ms(1)).unwrap();
    let sequence = u64::from_be_bytes(rig.read(&server, 18)[10..].try_into().unwrap());
    rig.node.now += ms(5);
    let _ = rig.node.turn();
    rig.outbox().session_request(id, HI, ms(20)).unwrap();
    std::io::Write::write_all(
        &mut &server,
        &[message(&[7; 400]).repeat(100), response(sequence, b"late")].concat(),
    )
    .unwrap();
    arrive();
    assert!((0..20).any(|_| slow_turn(&mut rig.node).1 == [false]));
}

#[test]
fn a_time_out_behind_an_earlier_one_waits_for_no_later_reply() {
    let (mut server, at) = Node::server("server");
    let mut client = Node::with(Config::default()).dialling("client", &at);
    ready_client(&mut server, &mut client);
    let answered = |client: &mut Node, server: &mut Node, time| {
        client.engine.request(&channel(), &[b"answered"], time).unwrap();
        client.flush();
        let token = next_token(&mut [&mut *server]);
        server.engine.reply(token, &[b"reply"]).unwrap();
        server.flush();
        arrive();
    };
    // The last reply of the backlog waits beyond its time-out, and the request without a reply is due a little later.
    (0..40).for_each(|_| answered(&mut client, &mut server, s(60)));
    answered(&mut client, &mut server, ms(10));
    let silent = client.engine.request(&channel(), &[b"silent"], ms(30)).unwrap();
    client.flush();
    let _unanswered = next_token(&mut [&mut server]);
    let (mut replies, mut has_timed_out) = (0, false);
    while !has_timed_out && replies < 200 {
        let mut slow = host_fn(|event, _| {
            if let Event::Completed { request, outcome } = event {
                assert_eq!(matches!(outcome, Completion::Reply(_)), request != silent);
                (replies, has_timed_out) = (replies + 1, has_timed_out || request == silent);
                spend(ms(3));
            }
        });
        client.now += ms(5);
        let _ = client.engine.turn_at(client.now, &mut slow);
        answered(&mut client, &mut server, s(60));
    }
    assert!((42..60).contains(&replies), "{replies}");
}

#[test]
fn the_time_outs_of_a_connection_keep_their_order_under_the_least_budget() {
    let (mut server, at) = Node::server("server");
    let least = Duration::from_micros(100);
    let mut client =
        Node::with(Config { receiving_time_max: least, ..Config::default() }).dialling("client", &at);
    let peer = ready_client(&mut server, &mut client);
    client.engine.request(&channel(), &[b"answered"], s(60)).unwrap();
    client.flush();
    let token = next_token(&mut [&mut server]);
    let silent: Vec<_> =
        (0..200).map(|_| client.engine.request(&channel(), &[b"silent"], ms(10)).unwrap()).collect();
    // The first time-outs wait for this reply. The last ones find nothing to wait for.
    reply_behind(&mut server, peer, 5, token);
    let mut timed_out = Vec::new();
    wait_until("all time-outs", || {
        let mut host = host_fn(|event, _| {
            if let Event::Completed { request, outcome: Completion::Unanswered(_) } = event {
                timed_out.push(request);
            }
            spend(least);
        });
        client.now += ms(10);
        let _ = client.engine.turn_at(client.now, &mut host);
        timed_out.len() == silent.len()
    });
    assert_eq!(timed_out, silent);
}

/// Sends so many messages, and then a reply.
fn reply_behind(server: &mut Node, peer: ConnectionId, messages: usize, token: ReplyToken) {
    let mut outbox = server.engine.outbox();
    (0..messages).for_each(|_| outbox.send(Target::Peer(peer), &[b"ahead"]).unwrap());
    outbox.reply(token, &[b"behind"]).unwrap();
    drop(outbox);
    server.flush();
    arrive();
}

/// Returns a server and its client, whose first request has its reply behind so many messages. Also returns the token of the second.
/// Further requests with these time-outs stay unanswered.
fn with_a_reply_behind(messages: usize, millis: &[u64]) -> (Node, Node, ConnectionId, ReplyToken) {
    let (mut server, at) = Node::server("server");
    let mut client = Node::with(Config::default()).dialling("client", &at);
    let peer = ready_client(&mut server, &mut client);
    let [first, second] = [(); 2].map(|()| {
        client.engine.request(&channel(), &[b"answered"], s(60)).unwrap();
        client.flush();
        next_token(&mut [&mut server])
    });
    for time in millis {
        client.engine.request(&channel(), &[b"silent"], ms(*time)).unwrap();
    }
    settle(&mut [&mut server, &mut client]);
    reply_behind(&mut server, peer, messages, first);
    (server, client, peer, second)
}

#[test]
fn a_reply_that_arrives_just_after_the_deadline_puts_no_time_out_off() {
    let (mut server, mut client, peer, second) = with_a_reply_behind(8, &[&[10; 40][..], &[63]].concat());
    let (mut second, mut messages, mut ended) = (Some(second), 0, 0);
    let last = (1..400).find(|turn| {
        let mut slow = host_fn(|event, _| {
            messages += usize::from(matches!(event, Event::Message { .. }));
            ended +=
                usize::from(matches!(event, Event::Completed { outcome: Completion::Unanswered(_), .. }));
            spend(ms(3));
        });
        client.now += ms(16);
        let _ = client.engine.turn_at(client.now, &mut slow);
        // The last deadline has passed in this turn.
        if let Some(token) = second.take_if(|_| *turn == 4) {
            reply_behind(&mut server, peer, 300, token);
        }
        ended == 41
    });
    assert!(last.is_some() && messages < 100, "turn {last:?}, behind {messages} messages");
}

#[test]
fn a_pause_ends_the_wait_of_a_time_out() {
    let (_server, mut client, ..) = with_a_reply_behind(100, &[1]);
    assert!((0..20).all(|_| slow_turn(&mut client).1.is_empty()), "it waits for the reply");
    client.engine.set_pressure(Pressure::Paused);
    assert_eq!(slow_turn(&mut client), (0, vec![false]));
}

//! Each record of a connection that ends is handled or counted, and the host hears of the end at once.

use wakeful::internal::OfferFlowControl;
use wakeful::{Client, Endpoint, LostReason, OwnedEvent, Pressure, Target};
use wakeful_testkit::proxy::Proxy;
use wakeful_testkit::stream::{End, TCP, Way, pass, ready, run};
use wakeful_testkit::{Config, channel, ms, rid, s, transport};

/// Returns a receiver and its sender, whose link the proxy can tear. In a mesh it carries the application lane.
fn linked(way: Way) -> ([End; 2], Proxy) {
    // The request of a dead caller must reach the handler.
    let (receiver, at) = way.patient_receiver();
    let proxy = Proxy::to(&at);
    let mut ends = [receiver, way.sender(std::slice::from_ref(&proxy.endpoint))];
    pass(&mut ends, s(3_600));
    (ready(ends), proxy)
}

/// Lets one request and 999 messages wait in the paused receiver.
fn build_backlog(ends: &mut [End; 2]) {
    ends[0].engine.set_pressure(Pressure::Paused);
    ends[1].ask(1);
    ends[1].burst(999);
    run(ends, |[receiver, _]| receiver.status().unhandled == 1_000);
}

fn disconnections(end: &End) -> Vec<(LostReason, u64)> {
    let of = |event: &OwnedEvent| match *event {
        OwnedEvent::Disconnected { reason, unhandled, .. } => Some((reason, unhandled)),
        _ => None,
    };
    end.host.others.iter().filter_map(of).collect()
}

fn unhandled(end: &End) -> (Option<u64>, u64) {
    (end.host.last_lost.as_ref().unwrap().unhandled(), end.engine.snapshot().counters.unhandled)
}

#[test]
fn a_paused_host_hears_of_a_dead_peer_at_once_and_then_gets_its_backlog() {
    for way in TCP {
        let (mut ends, proxy) = linked(way);
        build_backlog(&mut ends);
        proxy.tear();
        run(&mut ends, |[receiver, _]| !disconnections(receiver).is_empty());
        assert_eq!((ends[0].host.messages, ends[0].host.lost.len()), (0, 0));

        ends[0].engine.set_pressure(Pressure::Running);
        run(&mut ends, |[receiver, _]| !receiver.host.tokens.is_empty());
        let End { engine, host, .. } = &mut ends[0];
        assert!(engine.request_status(&host.tokens[0]).unwrap().is_expired());
        run(&mut ends, |[receiver, _]| !receiver.host.lost.is_empty());
        assert_eq!((ends[0].host.messages, unhandled(&ends[0])), (999, (Some(0), 0)));
        assert_eq!(disconnections(&ends[0]), [(LostReason::Transport, 1_000)]);
    }
}

#[test]
fn a_host_with_a_slow_handler_hears_of_a_dead_peer_before_its_backlog() {
    for way in TCP {
        let (mut ends, proxy) = linked(way);
        build_backlog(&mut ends);
        ends[0].host.cost = ms(20);
        ends[0].engine.set_pressure(Pressure::Running);
        proxy.tear();
        run(&mut ends, |[receiver, _]| !disconnections(receiver).is_empty());
        let handled = ends[0].host.messages_before;
        assert!(handled < 900 && disconnections(&ends[0]) == [(LostReason::Transport, 999 - handled)]);
    }
}

#[test]
fn an_end_without_a_backlog_is_one_event() {
    for way in TCP {
        let (mut ends, proxy) = linked(way);
        ends[1].fill(10, 8);
        run(&mut ends, |[receiver, _]| receiver.host.messages == 10);
        proxy.tear();
        run(&mut ends, |ends| ends.iter().all(|end| !end.host.lost.is_empty()));
        assert!(ends.iter().all(|end| disconnections(end).is_empty()));
    }
}

#[test]
fn the_next_run_waits_for_the_backlog_until_the_host_gives_it_up() {
    let run_of = |at: &Endpoint| {
        let mut end = TCP[0].end(transport::engine(Config::default()));
        end.engine.connect(Client::new(channel(), rid("trader")).server(at.clone())).unwrap();
        end
    };
    let (server, at) = TCP[0].receiver();
    let proxy = Proxy::to(&at);
    let mut ends = ready([server, run_of(&proxy.endpoint)]);
    build_backlog(&mut ends);
    let dead = ends[0].status().peer.connection();
    proxy.tear();
    ends[1] = run_of(&at);
    let old = |server: &End| {
        server.engine.snapshot().connections.into_iter().find(|it| it.peer.connection() == dead)
    };
    run(&mut ends, |[server, _]| old(server).unwrap().has_waiting_successor);
    assert!(
        old(&ends[0]).unwrap().to_string().contains("its next connection waits for 1000 unhandled records")
    );

    assert!(ends[0].engine.close(dead));
    run(&mut ends, |[server, client]| server.host.ready == 2 && client.host.ready == 1);
    assert_eq!((ends[0].host.messages, unhandled(&ends[0])), (0, (Some(1_000), 1_000)));
}

#[test]
fn the_deadline_of_a_paused_drain_says_how_many_messages_it_has_cut_off() {
    for way in TCP {
        let (mut ends, _proxy) = linked(way);
        ends[0].engine.set_pressure(Pressure::Paused);
        ends[1].fill(3_000, 8);
        assert_eq!(ends[1].sent, 3_000);
        let deadline = ends[0].now + s(2);
        ends[0].engine.drain(deadline).unwrap();
        run(&mut ends, |[receiver, _]| receiver.status().unhandled == 3_000);
        run(&mut ends, |ends| {
            pass(ends, ms(100));
            ends[0].host.has_stopped
        });
        assert_eq!((ends[0].host.messages, unhandled(&ends[0])), (0, (Some(3_000), 3_000)));
    }
}

#[test]
fn receipts_name_exactly_the_messages_that_a_dead_server_has_not_confirmed() {
    for way in TCP {
        let (mut ends, proxy) = linked(way);
        let send = |end: &mut End| end.send_by_key(b"key", 8).unwrap();
        let mut receipts: Vec<_> = (0..10).map(|_| send(&mut ends[1])).collect();
        let connection = receipts[0].connection;
        run(&mut ends, |[receiver, _]| receiver.host.messages == 10);
        pass(&mut ends, ms(50));
        run(&mut ends, |[_, sender]| sender.engine.confirmed(connection).unwrap().count() == 10);
        ends[0].engine.set_pressure(Pressure::Paused);
        ends[1].ask(1);
        receipts.extend((0..5).map(|_| send(&mut ends[1])));
        assert!(receipts.iter().map(|it| (it.connection, it.number)).eq((1..=15).map(|n| (connection, n))));

        proxy.tear();
        run(&mut ends, |[_, sender]| !sender.host.lost.is_empty());
        let confirmed = ends[1].host.last_lost.as_ref().unwrap().confirmed().unwrap();
        assert!(receipts.iter().map(|it| confirmed.is_handled(it.number)).eq((0..15).map(|at| at < 10)));
        assert_eq!(ends[1].engine.confirmed(connection), None);
    }
}

#[test]
fn a_discarded_message_does_not_count_as_handled() {
    let (mut ends, _proxy) = linked(TCP[1]);
    let peer = ends[1].status().peer;
    let confirm = |ends: &mut [End; 2], count| {
        run(ends, |ends| {
            pass(ends, ms(5));
            ends[1].engine.confirmed(peer.connection()).unwrap().count() == count
        });
    };
    ends[1].send(8).unwrap();
    confirm(&mut ends, 1);
    ends[1].engine.send_with_receipt(Target::Peer(peer.connection()), &[b"too late"]).unwrap();
    ends[0].engine.fail().unwrap();
    confirm(&mut ends, 2);
    let confirmed = ends[1].engine.confirmed(peer.connection()).unwrap();
    assert_eq!([0, 1, 2, 3].map(|number| confirmed.is_handled(number)), [false, true, false, false]);
}

#[test]
fn a_host_learns_where_a_request_went_until_it_ends() {
    for way in TCP {
        let mut ends = way.pair();
        let request = ends[1].request(1, s(600)).unwrap();
        assert_eq!(ends[1].engine.peer_of_request(request), Some(&*ends[1].status().peer));
        assert!(ends[1].engine.cancel(request));
        assert_eq!(ends[1].engine.peer_of_request(request), None);
    }
}

#[test]
#[ignore = "computes long"]
fn a_server_learns_of_each_of_very_many_cancelled_requests() {
    const COUNT: usize = 20_000;
    for way in TCP {
        let config = Config { replies_max: 4 * COUNT as u32, ..Config::default() };
        let (receiver, at) = way.end(transport::engine(config)).listening();
        let mut ends = ready([receiver, way.sender(&[at])]);
        let mut requests = Vec::new();
        run(&mut ends, |[receiver, sender]| {
            requests.extend((requests.len()..COUNT).map_while(|_| sender.request(1, s(600)).ok()));
            receiver.host.tokens.len() == COUNT
        });
        assert!(requests.into_iter().rev().all(|request| ends[1].engine.cancel(request)));
        run(&mut ends, |[End { engine, host, .. }, _]| {
            host.tokens.iter().rev().all(|token| engine.request_status(token).unwrap().is_cancelled)
        });
    }
}

#[test]
fn a_retired_peer_without_credit_ends_with_the_last_large_reply() {
    let plain = TCP[1]
        .end(wakeful_testkit::transport::builder(Config::default()).flow_control(false).build().unwrap());
    let (caller, at) = plain.listening();
    let host = TCP[1].receiver().0;
    let mut ends = [host, caller];
    ends[0].set_list(&[at]);
    let mut ends = ready(ends);
    let host = ends[1].engine.snapshot().connections.into_iter().find(|it| it.round_trip.is_some()).unwrap();
    ends[1].engine.request(Target::Peer(host.peer.connection()), &[b"?"], s(600)).unwrap();
    run(&mut ends, |[host, _]| host.host.tokens.len() == 1);
    ends[0].set_list(&[]);
    ends[0].turn();
    ends[0].answer(100_000);
    let begin = ends[0].now;
    run(&mut ends, |ends| {
        let time = ms(ends[1].host.replies);
        pass(ends, time);
        !ends[0].host.lost.is_empty()
    });
    assert!(ends[0].now < begin + s(4), "after {:?}", ends[0].now - begin);
    run(&mut ends, |[_, caller]| caller.host.replies == 1);
}

/// The socket has taken a part of the large message, so the send queue has only the grant.
#[test]
fn a_close_sends_the_confirmation_that_a_full_socket_has_refused() {
    transport::pin(wakeful::Transport::Direct);
    transport::without_strict_budget("the large message must be one frame");
    let mut ends = Way { is_ipc: true, ..TCP[0] }.pair();
    for count in 1..=4 {
        ends[1].send(5_000_000).unwrap();
        run(&mut ends, |[server, _]| server.host.messages == count);
    }
    let [server, client] = &mut ends;
    let to_client = Target::Peer(server.status().peer.connection());
    server.engine.send(to_client, &[&[0; 8]]).unwrap();
    server.flush();
    run(std::slice::from_mut(client), |ends| ends[0].host.messages == 1);
    client.send(5_000_000).unwrap();
    client.now += ms(100);
    client.turn();
    let connection = client.status().peer.connection();
    assert!(client.engine.close(connection));
    run(&mut ends, |[server, _]| !server.host.lost.is_empty());
    assert_eq!((ends[0].host.messages, ends[0].host.lost[0].1.pending), (5, 0));
}

//! Requests wait while their replies would find no place.

use wakeful::{DueReason, Event, LostReason, Pressure, SendError, host_fn};
use wakeful_testkit::proxy::Proxy;
use wakeful_testkit::stream::{End, TCP, Way, assert_no_loss, pass_seconds, ready, run};
use wakeful_testkit::{Config, pause, s, transport};

#[test]
#[ignore = "computes long"]
fn pipelined_requests_all_get_their_replies_at_any_size() {
    for way in TCP {
        for (requests, request_bytes, reply_bytes) in
            [(500, 1, 5_000), (500, 1, 30_000), (4_000, 1, 4_000), (300, 200_000, 300_000)]
        {
            let mut ends = way.pair();
            ends[0].host.reply_bytes = Some(reply_bytes);
            let mut asked = 0;
            run(&mut ends, |[server, client]| {
                while asked < requests && client.request(request_bytes, s(600)).is_ok() {
                    asked += 1;
                }
                // The server works off all that it can before the client takes a reply.
                while server.engine.next_due().is_some_and(|due| due.reason == DueReason::WorkLeft) {
                    server.turn();
                }
                client.host.replies + client.host.failed == requests
            });
            assert_eq!(ends[1].host.replies, requests, "{way:?}, {reply_bytes} B");
        }
    }
}

/// Returns a server, a client that has stopped turning after 400 requests and a message, and a neighbour.
fn backed_up(way: Way, proxy: &mut Option<Proxy>) -> [End; 3] {
    let (mut server, at) = way.receiver();
    server.host.reply_bytes = Some(5_000);
    let through = proxy.insert(Proxy::to(&at)).endpoint.clone();
    let mut ends = ready([server, way.sender(&[through]), way.sender(&[at])]);
    ends[1].call(|engine, to| {
        let mut outbox = engine.outbox();
        (0..400).for_each(|_| _ = outbox.request(to, &[b"?"], s(600)).unwrap());
        // It shares the frame of the requests, so it has passed the proxy when they have.
        outbox.send(to, &[&[0; 8]]).unwrap();
    });
    ends[1].flush();
    run(&mut ends[..1], |ends| {
        let connections = ends[0].engine.snapshot().connections;
        connections.iter().any(|each| each.flow.queued > 64 * 5_000 && each.held > 200)
            && ends[0].engine.next_due().is_none_or(|due| due.at > ends[0].now)
    });
    ends
}

#[test]
fn waiting_requests_hold_the_messages_behind_them_and_stop_no_other_peer() {
    for way in TCP {
        let mut proxy = None;
        let [server, client, mut neighbour] = backed_up(way, &mut proxy);
        neighbour.ask(10);
        let mut others = [server, neighbour];
        run(&mut others, |[_, neighbour]| neighbour.host.replies == 10);
        let [server, _neighbour] = others;
        assert_eq!(server.host.messages, 0);
        run(&mut [server, client], |[server, client]| {
            client.host.replies == 400 && server.host.messages == 1
        });
    }
}

#[test]
fn the_waiting_ends_with_the_connection() {
    for way in TCP {
        let mut proxy = None;
        let [mut server, _client, _neighbour] = backed_up(way, &mut proxy);
        server.host.reply_bytes = None;
        drop(proxy);
        let mut ends = [server];
        run(&mut ends, |[server]| !server.host.lost.is_empty());
        assert_eq!((ends[0].host.lost[0].0, ends[0].host.messages), (LostReason::Transport, 1));
    }
}

#[test]
fn a_paused_client_keeps_its_connection_and_then_gets_every_reply() {
    let mut ends = TCP[0].pair();
    ends[0].host.reply_bytes = Some(50_000);
    ends[1].engine.set_pressure(Pressure::Paused);
    ends[1].ask(1_000);
    pass_seconds(&mut ends, 30);
    assert!(ends[0].status().flow.queued < 130 * 50_000, "{}", ends[0].status());
    ends[1].engine.set_pressure(Pressure::Running);
    run(&mut ends, |[_, client]| client.host.replies == 1_000);
    assert_no_loss(&ends);
}

#[test]
fn a_handler_that_first_fills_the_queue_still_has_a_place_for_its_own_reply() {
    for way in TCP {
        let mut ends = way.pair();
        ends[1].ask(300);
        run(&mut ends, |[server, _]| server.host.tokens.len() == 300);
        ends[1].ask(1);
        ends[1].flush();
        let ([mut server, client], mut own) = (ends, None);
        while own.is_none() {
            pause([&mut server.engine]);
            let mut host = host_fn(|event, outbox| {
                let Event::Request { token, .. } = event else { return };
                let mut earlier = server.host.tokens.drain(..).map(|it| outbox.reply(it, &[&[0; 5_000]]));
                assert_eq!(earlier.find_map(Result::err).unwrap().error, SendError::WouldBlock);
                own = Some(outbox.reply(token.claim(), &[&[0; 5_000]]));
            });
            server.engine.turn_at(server.now, &mut host).polled().unwrap();
        }
        assert_eq!(own, Some(Ok(())));
        drop(client);
    }
}

#[test]
#[ignore = "computes long"]
fn two_hosts_that_flood_each_other_and_answer_in_their_handlers_do_not_deadlock() {
    for way in TCP {
        let config = || transport::engine(Config { queue_frames_max: 4, ..Config::default() });
        let ((mut one, at_one), (mut other, at_other)) =
            (way.end(config()).listening(), way.end(config()).listening());
        if way.is_mesh {
            one.set_list(&[at_other]);
        } else {
            (one, other) = (one.dialling(&[at_other]), other.dialling(&[at_one]));
        }
        let mut ends = [one, other];
        run(&mut ends, |ends| ends.iter().all(|end| end.host.ready == 2 - usize::from(way.is_mesh)));
        run(&mut ends, |ends| {
            for end in ends.iter_mut() {
                end.host.reply_bytes = Some(30_000);
                while end.sent < 2_000 && end.request(1_000, s(600)).is_ok() {
                    end.sent += 1;
                }
            }
            ends.iter().all(|end| end.host.replies == 2_000)
        });
    }
}

//! After an orderly end, a client finds the successor of its server soon.

use std::time::Duration;

use wakeful::LostReason;
use wakeful_testkit::proxy::Proxy;
use wakeful_testkit::stream::{End, TCP, pass, ready, run};
use wakeful_testkit::{Config, ms, s, transport};

/// Returns the longest wait between the attempts of a client in the 12 s after the end of its server.
fn longest_wait(mut client: End) -> Duration {
    let (begin, mut longest) = (client.now, Duration::ZERO);
    while client.now < begin + s(12) {
        let mut wait = None;
        run(std::slice::from_mut(&mut client), |ends| {
            wait = ends[0].engine.snapshot().intents[0].next_attempt;
            wait.is_some()
        });
        longest = longest.max(wait.unwrap());
        client.now += wait.unwrap();
        client.turn();
    }
    longest
}

#[test]
fn the_waits_stay_short_after_an_orderly_end_and_grow_after_a_crash() {
    for (way, is_orderly) in TCP.into_iter().flat_map(|way| [(way, true), (way, false)]) {
        let (server, at) = way.receiver();
        let proxy = Proxy::to(&at);
        let client = way.end(transport::engine(Config { seed: Some(7), ..Config::default() }));
        let mut ends = ready([server, client.dialling(std::slice::from_ref(&proxy.endpoint))]);
        if is_orderly {
            let deadline = ends[0].now + s(60);
            ends[0].engine.drain(deadline).unwrap();
        } else {
            proxy.tear();
        }
        run(&mut ends, |ends| {
            pass(ends, ms(1));
            !ends[1].host.lost.is_empty()
        });
        let [server, client] = ends;
        drop((server, proxy));
        assert_eq!(client.host.lost[0].0 == LostReason::Orderly, is_orderly);
        let longest = longest_wait(client);
        assert!(if is_orderly { longest <= ms(500) } else { longest == ms(900) }, "{way:?}: {longest:?}");
    }
}

//! A subscriber that clears its state as docs/fanout.md advises ends up with exactly what its publishers retain.

use std::collections::BTreeMap;

use wakeful::{Endpoint, Event, host_fn};
use wakeful_testkit::proxy::Proxy;
use wakeful_testkit::stream::STEP;
use wakeful_testkit::{Node, settle, wait_until};

use super::retained::retaining;
use super::{publish, publish_together, publisher, subscribe, subscriber};

/// What a subscriber knows of one publisher.
#[derive(Default)]
struct State {
    run: Option<u64>,
    topics: BTreeMap<String, String>,
    losses: usize,
}

/// A subscriber's host, with a state for each endpoint.
struct Mirror {
    is_numbered: bool,
    states: BTreeMap<String, State>,
}

impl Mirror {
    fn of(&mut self, endpoint: &Endpoint) -> &mut State {
        self.states.entry(endpoint.to_string()).or_default()
    }

    fn apply(&mut self, event: &Event<'_>) {
        match event {
            Event::Published { publisher, topic, parts, sequence, .. } => {
                let state = self.of(publisher.endpoint());
                let run = sequence.map(|it| it.run);
                if state.run != run {
                    state.run = run;
                    state.topics.clear();
                }
                let text = parts.get(0).unwrap().escape_ascii().to_string();
                state.topics.insert(topic.escape_ascii().to_string(), text);
            }
            Event::PublisherLost { publisher, .. } => {
                self.of(publisher.endpoint()).losses += 1;
                if !self.is_numbered {
                    self.of(publisher.endpoint()).topics.clear();
                }
            }
            _ => {}
        }
    }

    /// Turns all nodes until the state of this endpoint has these topics and no others.
    #[track_caller]
    fn expect(&mut self, sink: &mut Node, sources: &mut [Node], at: &Endpoint, lines: &[&str]) {
        wait_until(&lines.join("; "), || {
            for source in &mut *sources {
                source.now += STEP;
            }
            sink.now += STEP;
            let mut host = host_fn(|event, _| self.apply(&event));
            sink.engine.turn_at(sink.now, &mut host).polled().unwrap();
            settle(&mut sources.iter_mut().collect::<Vec<_>>());
            self.of(at).topics.iter().map(|(topic, text)| format!("{topic}={text}")).eq(lines.iter().copied())
        });
    }
}

#[test]
fn a_reconnect_loses_no_topic_and_a_restart_leaves_none_of_the_earlier_run() {
    for is_numbered in [false, true] {
        let start = |records: &[(&str, &str)]| {
            let (mut source, at) = retaining(publisher(is_numbered), 1 << 20);
            publish_together(&mut source, records.iter().copied());
            (source, at)
        };
        let (first_run, first_at) = start(&[("t1", "a"), ("t2", "b")]);
        let (neighbour, neighbour_at) = start(&[("t1", "other")]);
        let proxy = Proxy::to(&first_at);
        let at = &proxy.endpoint;
        let mut sources = [first_run, neighbour];
        let mut sink = subscribe(subscriber(is_numbered).publisher(neighbour_at.clone()), at);
        let mut mirror = Mirror { is_numbered, states: BTreeMap::new() };
        mirror.expect(&mut sink, &mut sources, at, &["t1=a", "t2=b"]);
        mirror.expect(&mut sink, &mut sources, &neighbour_at, &["t1=other"]);

        // The same run comes back. A subscriber with `numbered()` does not get "t1" again.
        proxy.tear();
        publish(&mut sources[0], "t2", "c");
        mirror.expect(&mut sink, &mut sources, at, &["t1=a", "t2=c"]);
        assert_eq!(mirror.of(at).losses, 1);

        // A new run takes over the endpoint, and no record says that "t1" is gone.
        let (second_run, second_at) = start(&[("t2", "d"), ("t3", "e")]);
        proxy.leads_to(&second_at);
        sources[0] = second_run;
        mirror.expect(&mut sink, &mut sources, at, &["t2=d", "t3=e"]);
        mirror.expect(&mut sink, &mut sources, &neighbour_at, &["t1=other"]);
        assert_eq!([at, &neighbour_at].map(|it| mirror.of(it).losses), [2, 0]);
    }
}

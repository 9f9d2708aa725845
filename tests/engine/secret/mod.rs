//! A shared secret keeps strangers from a listener, in all three topologies.

use std::io::{Read, Write};

use wakeful::{
    Client, Endpoint, Failure, OwnedEvent, Publisher, RegisterError, Registration, Secret, Server, Subscriber,
};
use wakeful_testkit::mesh::{listening, mesh, named, plain, weight};
use wakeful_testkit::{Node, WATCHDOG, any, channel, keys, ms, rid, settle, transport, until, zmtp};

#[derive(Debug, Clone, Copy)]
enum Topology {
    ClientServer,
    Mesh,
    Fanout,
}
use Topology::{ClientServer, Fanout, Mesh};
const ALL: [Topology; 3] = [ClientServer, Mesh, Fanout];

fn secret(text: &str) -> Secret {
    Secret::new(text).unwrap()
}

/// Gives a registration a secret, unless the text is empty.
macro_rules! under {
    ($text:expr, $end:expr) => {
        if $text.is_empty() { $end } else { $end.secret(secret($text)) }
    };
}

impl Topology {
    fn listener(self, text: &str) -> (Node, Endpoint) {
        let mut node = Node::new();
        let bound = match self {
            ClientServer => node
                .engine
                .serve(under!(text, Server::new(channel(), rid("a"), any()).message_bytes_max(4096))),
            Mesh => return Node::listens(under!(text, listening("a").serve(channel(), weight(1)))),
            Fanout => node.engine.bind_publisher(under!(text, Publisher::new(channel(), any()))),
        };
        (node, Endpoint::try_from(&bound.unwrap()).unwrap())
    }

    fn dialler(self, name: &str, text: &str, at: &Endpoint) -> Node {
        let (mut node, at) = (Node::new(), at.clone());
        match self {
            ClientServer => node.engine.connect(under!(text, Client::new(channel(), rid(name)).server(at))),
            Mesh => node.engine.join(under!(text, plain(name).peer(at))).map(drop),
            Fanout => {
                node.engine.subscribe(under!(text, Subscriber::new(channel()).publisher(at).filter(b"")))
            }
        }
        .unwrap();
        node
    }

    /// Returns the registrations of the listener and of the dialler.
    fn ends(self) -> [Registration; 2] {
        match self {
            ClientServer => [Registration::Server(channel()), Registration::Client(channel())],
            Mesh => [mesh(), mesh()].map(Registration::MeshNode),
            Fanout => [Registration::Publisher(channel()), Registration::Subscriber(channel())],
        }
    }

    /// Offers records until one arrives or the dial fails.
    fn talk(self, listener: &mut Node, dialler: &mut Node) -> Result<(), Failure> {
        let word = format!("{:?}", std::time::Instant::now()).into_bytes();
        let mut result = None;
        until(&mut [listener, dialler], &format!("{self:?}"), |nodes| {
            let _ = match self {
                Fanout => nodes[0].engine.publish(&channel(), b"topic", &[&word]),
                Mesh => nodes[1].engine.send((&mesh(), &channel()), &[&word]),
                ClientServer => nodes[1].engine.send(&channel(), &[&word]),
            };
            result = nodes.iter_mut().flat_map(|node| node.events()).find_map(|event| match event {
                OwnedEvent::Message { parts, .. } | OwnedEvent::Published { parts, .. }
                    if parts[0] == word =>
                {
                    Some(Ok(()))
                }
                OwnedEvent::Failed { failure, .. } => Some(Err(failure)),
                _ => None,
            });
            result.is_some()
        });
        result.unwrap()
    }
}

fn has_refused(listener: &mut Node, count: u64) {
    until(&mut [listener], "the count", |nodes| nodes[0].engine.snapshot().counters.secrets_refused >= count);
    settle(&mut [listener]);
    let snapshot = listener.engine.snapshot();
    assert_eq!((snapshot.counters.secrets_refused, snapshot.counters.keys_refused), (count, 0));
    assert!(snapshot.connections.is_empty() && snapshot.unadmitted == 0);
}

#[test]
fn any_secret_of_1_to_255_bytes_lets_its_owners_talk() {
    assert!(Secret::new("").is_err() && Secret::new(&"é".repeat(128)).is_err());
    for topology in ALL {
        for text in ["x", " grüß\0dich\n", &"x".repeat(255)] {
            let (mut listener, at) = topology.listener(text);
            assert_eq!(topology.talk(&mut listener, &mut topology.dialler("b", text, &at)), Ok(()));
        }
    }
}

#[test]
fn a_wrong_secret_is_a_failure_at_the_dialler_and_counts_once_at_the_listener() {
    for topology in ALL {
        let (mut listener, at) = topology.listener("right");
        for text in ["Right", "righ", "right\0", "rights"] {
            assert_eq!(
                topology.talk(&mut listener, &mut topology.dialler("b", text, &at)),
                Err(Failure::SecretRefused)
            );
        }
        has_refused(&mut listener, 4);
    }
}

/// Both sides close at once, and only the first to do so learns why.
#[test]
fn a_secret_on_one_side_only_is_a_failure_that_names_the_secret() {
    for topology in ALL {
        for (there, here, exact, count) in
            [("right", "", Failure::KeysWanted, 5), ("", "right", Failure::NoSecret, 0)]
        {
            let (mut listener, at) = topology.listener(there);
            for _ in 0..5 {
                let failure =
                    topology.talk(&mut listener, &mut topology.dialler("b", here, &at)).unwrap_err();
                assert!([exact, Failure::NotZeroMq].contains(&failure), "{failure:?}");
                assert!(failure.to_string().contains("secret"), "{failure}");
            }
            has_refused(&mut listener, count);
        }
    }
}

/// libzmq closes without a byte if the first thing that it reads names another mechanism. That would pass for a health check.
#[test]
fn a_listener_with_a_secret_names_its_mechanism_only_after_the_diallers_first_bytes() {
    for (transport, topology) in transport::BOTH.into_iter().flat_map(|it| ALL.map(|each| (it, each))) {
        transport::pin(transport);
        let (mut listener, at) = topology.listener("right");
        let (mut dialler, mut greeting) = (zmtp::connect(&at), [0; 64]);
        dialler.set_read_timeout(Some(WATCHDOG)).unwrap();
        settle(&mut [&mut listener]);
        let early = dialler.read(&mut greeting).unwrap();
        assert!((10..=11).contains(&early), "{transport:?} {topology:?}: {early} bytes");

        dialler.write_all(&zmtp::greeting()[..11]).unwrap();
        zmtp::beside(&mut listener, || dialler.read_exact(&mut greeting[early..])).unwrap();
        assert_eq!(&greeting[12..18], b"PLAIN\0");
        drop(dialler);
        has_refused(&mut listener, 1);
    }
}

#[test]
fn a_secret_changes_without_a_lost_connection() {
    for topology in ALL {
        let [listens, dials] = topology.ends();
        let (mut listener, at) = topology.listener("old");
        listener.engine.set_secret(&listens, secret("old").also_accepting(&secret("new"))).unwrap();
        let mut both = ["old", "new"].map(|text| topology.dialler(text, text, &at));
        for dialler in &mut both {
            topology.talk(&mut listener, dialler).unwrap();
        }

        listener.engine.set_secret(&listens, secret("new")).unwrap();
        for dialler in &mut both {
            topology.talk(&mut listener, dialler).unwrap();
        }
        let mut late = topology.dialler("late", "old", &at);
        assert_eq!(topology.talk(&mut listener, &mut late), Err(Failure::SecretRefused));
        late.engine.set_secret(&dials, secret("new")).unwrap();
        late.now += ms(900);
        assert_eq!(topology.talk(&mut listener, &mut late), Ok(()));
    }
}

#[test]
fn each_listener_of_an_engine_has_its_own_secret_or_none() {
    for topology in ALL {
        for own in ["", "own"] {
            let (mut listener, at) = topology.listener(own);
            listener
                .engine
                .serve(Server::new(named("other"), rid("a"), any()).secret(secret("other")))
                .unwrap();
            assert!(topology.talk(&mut listener, &mut topology.dialler("b", "other", &at)).is_err());
            assert_eq!(topology.talk(&mut listener, &mut topology.dialler("b", own, &at)), Ok(()));
        }
    }
}

#[test]
fn an_open_listener_does_not_pretend_to_take_a_secret() {
    for topology in ALL {
        let refused = topology.listener("").0.engine.set_secret(&topology.ends()[0], secret("late"));
        assert_eq!(refused, Err(RegisterError::ListenerWithoutSecret));
    }
}

#[test]
#[ignore = "needs a libzmq with CURVE"]
fn with_curve_keys_and_a_secret_exclude_each_other() {
    let refused = Err(RegisterError::SecretWithKeys);
    assert_eq!(
        Node::new().engine.join(listening("a").keys(keys::pair()).secret(secret("x"))).map(drop),
        refused
    );
    let (_server, at) = ClientServer.listener("x");
    let mut client = ClientServer.dialler("b", "x", &at);
    assert_eq!(client.engine.set_server_endpoints(&channel(), &[at.with_key(keys::pair().public)]), refused);
}

#[test]
fn a_turn_without_time_answers_one_authentication_request() {
    transport::only_libzmq("its thread queues the requests between turns");
    let (mut server, at) = ClientServer.listener("right");
    let _ = server.turn();
    let mut knock = [&zmtp::greeting()[..], b"\x04\x0d\x05HELLO\0\x05wrong"].concat();
    knock[12..17].copy_from_slice(b"PLAIN");
    let _open = [(); 150].map(|()| {
        let mut stream = zmtp::connect(&at);
        stream.set_read_timeout(Some(WATCHDOG)).unwrap();
        stream.write_all(&knock).unwrap();
        // libzmq queues the request before it sends the rest of its greeting.
        stream.read_exact(&mut [0; 64]).unwrap();
        stream
    });
    let mut answered = 0;
    for _ in 0..20 {
        assert!(server.least_turn().work_left);
        let before = std::mem::replace(&mut answered, server.engine.snapshot().counters.secrets_refused);
        assert!(answered <= before + 1, "{before}, {answered}");
    }
    assert!(answered >= 5, "{answered}");
    until(&mut [&mut server], "all answers", |nodes| {
        nodes[0].engine.snapshot().counters.secrets_refused == 150
    });
}

//! New certificates and authorities on a running engine.

use wakeful::{
    Endpoint, Failure, LostReason, OwnedEvent, Publisher, RegisterError, Registration, Server, Subscriber,
    Tls, TlsFailure,
};
use wakeful_testkit::fanout::ticks;
use wakeful_testkit::mesh::{application, listening, named};
use wakeful_testkit::steps::{lost, texts};
use wakeful_testkit::tls::Authority;
use wakeful_testkit::{Node, any, channel, ms, rid, until, until_lost, until_ready};

use super::{client, names, outcome, peer, plain, serving, under};

fn trusting(tls: &Tls, authorities: [&Authority; 2]) -> Tls {
    tls.clone().authorities(authorities.map(|each| each.pem.as_str()).concat()).unwrap()
}

#[test]
fn a_change_of_authority_drops_no_connection_until_the_host_closes_the_untrusted() {
    let (old, new) = (Authority::new("old"), Authority::new("new"));
    let (mut server, at) = serving(under(&old.member("first")));
    let mut early = client("early", &old.member("early"), &at);
    until_ready(&mut [&mut server, &mut early], 1);

    server.engine.set_tls(trusting(&new.member("second"), [&old, &new])).unwrap();
    let mut late = client("late", &new.member("late"), &at);
    until(&mut [&mut server, &mut early, &mut late], "both", |nodes| nodes[0].ready_peers() == 2);
    assert_eq!(names(peer(&late, "server").certificate())[0], "second");
    assert_eq!(names(peer(&early, "server").certificate())[0], "first");
    assert_eq!(server.engine.close_untrusted(), 0);

    server.engine.set_tls(new.member("third")).unwrap();
    early.send("still here");
    until(&mut [&mut server, &mut early], "a message", |nodes| {
        texts(&nodes[0].inbox.events) == ["still here"]
    });
    assert_eq!(lost(&server.events()), []);

    early.send("too late");
    assert_eq!((server.engine.close_untrusted(), server.engine.close_untrusted()), (1, 0));
    late.send("welcome");
    until_lost(&mut [&mut early, &mut server, &mut late]);
    until(&mut [&mut server, &mut late], "a message", |nodes| !texts(&nodes[0].inbox.events).is_empty());
    assert_eq!(lost(&server.inbox.events), [("early".into(), LostReason::Untrusted)]);
    assert_eq!(texts(&server.events()), ["welcome"]);

    early.events();
    let _ = early.pass(ms(500));
    assert_eq!(outcome(&mut server, &mut early), Err(Failure::Tls(TlsFailure::UnknownAuthority)));
    early.engine.set_registration_tls(&Registration::Client(channel()), new.member("early")).unwrap();
    let _ = early.pass(ms(900));
    until(&mut [&mut server, &mut early], "back", |nodes| nodes[0].ready_peers() == 2);
}

#[test]
fn a_handshake_under_a_removed_authority_lets_nobody_in_at_whatever_step_it_is() {
    // The two have one name, so only their keys tell them apart.
    let (old, new) = (Authority::new("ours"), Authority::new("ours"));
    for (steps, is_at_listener) in (0..8).flat_map(|steps| [(steps, true), (steps, false)]) {
        let (mut server, at) = serving(under(&old.member("server")));
        let mut client = under(&old.member("client")).dialling("client", &at);
        for _ in 0..steps {
            let _ = (client.turn(), server.turn());
        }
        let (strict, other) =
            if is_at_listener { (&mut server, &mut client) } else { (&mut client, &mut server) };
        strict.engine.set_tls(old.issue(&["127.0.0.1"]).trusting(&new)).unwrap();
        strict.engine.close_untrusted();
        let _ = strict.turn();
        strict.events();
        until(&mut [strict, other], "a refused certificate", |nodes| {
            assert_eq!(nodes[0].ready_peers(), 0, "after {steps} steps");
            for node in nodes.iter_mut() {
                node.now += ms(10);
            }
            let unknown = Failure::Tls(TlsFailure::UnknownAuthority);
            let is_unknown =
                |event: &_| matches!(event, OwnedEvent::Failed { failure, .. } if *failure == unknown);
            is_at_listener && nodes[0].engine.snapshot().counters.tls_failures > 0
                || nodes[0].inbox.events.iter().any(is_unknown)
        });
    }
}

#[test]
fn a_peer_stays_if_its_authority_has_only_got_another_certificate_in_the_list() {
    let root = Authority::new("root");
    let middle = root.intermediate("middle");
    let mut own = middle.issue(&["client"]);
    own.chain += &middle.pem;
    let (mut server, at) = serving(under(&root.member("server")));
    let mut client = client("client", &own.trusting(&root), &at);
    until_ready(&mut [&mut server, &mut client], 1);
    server.engine.set_tls(root.issue(&["127.0.0.1"]).trusting(&middle)).unwrap();
    assert_eq!(server.engine.close_untrusted(), 0);
}

#[test]
fn peers_without_a_certificate_or_without_their_rid_in_it_end_when_that_is_required() {
    let ours = Authority::new("ours");
    let own = ours.member("server");
    let (mut server, at) = serving(under(&own.clone().allow_anonymous()));
    let [mut a, mut b, mut c] = [("a", ours.trusted()), ("b", ours.member("x")), ("c", ours.member("c"))]
        .map(|(name, tls)| client(name, &tls, &at));
    until(&mut [&mut server, &mut a, &mut b, &mut c], "all", |nodes| nodes[0].ready_peers() == 3);
    for (tls, name) in [(own.clone(), "a"), (own.require_rid(), "b")] {
        server.engine.set_tls(tls).unwrap();
        assert_eq!(server.engine.close_untrusted(), 1);
        until_lost(&mut [&mut server]);
        assert_eq!(lost(&server.events()), [(name.into(), LostReason::Untrusted)]);
    }
}

#[test]
fn a_mesh_pair_a_subscriber_and_a_publisher_each_end_once() {
    let (old, new) = (Authority::new("old"), Authority::new("new"));
    let (mut here, mut there) = (under(&old.member("here")), under(&old.member("there")));
    let publish = |node: &mut Node, name| {
        Endpoint::try_from(&node.engine.bind_publisher(Publisher::new(named(name), any())).unwrap()).unwrap()
    };
    let (outgoing, incoming) = (publish(&mut here, "out"), publish(&mut there, "in"));
    here.engine.subscribe(Subscriber::new(named("in")).filters_later().publisher(incoming)).unwrap();
    there.engine.subscribe(Subscriber::new(named("out")).filters_later().publisher(outgoing)).unwrap();
    let bound = here.engine.join(listening("here")).unwrap().unwrap();
    there.engine.join(listening("there").peer(application(&bound))).unwrap();
    let has = |node: &Node, fits: fn(&OwnedEvent) -> bool| node.inbox.events.iter().any(fits);
    until(&mut [&mut here, &mut there], "all up", |nodes| {
        for node in nodes.iter_mut() {
            node.now += ms(20);
        }
        nodes.iter().all(|node| {
            node.ready_peers() == 1 && has(node, |event| matches!(event, OwnedEvent::PublisherReady { .. }))
        })
    });
    here.engine.set_tls(new.member("here")).unwrap();
    assert_eq!(here.engine.close_untrusted(), 3);
    until(&mut [&mut here, &mut there], "all down", |nodes| {
        nodes.iter().all(|node| {
            !lost(&node.inbox.events).is_empty()
                && has(node, |event| matches!(event, OwnedEvent::PublisherLost { .. }))
        })
    });
    assert_eq!(lost(&here.inbox.events), [("there".into(), LostReason::Untrusted)]);
    assert!(has(&here, |event| matches!(
        event,
        OwnedEvent::PublisherLost { reason: LostReason::Untrusted, .. }
    )));
    assert_eq!(here.engine.snapshot().subscribers, []);
}

#[test]
fn a_refused_change_changes_nothing_and_own_settings_do_not_follow_the_engine() {
    let (ours, other) = (Authority::new("ours"), Authority::new("other"));
    let (mut node, shared) = serving(under(&ours.member("shared")));
    let own = node.serve(Server::new(named("own"), rid("server"), any()).tls(ours.member("own")));
    node.engine.subscribe(Subscriber::new(ticks()).filters_later()).unwrap();
    let without_authorities = other.issue(&["127.0.0.1"]).shown();
    assert_eq!(node.engine.set_tls(without_authorities), Err(RegisterError::TlsAuthoritiesMissing));
    assert_eq!(node.engine.set_tls(other.trusted()), Err(RegisterError::TlsCertificateMissing));
    assert_eq!(outcome(&mut node, &mut client("first", &ours.member("first"), &shared)), Ok(()));

    node.engine.set_tls(other.member("shared")).unwrap();
    let mut dialler = under(&ours.member("second"));
    dialler.engine.connect(wakeful::Client::new(named("own"), rid("second")).server(own)).unwrap();
    assert_eq!(outcome(&mut node, &mut dialler), Ok(()));

    let (mut open, _) = serving(plain());
    assert_eq!(open.engine.set_tls(ours.member("late")), Err(RegisterError::WithoutTls));
    let refused = open.engine.set_registration_tls(&Registration::Server(channel()), ours.member("late"));
    assert_eq!(refused, Err(RegisterError::WithoutTls));
}

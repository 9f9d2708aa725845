//! Who gets in, what the host sees of them, and what both ends say of a failure.

use std::net::TcpStream;

use wakeful::TlsFailure::{self, *};
use wakeful::{
    Client, Endpoint, Engine, Failure, OwnedEvent, Publisher, PublisherDescriptor, RegisterError,
    RejectReason, Secret, Server, Subscriber, Tls,
};
use wakeful_testkit::fanout::ticks;
use wakeful_testkit::mesh::{application, listening};
use wakeful_testkit::tls::{Authority, Issued, address, expired, named, self_signed};
use wakeful_testkit::{Node, any, channel, generation, rid, seeded, settle, transport, until, until_ready};

use super::{client, metric, names, outcome, peer, plain, serving, under};

const HERE: &str = "127.0.0.1";

#[track_caller]
fn assert_fails(listener: Node, dialler: Node, at_dialler: TlsFailure, at_listener: TlsFailure) {
    let (mut listener, at) = serving(listener);
    let mut dialler = dialler.dialling("client", &at);
    assert_eq!(outcome(&mut listener, &mut dialler), Err(Failure::Tls(at_dialler)));
    until(&mut [&mut listener], "a count", |nodes| nodes[0].engine.snapshot().counters.tls_failures == 1);
    assert_eq!(metric(&listener, "wakeful_tls_failures_total", at_listener.name()), 1, "{at_listener:?}");
    assert_eq!(metric(&dialler, "wakeful_connect_failures_total", at_dialler.name()), 1);
    assert!(listener.events().is_empty() && listener.engine.snapshot().connections.is_empty());
}

#[test]
fn each_fault_of_a_certificate_has_its_failure_at_the_dialler_and_its_count_at_the_listener() {
    let (ours, other, namesake) = (Authority::new("ours"), Authority::new("other"), Authority::new("ours"));
    let (good, old) = (ours.issue(&[HERE]), ours.sign(&expired(named(&[HERE]))));
    let mut early = named(&[HERE]);
    early.not_before = rcgen::date_time_ymd(4000, 1, 1);
    let only_for = |purpose| {
        let mut params = named(&[HERE]);
        params.extended_key_usages.push(purpose);
        ours.sign(&params)
    };
    let stranger = self_signed(named(&[HERE]));
    for (shown, at_dialler, at_listener) in [
        (old.clone(), Expired, OwnExpired),
        (ours.sign(&early), Expired, OwnExpired),
        (other.issue(&[HERE]), UnknownAuthority, OwnUntrusted),
        (namesake.issue(&[HERE]), UnknownAuthority, OwnUntrusted),
        (stranger.clone(), UnknownAuthority, OwnUntrusted),
        (ours.intermediate("left-out").issue(&[HERE]), UnknownAuthority, OwnUntrusted),
        (ours.issue(&["127.0.0.9", "localhost"]), WrongName, OwnRefused),
        (only_for(rcgen::ExtendedKeyUsagePurpose::ClientAuth), BadCertificate, OwnRefused),
    ] {
        assert_fails(under(&shown.shown()), under(&ours.trusted()), at_dialler, at_listener);
    }
    for (dialler, at_dialler, at_listener) in [
        (ours.trusted(), NoCertificate, NoCertificate),
        (old.trusting(&ours), OwnExpired, Expired),
        (other.issue(&[HERE]).trusting(&ours), OwnUntrusted, UnknownAuthority),
        (stranger.trusting(&ours), OwnUntrusted, UnknownAuthority),
        (only_for(rcgen::ExtendedKeyUsagePurpose::ServerAuth).trusting(&ours), OwnRefused, BadCertificate),
    ] {
        assert_fails(under(&good.trusting(&ours)), under(&dialler), at_dialler, at_listener);
    }
}

#[test]
fn tls_and_plain_text_do_not_meet_and_both_ends_say_why() {
    let tls = Authority::new("ours").member("any");
    assert_fails(under(&tls), plain(), TlsWanted, NoTls);
    assert_fails(plain(), under(&tls), NoTls, TlsWanted);

    let libzmq = || Node::of(transport::builder_on(wakeful::Transport::Libzmq, seeded()).build().unwrap());
    let (mut listener, at) = serving(libzmq());
    // libzmq may close before it has sent a byte.
    let failure = outcome(&mut listener, &mut client("client", &tls, &at));
    assert!(matches!(failure, Err(Failure::Tls(NoTls | CutOff))), "{failure:?}");
    until(&mut [&mut listener], "a count", |nodes| {
        nodes[0].engine.snapshot().counters.failed_handshakes == 1
    });
    let (mut listener, at) = serving(under(&tls));
    assert_eq!(outcome(&mut listener, &mut libzmq().dialling("client", &at)), Err(Failure::NotZeroMq));
    assert_eq!(metric(&listener, "wakeful_tls_failures_total", "noTls"), 1);
}

#[test]
fn the_expected_name_is_that_of_the_settings_or_else_the_host_name_or_else_the_address() {
    let ours = Authority::new("ours");
    let wrong = Err(Failure::Tls(WrongName));
    for (shown, setting, host, expected) in [
        (HERE, None, None, Ok(())),
        ("orders.internal", None, None, wrong),
        ("orders.internal", None, Some("Orders.internal."), Ok(())),
        ("*.eu.internal", None, Some("orders.eu.internal"), Ok(())),
        (HERE, None, Some("orders.internal"), wrong),
        (HERE, None, Some("no name"), wrong),
        ("orders.internal", Some("orders.internal"), Some("balancer"), Ok(())),
        ("balancer", Some("orders.internal"), Some("balancer"), wrong),
    ] {
        let (mut server, at) = serving(under(&ours.issue(&[shown]).shown()));
        let tls = setting.into_iter().fold(ours.trusted(), |tls, name| tls.server_name(name).unwrap());
        let at = host.into_iter().fold(at, Endpoint::with_host_name);
        assert_eq!(
            outcome(&mut server, &mut client("client", &tls, &at)),
            expected,
            "{shown} {setting:?} {host:?}"
        );
    }
    assert_eq!(wakeful::resolve("tcp://localhost:7").unwrap()[0].host_name(), Some("localhost"));

    let mut server = under(&ours.issue(&["localhost"]).shown());
    let path =
        server.engine.serve(Server::new(channel(), rid("server"), "ipc://*".parse().unwrap())).unwrap();
    assert_eq!(
        outcome(&mut server, &mut client("client", &ours.trusted(), &(&path).try_into().unwrap())),
        Ok(())
    );
}

#[test]
fn a_new_host_name_for_a_listed_address_counts_from_the_next_attempt() {
    let ours = Authority::new("ours");
    let (mut server, at) = serving(under(&ours.issue(&["right"]).shown()));
    let mut client = client("client", &ours.trusted(), &at.clone().with_host_name("wrong"));
    assert_eq!(outcome(&mut server, &mut client), Err(Failure::Tls(WrongName)));
    client.engine.set_server_endpoints(&channel(), &[at.with_host_name("right")]).unwrap();
    client.events();
    let _ = client.pass(wakeful_testkit::s(1));
    assert_eq!(outcome(&mut server, &mut client), Ok(()));
}

#[test]
fn both_hosts_see_the_verified_names_and_an_anonymous_client_has_none() {
    let (root, secret) = (Authority::new("root"), Secret::new("also a secret").unwrap());
    let middle = root.intermediate("middle");
    let own = middle.issue(&["trader", "::1", "spiffe://shop/trader"]);
    // The authority comes first in this file.
    let own = Issued { chain: [root.pem.clone(), middle.pem, own.chain].concat(), ..own };
    let mut server = under(&root.member("orders").allow_anonymous());
    let at = server.serve(Server::new(channel(), rid("server"), any()).secret(secret.clone()));
    let [mut known, mut anonymous] =
        [("known", own.trusting(&root)), ("anonymous", root.trusted())].map(|(name, tls)| {
            let mut node = under(&tls);
            node.engine
                .connect(Client::new(channel(), rid(name)).server(at.clone()).secret(secret.clone()))
                .unwrap();
            node
        });
    until(&mut [&mut server, &mut known, &mut anonymous], "both", |nodes| nodes[0].ready_peers() == 2);
    let trader = peer(&server, "known");
    assert_eq!(names(trader.certificate()), ["trader", "::1", "spiffe://shop/trader"]);
    assert_eq!(trader.certificate().unwrap().common_name(), Some("trader"));
    assert_eq!(peer(&server, "anonymous").certificate(), None);
    assert_eq!(names(peer(&anonymous, "server").certificate()), ["orders", HERE]);

    let mut forged = client("forged", &Authority::new("other").issue(&["trader"]).trusting(&root), &at);
    assert_eq!(outcome(&mut server, &mut forged), Err(Failure::Tls(OwnUntrusted)));
}

#[test]
fn a_self_signed_certificate_is_its_own_authority_while_it_is_valid_and_has_the_name() {
    for (params, expected) in [
        (named(&[HERE]), Ok(())),
        (expired(named(&[HERE])), Err(Failure::Tls(Expired))),
        (named(&["elsewhere"]), Err(Failure::Tls(WrongName))),
    ] {
        let own = self_signed(params);
        let tls = own.shown().authorities(&own.chain).unwrap();
        let (mut server, at) = serving(under(&tls));
        assert_eq!(outcome(&mut server, &mut client("client", &tls, &at)), expected);
    }
}

#[test]
fn a_rid_must_be_among_the_names_of_its_certificate_if_an_end_requires_that() {
    let ours = Authority::new("ours");
    let refused = Err(Failure::Refused(RejectReason::IdentityMismatch));
    let (mut server, at) = serving(under(&ours.member("orders").require_rid().allow_anonymous()));
    for (name, tls, expected) in [
        ("trader-7", ours.member("trader-7"), Ok(())),
        ("spiffe://shop/a", ours.member("spiffe://shop/a"), Ok(())),
        ("trader-8", ours.member("trader-7"), refused),
        ("Trader-7", ours.member("trader-7"), refused),
        ("a.shop.internal", ours.member("*.shop.internal"), refused),
        ("nobody", ours.trusted(), refused),
        (
            "strict",
            ours.member("strict").require_rid(),
            Err(Failure::Unexpected(RejectReason::IdentityMismatch)),
        ),
    ] {
        assert_eq!(outcome(&mut server, &mut client(name, &tls, &at)), expected, "{name}");
    }
}

#[test]
fn a_mesh_node_checks_rids_whichever_side_dials() {
    let ours = Authority::new("ours");
    let mismatch = RejectReason::IdentityMismatch;
    for (first, second, expected) in [
        ("a", "b", Ok(())),
        ("a", "x", Err(Failure::Refused(mismatch))),
        ("x", "b", Err(Failure::Unexpected(mismatch))),
    ] {
        let (mut a, mut b) = (plain(), plain());
        let bound = a.engine.join(listening("a").tls(ours.member(first).require_rid())).unwrap().unwrap();
        b.engine
            .join(listening("b").tls(ours.member(second).require_rid()).peer(application(&bound)))
            .unwrap();
        assert_eq!(outcome(&mut a, &mut b), expected);
        if expected.is_ok() {
            until_ready(&mut [&mut a, &mut b], 1);
            assert_eq!(names(peer(&a, "b").certificate())[0], "b");
        }
    }
}

#[test]
fn a_publisher_and_its_subscriber_see_each_other_and_a_described_rid_is_checked() {
    let ours = Authority::new("ours");
    let mut publisher = under(&ours.member("feed"));
    let at = Endpoint::try_from(&publisher.engine.bind_publisher(Publisher::new(ticks(), any())).unwrap())
        .unwrap();
    let mut subscribe = |name| {
        let described =
            PublisherDescriptor { endpoint: at.clone(), rid: rid(name), generation: generation(1) };
        let mut node = under(&ours.member("reader").require_rid());
        node.engine
            .subscribe(Subscriber::new(ticks()).filters_later().described_publisher(described))
            .unwrap();
        let mut outcome = None;
        until(&mut [&mut node, &mut publisher], "an outcome", |nodes| {
            // A subscriber is ready at the publisher's next beacon.
            nodes[1].now += wakeful_testkit::ms(20);
            outcome = nodes[0].events().pop();
            outcome.is_some()
        });
        (node, outcome.unwrap())
    };
    let unexpected = Failure::Unexpected(RejectReason::IdentityMismatch);
    assert!(matches!(subscribe("other").1, OwnedEvent::Failed { failure, .. } if failure == unexpected));
    let (_node, OwnedEvent::PublisherReady { publisher: source, .. }) = subscribe("feed") else {
        panic!("not ready")
    };
    assert_eq!(names(source.certificate())[0], "feed");
    assert_eq!(names(publisher.engine.snapshot().subscribers[0].certificate())[0], "reader");
}

#[test]
fn a_registration_that_could_not_verify_or_encrypt_is_refused() {
    let ours = Authority::new("ours");
    let (own, at) = (ours.issue(&[HERE]), "tcp://127.0.0.1:1".parse::<Endpoint>().unwrap());
    let server = || Server::new(channel(), rid("server"), any());
    let register = |engine: &mut Engine, tls: &Tls| {
        [
            engine.serve(server().tls(tls.clone())).err(),
            engine.bind_publisher(Publisher::new(ticks(), any()).tls(tls.clone())).err(),
            engine.connect(Client::new(channel(), rid("client")).server(at.clone()).tls(tls.clone())).err(),
            engine.subscribe(Subscriber::new(ticks()).filters_later().tls(tls.clone())).err(),
            engine.join(listening("a").tls(tls.clone())).err(),
        ]
    };
    let [certificate, authorities, direct] = [
        RegisterError::TlsCertificateMissing,
        RegisterError::TlsAuthoritiesMissing,
        RegisterError::TlsNeedsDirect,
    ]
    .map(|error| move || Some(error.clone()));
    assert_eq!(
        register(&mut plain().engine, &ours.trusted()),
        [certificate(), certificate(), None, None, certificate()]
    );
    assert_eq!(
        register(&mut plain().engine, &own.shown()),
        [None, None, authorities(), authorities(), authorities()]
    );
    assert_eq!(register(&mut plain().engine, &own.shown().require_rid()), [(); 5].map(|()| authorities()));
    assert_eq!(
        register(
            &mut seeded().builder().transport(wakeful::Transport::Libzmq).build().unwrap(),
            &own.trusting(&ours)
        ),
        [(); 5].map(|()| direct())
    );
    let mut libzmq =
        seeded().builder().transport(wakeful::Transport::Libzmq).tls(own.shown()).build().unwrap();
    assert_eq!(libzmq.serve(server()).err(), direct());
    assert!(direct().unwrap().to_string().contains("Transport::Direct"));
}

#[test]
fn no_debug_text_has_the_key_and_the_engine_keeps_its_traits() {
    fn keeps_traits<T: Send + std::panic::RefUnwindSafe + std::panic::UnwindSafe>(value: T) -> T {
        value
    }
    let ours = Authority::new("ours");
    let tls = keeps_traits(ours.member("orders").server_name("orders").unwrap());
    let shown = "Tls { has_certificate: true, authorities: 1, server_name: Some(\"orders\"), allows_anonymous: false, \
                 requires_rid: false }";
    assert_eq!(format!("{tls:?}"), shown);
    assert!(
        format!("{:?}", keeps_traits(Server::new(channel(), rid("server"), any()).tls(tls))).contains(shown)
    );
}

#[test]
fn a_uri_can_be_the_expected_name() {
    const ID: &str = "spiffe://example.org/ns/shop/sa/orders";
    let ours = Authority::new("ours");
    let (own, expecting) = (ours.issue(&[ID]).shown(), |name| ours.trusted().server_name(name).unwrap());
    for other in ["spiffe://example.org/ns/shop/sa/order", "spiffe://example.org", "example.org"] {
        assert_fails(under(&own), under(&expecting(other)), WrongName, OwnRefused);
    }
    assert_fails(under(&ours.issue(&[HERE]).shown()), under(&expecting(ID)), WrongName, OwnRefused);
    let (mut server, at) = serving(under(&own));
    let mut client = under(&expecting(ID)).dialling("client", &at);
    assert_eq!(outcome(&mut server, &mut client), Ok(()));
    assert_eq!(client.engine.close_untrusted(), 0);
    client.engine.set_tls(expecting("urn:other")).unwrap();
    assert_eq!(client.engine.close_untrusted(), 1);
}

#[test]
fn a_tcp_health_check_is_no_failure_of_tls_and_no_wrong_secret() {
    for mut node in [under(&Authority::new("ours").member("server")), plain()] {
        let at =
            node.serve(Server::new(channel(), rid("server"), any()).secret(Secret::new("secret").unwrap()));
        for (checks, is_accepted_first) in [(1, false), (2, true)] {
            let check = TcpStream::connect(address(&at)).unwrap();
            if is_accepted_first {
                settle(&mut [&mut node]);
            }
            drop(check);
            until(&mut [&mut node], "the check", |nodes| {
                nodes[0].engine.snapshot().counters.failed_handshakes == checks
            });
        }
        let counters = node.engine.snapshot().counters;
        assert_eq!((counters.tls_failures, counters.secrets_refused), (0, 0));
    }
}

//! One publisher at several endpoints.

use wakeful::{Endpoint, IoError, Publisher, RegisterError, Registration, Secret, SendError, Transport};
use wakeful_testkit::tls::USUAL;
use wakeful_testkit::{Node, any, any_path, channel, claim, s, seeded, settle, transport, until};

use super::{broadcast, expect, publish, publisher, story, subscribe, subscriber};

fn endpoints(source: &Node) -> Vec<Endpoint> {
    let publishers = source.engine.snapshot().publishers;
    publishers
        .iter()
        .inspect(|it| claim(it.bound.as_str()))
        .map(|it| (&it.bound).try_into().unwrap())
        .collect()
}

#[test]
fn subscribers_at_all_endpoints_get_the_same_records_and_the_same_drain() {
    let (mut source, first) =
        broadcast(publisher(true).also_bind("ipc://*".parse().unwrap()).also_bind(any()));
    let all = endpoints(&source);
    assert_eq!((all.len(), &all[0]), (3, &first));
    let mut sinks: Vec<_> = all.iter().map(|at| subscribe(subscriber(true), at)).collect();
    for sink in &mut sinks {
        expect(&mut source, sink, &["ready"]);
    }
    assert_eq!(source.engine.snapshot().topologies[0].ready, 3);
    publish(&mut source, "t", "last");
    source.engine.drain(source.now + s(600)).unwrap();
    for sink in &mut sinks {
        expect(&mut source, sink, &["t=last", "orderly"]);
    }
    until(&mut [&mut source], "the stop", |nodes| nodes[0].engine.is_drain_complete());
    for at in &all {
        expect(&mut source, &mut subscribe(subscriber(true), at), &["Unreachable"]);
    }
}

#[test]
fn a_subscriber_of_two_endpoints_gets_each_record_once() {
    let (mut source, first) = broadcast(publisher(true).also_bind(any_path()));
    let mut sink = subscribe(subscriber(true).publisher(first), &endpoints(&source)[1]);
    expect(&mut source, &mut sink, &["ready", "ready"]);
    publish(&mut source, "t", "once");
    settle(&mut [&mut source, &mut sink]);
    assert_eq!(story(&mut sink), ["t=once"]);
}

#[test]
fn the_secret_and_the_limit_of_subscribers_cover_all_endpoints() {
    let secret = |text| Secret::new(text).unwrap();
    let (mut source, first) =
        broadcast(publisher(true).also_bind(any_path()).secret(secret("right")).subscribers_max(1));
    let second = &endpoints(&source)[1];
    let dial = |text, at| subscribe(subscriber(true).secret(secret(text)), at);
    expect(&mut source, &mut dial("wrong", second), &["SecretRefused"]);
    let mut only = dial("right", &first);
    expect(&mut source, &mut only, &["ready"]);
    expect(&mut source, &mut dial("right", second), &["Refused(ResourceLimit)"]);
}

#[test]
fn retained_records_and_required_subscribers_span_rings_and_tcp_and_so_does_tls() {
    let sharing = transport::builder_on(Transport::Direct, seeded()).shared_memory_bytes_max(1 << 30);
    let secured = sharing.clone().tls(USUAL.1.trusting(&USUAL.0).server_name("127.0.0.1").unwrap());
    for (builder, has_rings) in [(sharing, true), (secured, false)] {
        let [mut source, mut sinks @ ..] = [(); 3].map(|()| Node::of(builder.clone().build().unwrap()));
        let publisher = Publisher::new(channel(), any())
            .also_bind(any_path())
            .retain_latest(1 << 20)
            .require_subscribers(2);
        source.engine.bind_publisher(publisher).unwrap();
        publish(&mut source, "t", "retained");
        for (sink, at) in sinks.iter_mut().zip(endpoints(&source)) {
            assert_eq!(source.engine.try_publish(&channel(), b"t", &[b"early"]), Err(SendError::WouldBlock));
            sink.engine.subscribe(wakeful::Subscriber::new(channel()).filter(b"t").publisher(at)).unwrap();
            expect(&mut source, sink, &["ready", "t=retained"]);
            settle(&mut [&mut source, sink]);
        }
        source.engine.try_publish(&channel(), b"t", &[b"new"]).unwrap();
        for sink in &mut sinks {
            expect(&mut source, sink, &["t=new"]);
        }
        assert_eq!(sinks.map(|it| it.engine.snapshot().sources[0].has_shared_memory), [false, has_rings]);
    }
}

#[test]
fn an_endpoint_that_is_in_use_is_named_and_the_others_are_given_back() {
    let folder = tempfile::tempdir().unwrap();
    let at = |name: &str| format!("ipc://{}/{name}", folder.path().display()).parse().unwrap();
    let both = Publisher::new(channel(), at("a")).also_bind(at("b"));
    let mut source = Node::new();
    let refused = source.engine.bind_publisher(both.clone().also_bind(at("b")));
    assert_eq!(refused, Err(RegisterError::Io { endpoint: at("b"), error: IoError::AddressInUse }));
    assert!(!source.engine.is_registered(&Registration::Publisher(channel())));
    assert_eq!(std::fs::read_dir(&folder).unwrap().count(), 0);
    assert_eq!(source.engine.bind_publisher(both), Ok(at("a")));
}

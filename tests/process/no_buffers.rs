//! A kernel that often refuses a write with `ENOBUFS`.

use wakeful::{
    Client, Endpoint, OwnedEvent, OwnedSessionEvent, Packet, Publisher, Server, SessionDialler,
    SessionListener, Subscriber, Tls, Transport,
};
use wakeful_testkit::fanout::ticks;
use wakeful_testkit::tls::USUAL;
use wakeful_testkit::{Node, any, channel, ms, rid, seeded, settle, spend, transport};

use crate::child;

/// Lets 1 s pass, and returns the events. That is too short for a heartbeat to repeat a write.
pub fn events_of_a_second(nodes: &mut [Node; 2]) -> Vec<OwnedEvent> {
    for _ in 0..100 {
        for node in &mut *nodes {
            node.now += ms(10);
        }
        spend(ms(10));
        settle(&mut nodes.each_mut());
    }
    nodes.iter_mut().flat_map(Node::events).collect()
}

fn carries_all(tls: Option<&Tls>) {
    let builder = tls.cloned().into_iter().fold(transport::builder(seeded()), wakeful::EngineBuilder::tls);
    let mut nodes = [(); 2].map(|()| Node::of(builder.clone().build().unwrap()));
    let [near, far] = &mut nodes;
    let server = far.serve(Server::new(channel(), rid("server"), any()));
    near.engine.connect(Client::new(channel(), rid("client")).server(server)).unwrap();
    let publisher = near.engine.bind_publisher(Publisher::new(ticks(), any())).unwrap();
    let subscriber = Subscriber::new(ticks()).publisher((&publisher).try_into().unwrap());
    far.engine.subscribe(subscriber.filter(b"")).unwrap();
    let bind = if tls.is_some() { "tls://127.0.0.1:0".parse().unwrap() } else { any() };
    let listener = SessionListener::new(channel(), bind).heartbeat(ms(60_000), ms(120_000));
    let port =
        far.engine.listen_sessions(tls.cloned().into_iter().fold(listener, SessionListener::tls)).unwrap();
    let dialler =
        SessionDialler::new(channel(), Endpoint::try_from(&port).unwrap()).heartbeat(ms(60_000), ms(120_000));
    near.engine.dial_session(tls.cloned().into_iter().fold(dialler, SessionDialler::tls)).unwrap();
    let session = events_of_a_second(&mut nodes).into_iter().find_map(|event| match event {
        OwnedEvent::Session(OwnedSessionEvent::Opened { session, .. }) => Some(session.id()),
        _ => None,
    });
    for size in [1, 100, 5_000, 40_000].repeat(2) {
        let (sender, payload) = (&mut nodes[0].engine, vec![7; size]);
        sender.send(&channel(), &[&payload]).unwrap();
        sender.publish(&ticks(), b"topic", &[&payload]).unwrap();
        sender.push(session.unwrap(), Packet::new("move", &payload)).unwrap();
        let mut events = events_of_a_second(&mut nodes);
        events.retain(|event| !matches!(event, OwnedEvent::PublisherReady { .. }));
        let sizes = events.into_iter().map(|event| match event {
            OwnedEvent::Message { parts, .. } | OwnedEvent::Published { parts, .. } => parts[0].len(),
            OwnedEvent::Session(OwnedSessionEvent::Message { packet, .. }) => {
                packet.as_packet().payload().len()
            }
            other => panic!("{other:?}"),
        });
        assert_eq!(sizes.collect::<Vec<_>>(), [size; 3]);
    }
}

#[test]
#[ignore = "needs a C compiler"]
fn each_refused_write_is_repeated_in_handshakes_channels_fanout_and_sessions() {
    child::alone_with(
        |command| command.env("LD_PRELOAD", child::shim()).env("WAKEFUL_NO_BUFFERS", "yes"),
        || {
            transport::pin(Transport::Direct);
            carries_all(None);
            carries_all(Some(&USUAL.1.shown().authorities(&USUAL.0.pem).unwrap()));
        },
    );
}

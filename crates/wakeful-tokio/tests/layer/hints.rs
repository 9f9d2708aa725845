//! What the layer says when a program waits in vain, and host names.

use std::io::ErrorKind;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use wakeful::{
    Client, Failure, HostState, LastFailure, Registration, RejectReason, ResolveError, SendError, Target,
    Transport, Weight,
};
use wakeful_tokio::{Cause, Handle, Names, RequestError};

use crate::logger::warnings;
use crate::support::*;

fn names(text: &str) -> Names {
    Names::new([text.parse().unwrap()])
}

fn without_servers(name: &str) -> (Handle, Registration) {
    let client = start(Transport::Direct);
    client.with(|engine| engine.connect(Client::new(channel(name), rid("client")).servers_later())).unwrap();
    (client, Registration::Client(channel(name)))
}

#[tokio::test]
async fn a_request_without_a_peer_has_its_cause_in_the_log_and_in_the_handle() {
    warnings("");
    for transport in [Transport::Direct, Transport::Libzmq] {
        let (server, gone, first) = (start(transport), start(transport), start(transport));
        let [taken, wrong, deaf] =
            ["taken", "wrong", "deaf"].map(|name| channel(&format!("{name}-{transport:?}")));
        let (at, nowhere) = (serve(&server, &taken), serve(&gone, &deaf));
        gone.drain(LONG).await;
        connect(&first, &taken, "twin", at.clone());
        ready(&first).await;
        for (name, at, expected) in [
            (taken, at.clone(), Failure::Refused(RejectReason::DuplicateConnection)),
            (wrong, at, Failure::Refused(RejectReason::ChannelMismatch)),
            (deaf, nowhere, Failure::Unreachable),
        ] {
            let client = start(transport);
            connect(&client, &name, "twin", at.clone());
            until(|| !matches!(client.causes(&name)[..], [Cause::Connecting { .. }])).await;
            let [Cause::NotConnected { endpoint, failure, .. }] = &client.causes(&name)[..] else { panic!() };
            assert_eq!((endpoint, *failure), (&at, LastFailure::Failed(expected)));
            for _ in 0..3 {
                let error = client.request(&name, &[b"?"], Duration::from_millis(1)).await.unwrap_err();
                assert!(matches!(error, RequestError::NotSentInTime(SendError::RouteNotConnected(_))));
                let text = client.explain(&name, error).to_string();
                assert!(text.starts_with(&format!("{error}; {at}: {expected}")), "{text}");
                assert_eq!(text.contains("Rid::unique"), name.as_str().starts_with("taken"));
            }
            let lines = warnings(name.as_str());
            assert!(lines.len() == 1 && lines[0].contains(&expected.to_string()), "{lines:?}");
        }
    }
}

#[tokio::test]
async fn a_client_follows_a_host_name_and_names_one_that_does_not_resolve() {
    let ((client, end), server, work) =
        (without_servers("named"), start(Transport::Direct), channel("named"));
    let unknown = ResolveError::Unresolved { kind: ErrorKind::NotFound };
    client.follow(&end, names("tcp://misspelt:1").resolver(move |_| Err(unknown))).unwrap();
    until(|| !client.causes(&work).is_empty()).await;
    assert_eq!(client.causes(&work)[0].to_string(), format!("tcp://misspelt:1: {unknown}"));

    let at = serve(&server, &work);
    tokio::spawn(echo(server.requests(&work)));
    client.follow(&end, names("tcp://orders:1").resolver(move |_| Ok(vec![at.clone()]))).unwrap();
    assert_eq!(&client.request(&work, &[b"?"], LONG).await.unwrap()[0], b"?");
    assert!(client.causes(&work).is_empty());
    let alive = Arc::new(());
    let (resolver, watched) = (Arc::clone(&alive), Arc::downgrade(&alive));
    client
        .follow(
            &end,
            names("tcp://orders:1")
                .resolver(move |_| Err(unknown).inspect_err(|_| _ = Arc::clone(&resolver))),
        )
        .unwrap();
    client.with(|engine| engine.unregister(&end)).unwrap();
    until(|| watched.strong_count() == 1).await;
    for end in [Registration::Server(work), Registration::Client(channel("other"))] {
        assert_eq!(server.follow(&end, names("tcp://orders:1")).unwrap_err().kind(), ErrorKind::InvalidInput);
    }
}

#[tokio::test]
async fn a_stream_that_nobody_reads_a_misspelt_one_and_a_missing_one_each_get_one_warning() {
    warnings("");
    let scene = async |name: &str, opened: Option<&str>, remedy: &str| {
        let (server, client, work) = (start(Transport::Direct), start(Transport::Direct), channel(name));
        connect(&client, &work, "client", serve(&server, &work));
        let _stream = opened.map(|name| server.requests(&channel(name)));
        let mut call = pin!(client.request(&work, &[b"?"], LONG));
        tokio::select! {
            _ = &mut call => panic!("nobody answers"),
            () = until(|| !warnings(name).is_empty()) => {}
        }
        tokio::time::sleep(Duration::from_secs(4)).await;
        let lines = warnings(name);
        assert!(lines.len() == 1 && lines[0].contains(remedy), "{lines:?}");
    };
    tokio::join!(
        scene("unread", Some("unread"), "read it in a task of its own"),
        scene("spelling", Some("speling"), "check the name; this engine has server of spelling"),
        scene("streamless", None, "open one"),
    );
}

#[tokio::test]
async fn the_causes_name_each_way_in_which_a_server_is_of_no_use() {
    let ((client, _), server, work) =
        (without_servers("useless"), start(Transport::Direct), channel("useless"));
    let only = async |is_it: fn(&Cause) -> bool| {
        let is_alone = || matches!(&client.causes(&work)[..], [cause] if is_it(cause));
        tokio::time::timeout(LONG, until(is_alone))
            .await
            .unwrap_or_else(|_| panic!("{:?}", client.causes(&work)));
    };
    let dial = |at| client.with(|engine| engine.set_server_endpoints(&work, &[at])).unwrap();
    only(|it| matches!(it, Cause::NoEndpoint)).await;
    let hung = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    dial(format!("tcp://{}", hung.local_addr().unwrap()).parse().unwrap());
    only(|it| matches!(it, Cause::Connecting { .. })).await;
    server.with(wakeful::Engine::prepare).unwrap();
    dial(serve(&server, &work));
    only(|it| matches!(it, Cause::NotServing { state: HostState::Preparing, .. })).await;
    server.with(wakeful::Engine::resume).unwrap();
    until(|| client.causes(&work).is_empty()).await;
    assert!(server.with(|engine| engine.set_weight(&work, Weight::new(0).unwrap())));
    only(|it| matches!(it, Cause::NoWeight { .. })).await;

    assert!(matches!(client.causes(Target::Server(&work, &rid("other")))[..], [Cause::NoSuchPeer { .. }]));
    let (name, mut requests) = (rid("server"), server.requests(&work));
    let drain = async {
        let open = requests.recv().await.unwrap();
        server.with(|engine| engine.drain(None)).unwrap();
        only(|it| matches!(it, Cause::NotServing { state: HostState::Draining, .. })).await;
        open.responder.reply(&[]).unwrap();
    };
    tokio::join!(client.request(Target::Server(&work, &name), &[b"?"], LONG), drain).0.unwrap();
}

//! Sessions over each scheme.

use wakeful::OwnedEvent::Session;
use wakeful::OwnedSessionEvent::{Closed, Completed, Opened};
use wakeful::{CloseReason, Packet, SessionDialler, SessionListener, SessionOutcome};

use crate::kit::{LARGE, Node, PATIENCE, TLS, Way, channel, next, payload, sizes};

#[test]
fn a_session_carries_requests_and_the_text_of_its_close() {
    for (scheme, tls) in [("tcp", None), ("ws", None), ("tls", Some(&*TLS)), ("wss", Some(&*TLS))] {
        let (mut gateway, mut player) = (Node::new(Way::Direct), Node::new(Way::Direct));
        let listener = SessionListener::new(channel(), format!("{scheme}://127.0.0.1:0").parse().unwrap());
        let listener = tls.into_iter().cloned().fold(listener, SessionListener::tls);
        let bound = gateway.engine.listen_sessions(listener.payload_bytes_max(LARGE as u32)).unwrap();
        let dialler = SessionDialler::new(channel(), (&bound).try_into().unwrap());
        let dialler = tls.into_iter().cloned().fold(dialler, SessionDialler::tls);
        player.engine.dial_session(dialler.payload_bytes_max(LARGE as u32)).unwrap();
        let session = gateway.echoes(|| {
            let session = next!(player, Session(Opened { session, .. }) => session.id());
            // Without optimisation, an emulator masks a large frame too slowly for the heartbeat.
            for sent in
                sizes().map(|bytes| payload(if scheme.starts_with("ws") { bytes / 16 } else { bytes }))
            {
                player.engine.session_request(session, Packet::new("echo", &sent), PATIENCE).unwrap();
                let outcome = next!(player, Session(Completed { outcome, .. }) => outcome);
                let is_echoed =
                    matches!(outcome, SessionOutcome::Response(it) if it.as_packet().payload() == sent);
                assert!(is_echoed, "{} bytes over {scheme}", sent.len());
            }
            session
        });
        assert!(player.engine.close_session(session, CloseReason::ClientClose, "good night"));
        assert_eq!(player.echoes(|| next!(gateway, Session(Closed { text, .. }) => text)), "good night");
    }
}

//! What a closure may do while it has the engine.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::pin;

use wakeful::{DeclineReason, Endpoint, SessionDialler, SessionListener};
use wakeful_tokio::{RequestError, Responder};

use crate::support::*;

#[test]
fn a_closure_may_answer_and_drop_responders_streams_and_futures() {
    everywhere(async |transport| {
        let (server, client, work) = pair(transport);
        let mut requests = server.requests(&work);
        ready(&client).await;
        let mut calls = [(); 4].map(|()| Box::pin(client.request(&work, &[b"?"], LONG)));
        for call in &mut calls {
            assert!(poll_once(call.as_mut()).await.is_pending());
        }
        let [cancelled, answered, dropped, queued] = calls;
        let mut next = async || requests.recv().await.unwrap().responder;
        let (first, second, third) = (next().await, next().await, next().await);

        client.with(|_| drop(cancelled));
        until(|| first.status().unwrap().is_cancelled).await;
        server.with(|_| {
            second.reply(&[b"done"]).unwrap();
            drop((third, requests));
        });
        assert_eq!(&answered.await.unwrap()[0], b"done");
        assert_eq!(dropped.await, Err(RequestError::Declined(DeclineReason::InternalFailure)));
        assert_eq!(queued.await, Err(RequestError::Declined(DeclineReason::NotConfigured)));
    });
}

#[test]
fn a_call_within_a_closure_panics_and_leaves_the_engine_whole() {
    everywhere(async |transport| {
        let (server, client, work) = pair(transport);
        let mut requests = server.requests(&work);
        ready(&client).await;
        let mut call = pin!(client.request(&work, &[b"?"], LONG));
        assert!(poll_once(call.as_mut()).await.is_pending());
        let request = requests.recv().await.unwrap();
        let nested = || {
            server.with(|_| {
                let _owned = request;
                server.with(|_| ());
            });
        };
        assert!(catch_unwind(AssertUnwindSafe(nested)).is_err());
        assert_eq!(call.await, Err(RequestError::Declined(DeclineReason::InternalFailure)));
        tokio::spawn(echo(requests));
        assert_eq!(&client.request(&work, &[b"next"], LONG).await.unwrap()[0], b"next");
    });
}

#[test]
fn a_handler_of_sessions_may_answer_a_request() {
    everywhere(async |transport| {
        let (responders, waiting) = std::sync::mpsc::channel::<Responder>();
        let server = wakeful_tokio::spawn_with_sessions(engine(transport), move |_, _| {
            for responder in waiting.try_iter() {
                responder.reply(&[b"opened"]).unwrap();
            }
        });
        let (server, client, work, game) =
            (server.unwrap(), start(transport), channel("work"), channel("game"));
        connect(&client, &work, "client", serve(&server, &work));
        let open = async {
            responders.send(server.requests(&work).recv().await.unwrap().responder).unwrap();
            server.with(|engine| {
                let bound = engine.listen_sessions(SessionListener::new(game.clone(), any_port())).unwrap();
                engine.dial_session(SessionDialler::new(game, Endpoint::try_from(&bound).unwrap())).unwrap();
            });
        };
        assert_eq!(&tokio::join!(client.request(&work, &[b"?"], LONG), open).0.unwrap()[0], b"opened");
    });
}

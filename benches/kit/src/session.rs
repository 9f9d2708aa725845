//! Requests on a STREAM session, and the steps that every bench takes with sessions.

use wakeful::{
    Engine, Event, Packet, SessionDialler, SessionEvent, SessionId, SessionListener, SessionOutcome,
};

use crate::engine::{PATIENCE, await_events, channel, engine, step};
use crate::job::{Job, Library, Sink, Source, Traffic, Trips, announce};

/// Registers a listener, and returns its endpoint.
pub fn listen(engine: &mut Engine, scheme: &str) -> String {
    let bind = format!("{scheme}://127.0.0.1:0").parse().unwrap();
    engine.listen_sessions(SessionListener::new(channel(), bind)).unwrap().to_string()
}

pub fn dial(engine: &mut Engine, endpoint: &str) -> SessionId {
    engine.dial_session(SessionDialler::new(channel(), endpoint.parse().unwrap())).unwrap();
    await_opened(engine, 1)[0]
}

pub fn await_opened(engine: &mut Engine, count: usize) -> Vec<SessionId> {
    let mut opened = Vec::new();
    await_events(engine, count, |event| {
        let Event::Session(SessionEvent::Opened { session, .. }) = event else { return false };
        opened.push(session.id());
        true
    });
    opened
}

/// A listener and a dialler of this scheme, with the default settings.
pub struct Session(pub &'static str);

impl Library for Session {
    fn supports(&self, job: Job) -> bool {
        job.traffic == Traffic::Closed(1)
    }

    fn serve(&self, _: Job, _: Sink) {
        let mut engine = engine();
        announce([listen(&mut engine, self.0)]);
        loop {
            step(&mut engine, PATIENCE, |event, outbox| {
                if let Event::Session(SessionEvent::Request { packet, token, .. }) = event {
                    outbox.session_reply(token, packet).unwrap();
                }
            });
        }
    }

    fn stream(&self, _: Job, _: &str, _: Source) {
        unreachable!("only round trips are supported");
    }

    fn ask(&self, job: Job, endpoint: &str, trips: &mut Trips) {
        let (mut engine, payload) = (engine(), job.payload());
        let session = dial(&mut engine, endpoint);
        while let Some(count) = trips.due() {
            if count > 0 {
                engine.outbox().session_request(session, Packet::new("echo", &payload), PATIENCE).unwrap();
            }
            step(&mut engine, PATIENCE, |event, _| {
                if let Event::Session(SessionEvent::Completed { outcome, .. }) = event {
                    assert!(matches!(outcome, SessionOutcome::Response(_)), "{outcome:?}");
                    trips.replied();
                }
            });
        }
    }
}

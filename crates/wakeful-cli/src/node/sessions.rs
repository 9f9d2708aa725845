//! The host of a listener of STREAM sessions: prints their events and answers their requests.

use std::collections::{BTreeMap, VecDeque};

use serde_json::{Value, json};
use wakeful::{
    Outbox, OwnedPacket, OwnedSessionEvent as Event, ReplyError, ReplyToken, SendError, Session, SessionId,
};

use crate::json::with_bytes;
use crate::node::lines::Lines;
use crate::tls;

/// The requests whose answers wait for room, by session.
#[derive(Default)]
pub struct Sessions(BTreeMap<SessionId, VecDeque<(ReplyToken, OwnedPacket)>>);

impl Sessions {
    pub fn on_event(&mut self, event: Event, echo: bool, lines: &mut Lines, outbox: &mut Outbox<'_>) {
        let mut print = |event, session: &Session, mut line: Value| {
            line["topology"] = lines.topology.into();
            line["name"] = session.channel().as_str().into();
            line["remote"] = session.remote_address().to_string().into();
            lines.print(event, line);
        };
        match event {
            Event::Opened { session, .. } => {
                let mut line = tls::fields(session.certificate());
                // A query often carries a token, so it stays out of the lines.
                if let Some(path) = session.path() {
                    (line["path"], line["origin"]) = (path.into(), session.origin().into());
                }
                print("session_opened", &session, line);
            }
            Event::Message { session, packet, .. } => print("session_message", &session, content(&packet)),
            Event::Request { session, packet, token, .. } => {
                print("session_request", &session, content(&packet));
                let waiting = self.0.entry(session.id()).or_default();
                waiting.push_back((token, packet));
                if waiting.len() == 1 {
                    self.answer(session.id(), echo, outbox);
                }
            }
            Event::Writable { session, .. } => self.answer(session.id(), echo, outbox),
            Event::Closed { session, end, text, .. } => {
                self.0.remove(&session.id());
                print("session_closed", &session, json!({ "reason": end.name(), "text": text }));
            }
            _ => {}
        }
    }

    /// Answers in order, until the queue to the client is full.
    fn answer(&mut self, session: SessionId, echo: bool, outbox: &mut Outbox<'_>) {
        let mut waiting = self.0.remove(&session).unwrap_or_default();
        while let Some((token, packet)) = waiting.pop_front() {
            let sent = if echo {
                outbox.session_reply(token, packet.as_packet())
            } else {
                outbox.session_fail(token, "NotConfigured", "this node answers only with --echo")
            };
            match sent {
                Ok(()) => {}
                Err(ReplyError { error: SendError::WouldBlock, token }) => {
                    waiting.push_front((token, packet));
                    self.0.insert(session, waiting);
                    return;
                }
                Err(ReplyError { error, token }) => {
                    if let Err(refused) = outbox.session_fail(token, "InternalFailure", &error.to_string()) {
                        outbox.forget(refused.token);
                    }
                }
            }
        }
    }
}

fn content(packet: &OwnedPacket) -> Value {
    let packet = packet.as_packet();
    with_bytes(json!({ "packet": packet.name() }), "payload", packet.payload())
}

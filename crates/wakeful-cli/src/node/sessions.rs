//! The host of a listener of sessions: prints their events and answers their requests.

use std::collections::{BTreeMap, VecDeque};

use wakeful::{
    Outbox, OwnedPacket, OwnedSessionEvent as Event, ReplyError, ReplyToken, SendError, Session, SessionId,
};

use crate::lines::objects::{Certificate, Upgrade};
use crate::lines::records::Record;
use crate::lines::{Line, Lines};

/// The requests whose answers wait for room, by session.
#[derive(Default)]
pub struct Sessions(BTreeMap<SessionId, VecDeque<(ReplyToken, OwnedPacket)>>);

impl Sessions {
    pub fn on_event(&mut self, event: Event, echo: bool, lines: &mut Lines, outbox: &mut Outbox<'_>) {
        match event {
            Event::Opened { session, .. } => {
                let (tls, upgrade) = (
                    session.certificate().map(Certificate::of),
                    session.path().map(|_| Upgrade::of(&session)),
                );
                lines.session(&session, Line::SessionOpened { tls, upgrade });
            }
            Event::Message { session, packet, .. } => print(lines, "session_message", &session, &packet),
            Event::Request { session, packet, token, .. } => {
                print(lines, "session_request", &session, &packet);
                lines.flush_before_answer();
                let waiting = self.0.entry(session.id()).or_default();
                waiting.push_back((token, packet));
                if waiting.len() == 1 {
                    self.answer(session.id(), echo, outbox);
                }
            }
            Event::Writable { session, .. } => self.answer(session.id(), echo, outbox),
            Event::Closed { session, end, text, .. } => {
                self.0.remove(&session.id());
                lines.session(&session, Line::SessionClosed { reason: end.name(), text: &text });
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

fn print(lines: &mut Lines, event: &'static str, session: &Session, packet: &OwnedPacket) {
    let (name, remote) = (session.channel().as_str(), session.remote_address());
    lines.record(Record::Packet { event, name, remote, packet: packet.as_packet() });
}

//! Tells the user what a wrong port belongs to, and why a subscriber shows no records or only strange ones.

use wakeful::{Event, Failure};

use crate::output::say;

/// The beginning of an envelope with records, and the size of its head (docs/WIRE.md).
const ENVELOPE: (&[u8], usize) = (b"ZN\x01", 27);
/// The topic of a numbered publisher's own records.
const STATUS_TOPIC: &[u8] = b"\x01ZLF1N";

#[derive(Default)]
pub struct Hints {
    /// Whether the subscriber is numbered. `None` if there is nothing more to say.
    is_numbered: Option<bool>,
}

impl Hints {
    pub fn for_subscriber(prefixes: &[String], is_numbered: bool) -> Self {
        if prefixes.is_empty() {
            say!("hint: without --subscribe PREFIX no record arrives; --subscribe '' takes all");
        }
        Self { is_numbered: Some(is_numbered) }
    }

    pub fn look_at(&mut self, event: &Event<'_>) {
        match (self.is_numbered, event) {
            (Some(false), Event::Published { publisher, topic, parts, .. }) => {
                let is_envelope = |part: &[u8]| part.starts_with(ENVELOPE.0) && part.len() > ENVELOPE.1;
                if *topic != STATUS_TOPIC && !(parts.len() == 1 && parts.iter().all(is_envelope)) {
                    return;
                }
                let at = publisher.endpoint().as_str();
                say!(
                    "hint: the publisher at {at} is numbered, so its records show as envelopes; add --numbered"
                );
            }
            (Some(true), Event::Failed { endpoint, failure: Failure::NotNumbered, .. }) => {
                say!("hint: the publisher at {} is not numbered; leave out --numbered", endpoint.as_str());
            }
            (_, Event::Failed { endpoint, failure: Failure::WrongSocket(kind), .. }) => {
                say!("hint: {} is {kind}; check the port", endpoint.as_str());
                return;
            }
            _ => return,
        }
        self.is_numbered = None;
    }
}

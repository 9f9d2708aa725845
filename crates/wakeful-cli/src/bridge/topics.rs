//! Fits the first frames of a plain PUB into the topics of a numbered publisher, which limits their length and their number.
//!
//! A plain PUB may send topic and payload in one frame. A record whose first frame cannot be a topic travels whole, as the payload:
//!
//! * A frame that is too long goes under its first word.
//! * Once the channel's topics run out, a new one goes under a *shared topic*: the longest of the present filters that matches it, and then
//!   [`SHARED`]. Every filter that matches the frame also matches that topic, and each filter needs at most one such topic.

use wakeful::internal::{longest_filter, reach, topics_left};
use wakeful::{ChannelName, FILTER_BYTES_MAX, Outbox, SendError, TOPIC_BYTES_MAX};

use crate::output::say;

/// The end of a shared topic.
const SHARED: &[u8] = b"\x01whole";
/// So many topics are kept for shared ones, and as many for records with a topic frame of their own.
const RESERVE: usize = 1_024;

const SHORTENED: &str = "a first frame of over 255 bytes is published under its first word, \
    so longer filters on wakeful's side miss the record";
const USED_UP: &str = "the topics of the numbered channel are used up, so records with new first frames share topics, \
    and travel whole; if the plain sockets send no separate topic, leave out --numbered";
pub const STRIPPED: &str = "a topic is stripped, because it is the first word of a first part of over 255 bytes; \
    longer filters on wakeful's side, such as --subscribe, miss the record";

/// Returns the topic of a first frame that is too long to be one.
pub fn shortened(frame: &[u8]) -> Option<&[u8]> {
    let beginning = frame.get(..FILTER_BYTES_MAX).filter(|_| frame.len() > TOPIC_BYTES_MAX)?;
    beginning.split_inclusive(|byte| *byte == b' ').next()
}

/// Returns whether a record that begins with this frame travels under a shared topic.
pub fn is_shared(topic: &[u8], frame: &[u8]) -> bool {
    topic.strip_suffix(SHARED).is_some_and(|beginning| frame.starts_with(beginning))
}

#[derive(Default)]
pub struct Topics {
    shared: Vec<u8>,
    has_shortened: bool,
    has_shared: bool,
}

impl Topics {
    /// Publishes a record. Returns how many subscribers want it and do not get it, because no shared topic is left for their filters.
    pub fn publish(
        &mut self,
        outbox: &mut Outbox<'_>,
        channel: &ChannelName,
        frames: &[&[u8]],
    ) -> Result<usize, SendError> {
        let (topic, parts) = match shortened(frames[0]) {
            Some(word) => (word, frames),
            None => (frames[0], &frames[1..]),
        };
        let has_topic_frame = !parts.is_empty() && parts.len() < frames.len();
        if !fits(outbox, channel, topic, if has_topic_frame { RESERVE } else { 2 * RESERVE }) {
            hint_once(&mut self.has_shared, USED_UP);
            return self.publish_shared(outbox, channel, frames);
        }
        if parts.len() == frames.len() {
            hint_once(&mut self.has_shortened, SHORTENED);
        }
        outbox.publish(channel, topic, parts).map(|()| 0)
    }

    fn publish_shared(
        &mut self,
        outbox: &mut Outbox<'_>,
        channel: &ChannelName,
        frames: &[&[u8]],
    ) -> Result<usize, SendError> {
        let subscribers = |topic| reach(outbox, channel, topic).map(|it| it.subscribers);
        let frame = &frames[0][..frames[0].len().min(FILTER_BYTES_MAX)];
        let mut filter = frame;
        loop {
            filter = &filter[..longest_filter(outbox, channel, filter).unwrap_or(0)];
            self.shared.clear();
            self.shared.extend_from_slice(filter);
            self.shared.extend_from_slice(SHARED);
            // The last topic of the channel is kept for the empty filter.
            match filter.split_last() {
                Some((_, shorter)) if !fits(outbox, channel, &self.shared, 1) => filter = shorter,
                _ => break,
            }
        }
        // libzmq shows no filters, so any subscriber may miss the record.
        let missed = subscribers(frame).zip(subscribers(filter)).map_or(1, |(all, reached)| all - reached);
        outbox.publish(channel, &self.shared, frames).map(|()| missed)
    }
}

/// Returns whether the channel has this topic already, or more than `kept` new ones to give.
fn fits(outbox: &Outbox<'_>, channel: &ChannelName, topic: &[u8], kept: usize) -> bool {
    topics_left(outbox, channel) > kept
        || outbox.last_sequence(channel, topic).is_some_and(|it| it.number > 0)
}

fn hint_once(is_given: &mut bool, text: &str) {
    if !std::mem::replace(is_given, true) {
        say!("hint: {text}");
    }
}

//! Takes the host's records and the engine's own messages: numbers, retains and stages them.
//!
//! A record is encoded only in the forms that its subscribers want. Consecutive records of one topic share an envelope,
//! which needs neither a look-up of the topic nor one of the filters.

use super::staging::{Form, Record, Staging, WRITE_BYTES_MIN};
use super::{Publisher, Recipient};
use crate::collections::pool::Pool;
use crate::fanout::Contents;
use crate::io::error::Unpublished;
use crate::io::shared::Shared;
use crate::io::socket::Status;
use crate::wire::agreement::Numbering;
use crate::wire::numbered::{Place, STATUS_TOPIC};
use crate::wire::{BEACON_PAYLOAD, RESERVED_TOPIC};

/// A set of forms, by their indexes.
type Forms = [bool; 2];

const BOTH: Forms = [true, true];
const PLAIN: Forms = [true, false];
const ENVELOPED: Forms = [false, true];

impl Publisher {
    /// Publishes a record of the host. A record that is refused takes no sequence number, or subscribers would see a gap.
    #[inline]
    pub(in crate::io) fn publish(
        &mut self,
        pool: &mut Pool,
        record: Record<'_>,
        is_lossless: bool,
    ) -> Result<(), Unpublished> {
        if is_lossless && !self.check_room(record.topic) {
            return Err(Unpublished::NoRoom);
        }
        let Some(index) = self.stagings[Form::Enveloped as usize].join(record, is_lossless) else {
            return self.publish_message(pool, record, is_lossless);
        };
        if let Some(index) = index {
            self.topics.entry(index).count += 1;
        }
        self.mark_if_awaited(is_lossless);
        if self.connected[Form::Plain as usize] > 0 && self.assign(record.topic, PLAIN) == PLAIN {
            let contents = Contents { records: 1, is_lossless, ..Contents::default() };
            self.stagings[Form::Plain as usize].put_plain(record, contents, pool);
        }
        Ok(())
    }

    /// Publishes a record that begins a message.
    #[inline(never)]
    fn publish_message(
        &mut self,
        pool: &mut Pool,
        record: Record<'_>,
        is_lossless: bool,
    ) -> Result<(), Unpublished> {
        self.stagings[Form::Enveloped as usize].close_envelope();
        let index = if self.numbering == Numbering::Off { None } else { self.topics.index_of(record.topic) };
        if index.is_none() && self.numbering == Numbering::Always {
            return Err(Unpublished::TopicLimit);
        }
        let place = index.map(|topic| Place { topic, first: self.topics.count(topic) });
        self.serial += 1;
        let version = match &mut self.retained {
            None => None,
            Some(retained) => {
                let [plain, enveloped] = self.connected;
                let is_plain = self.numbering == Numbering::Off || plain > enveloped;
                let stored = (if is_plain { Form::Plain } else { Form::Enveloped }, place, self.serial);
                Some(retained.put(record, stored, &mut self.store, pool).ok_or(Unpublished::RetainLimit)?)
            }
        };
        let mut contents = Contents { records: 1, is_lossless, ..Contents::default() };
        if let Some(entry) = index.map(|index| self.topics.entry(index)) {
            entry.count += 1;
            contents.previous = std::mem::replace(&mut entry.serial, self.serial);
        }
        let wanted = self.assign(record.topic, BOTH);
        let [plain, enveloped] = &mut self.stagings;
        if wanted[Form::Plain as usize] {
            plain.put_plain(record, contents, pool);
            plain.note_retained(version);
        }
        if wanted[Form::Enveloped as usize] {
            enveloped.put_enveloped(record, (self.topics.source, place), contents, pool);
            enveloped.note_retained(version);
            self.mark_if_awaited(is_lossless);
            // A newer envelope would replace only the last of a topic's, and leave many stale records.
            if self.keeps_latest && self.numbering == Numbering::ByAgreement {
                self.stagings[Form::Enveloped as usize].close_envelope();
            }
        }
        Ok(())
    }

    /// Tells agreed subscribers that the host waits for them, so that a layer pushes back instead of discarding.
    #[inline]
    fn mark_if_awaited(&mut self, is_lossless: bool) {
        if is_lossless && self.numbering == Numbering::ByAgreement {
            self.stagings[Form::Enveloped as usize].mark_awaited();
        }
    }

    /// Publishes a message of the engine. If the publisher is always numbered, the counts of all topics precede a
    /// beacon and the stop notice. Agreed connections get theirs one by one (`counts.rs`).
    pub(in crate::io) fn publish_status(&mut self, pool: &mut Pool, status: Status) {
        let mut envelope = pool.take();
        if self.numbering == Numbering::Always && status != Status::Announcement {
            for part in 0..self.topics.count_envelopes() {
                self.topics.emit_counts(part, &mut envelope);
                // A queue takes all parts or none. Otherwise a short one would drop the same last counts each time, and
                // their topics would never get a gap.
                let contents = Contents { is_continuation: part > 0, ..Contents::default() };
                self.stage_control(pool, Record::new(&STATUS_TOPIC, &[&envelope]), contents);
                envelope.clear();
            }
        }
        let contents = Contents { is_stop: status == Status::Stop, ..Contents::default() };
        match status {
            Status::Announcement => self.topics.emit_announcement(&mut envelope),
            Status::Stop => self.topics.source.emit_stopped(&mut envelope),
            Status::Beacon => {
                self.stage_control(pool, Record::new(&RESERVED_TOPIC, &[&BEACON_PAYLOAD]), contents);
                self.begin_recounts();
            }
        }
        if !envelope.is_empty() {
            self.stage_control(pool, Record::new(&STATUS_TOPIC, &[&envelope]), contents);
        }
        pool.give_back(envelope);
    }

    /// Stages a beacon for all subscribers that want it, or an envelope for those that read envelopes.
    fn stage_control(&mut self, pool: &mut Pool, message: Record<'_>, contents: Contents) {
        let is_beacon = message.topic == RESERVED_TOPIC;
        let wanted = self.assign(message.topic, if is_beacon { BOTH } else { ENVELOPED });
        for form in Form::ALL.into_iter().filter(|form| wanted[*form as usize]) {
            let staging = &mut self.stagings[form as usize];
            if is_beacon {
                staging.beacon = Some(staging.messages.len() as u32);
            }
            staging.close_envelope();
            staging.put_plain(message, contents, pool);
        }
    }

    /// Returns whether a staging buffer is full, so that the caller must empty it.
    #[inline]
    pub(in crate::io::direct) fn is_staging_full(&mut self, shared: &mut Shared) -> bool {
        self.stagings.iter().any(|it| self.has_full_segment(it)) && !self.add_segments(shared)
    }

    #[inline(always)]
    fn has_full_segment(&self, staging: &Staging) -> bool {
        staging.bytes.len() - staging.segment.offset >= self.staged_bytes_max
            || staging.messages.len() - staging.segment.first as usize >= self.staged_messages_max
    }

    /// Gives each full staging buffer a further segment, or returns false. One step of a strict budget could not write more than one.
    #[inline(never)]
    fn add_segments(&mut self, shared: &mut Shared) -> bool {
        Form::ALL.into_iter().all(|form| {
            !self.has_full_segment(&self.stagings[form as usize])
                || !shared.is_strict() && self.add_segment(form, &mut shared.pool)
        })
    }

    /// Adds a segment if each subscriber has little in the buffer, as when they want different topics. So no subscriber ever gets much
    /// more than one segment at once.
    fn add_segment(&mut self, form: Form, pool: &mut Pool) -> bool {
        let staging = &mut self.stagings[form as usize];
        if staging.segment.number + 1 >= self.segments_max {
            return false;
        }
        for slot in &self.unserved {
            let subscriber = self.subscribers.get_mut(*slot as usize);
            let Some(subscriber) = subscriber.filter(|it| it.form() == form as usize) else { continue };
            subscriber.staged_bytes += staging.bytes_in_segment(&subscriber.staged);
            if subscriber.staged_bytes >= WRITE_BYTES_MIN {
                return false;
            }
        }
        staging.begin_segment(pool);
        true
    }

    /// Adds the next message of its staging buffer to each subscriber that wants `topic` in one of the `forms`. Returns
    /// the forms that have such a subscriber, in which the caller must stage the message.
    #[inline(always)]
    fn assign(&mut self, topic: &[u8], forms: Forms) -> Forms {
        let mut wanted = [false; 2];
        self.filters.find(topic, |slot| {
            // A departed subscriber still matches until all its filters are removed.
            let Recipient { link: Some(_), staged, staged_bytes, format, .. } =
                &mut self.subscribers[slot as usize]
            else {
                return;
            };
            let form = Form::of(*format) as usize;
            if !forms[form] {
                return;
            }
            wanted[form] = true;
            let index = self.stagings[form].messages.len() as u32;
            match staged.last_mut() {
                // The range is adjacent, or includes the message already because another filter has matched too.
                Some(range) if range.end >= index => range.end = index + 1,
                Some(_) => staged.push(index..index + 1),
                None => {
                    staged.push(index..index + 1);
                    *staged_bytes = 0;
                    self.unserved.push_back(slot);
                }
            }
        });
        wanted
    }
}

//! The subscribers with `backpressure`. Each has a load of its own in the inbox, and stops reading while that is full.

use wakeful::{self as w, Outbox};

use super::Load;

struct Feed {
    channel: w::ChannelName,
    load: Load,
    is_paused: bool,
}

/// The subscribers that have records in the inbox, or have had some. The program registers them, so they are few.
#[derive(Default)]
pub(super) struct Feeds {
    all: Vec<Feed>,
    /// The paused subscribers whose loads have shrunk to half of the bound.
    resumable: Vec<w::ChannelName>,
}

impl Feeds {
    /// Counts a record that enters the inbox, and pauses its subscriber at the bound.
    #[inline]
    pub(super) fn load(
        &mut self,
        channel: &w::ChannelName,
        bytes: usize,
        bound: Load,
        outbox: &mut Outbox<'_>,
    ) {
        let at = self.all.iter().position(|feed| feed.channel == *channel).unwrap_or_else(|| {
            self.all.retain(|feed| feed.load.records > 0);
            self.all.push(Feed { channel: channel.clone(), load: Load::default(), is_paused: false });
            self.all.len() - 1
        });
        let Feed { load, is_paused, .. } = &mut self.all[at];
        load.records += 1;
        load.bytes += bytes;
        if load.records >= bound.records || load.bytes >= bound.bytes {
            *is_paused = true;
            set_pressure(channel.clone(), w::Pressure::Paused, outbox);
        }
    }

    /// Counts a record that leaves the inbox.
    #[inline]
    pub(super) fn unload(&mut self, channel: &w::ChannelName, bytes: usize, bound: Load) {
        let Some(Feed { load, is_paused, .. }) = self.all.iter_mut().find(|feed| feed.channel == *channel)
        else {
            return;
        };
        load.records -= 1;
        load.bytes -= bytes;
        if *is_paused && load.records <= bound.records / 2 && load.bytes <= bound.bytes / 2 {
            *is_paused = false;
            self.resumable.push(channel.clone());
        }
    }

    #[inline]
    pub(super) fn has_resumable(&self) -> bool {
        !self.resumable.is_empty()
    }

    pub(super) fn resume(&mut self, outbox: &mut Outbox<'_>) {
        for channel in self.resumable.drain(..) {
            set_pressure(channel, w::Pressure::Running, outbox);
        }
    }
}

fn set_pressure(channel: w::ChannelName, pressure: w::Pressure, outbox: &mut Outbox<'_>) {
    // This fails only for a subscriber that is gone.
    let _ = outbox.set_registration_pressure(&w::Registration::Subscriber(channel), pressure);
}

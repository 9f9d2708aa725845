//! How a connection is ending: the one value in [`Phase::Ending`](super::phase::Phase). It must not know another connection.
//!
//! An end has up to four stages, because each waits for somebody else: the peer must take our last records, the host must
//! get the peer's, the turn must reach a point where no list is being walked, and on libzmq the peer must close.

use crate::clock::{ClockTime, RealTime, WatchTime};
use crate::io::Linger;
use crate::state::ids::IntentIx;
use crate::state::peer::{Failure, LostReason};
use crate::wire::ProbeId;

/// The stages of an end, in their order. Any can be left out. Both lanes of a pair are in the same stage.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum Ending {
    /// This host ends the connection in order. It takes no new calls, but records and probes pass until the peer has taken
    /// everything.
    Confirming(ConfirmedClose),
    /// The transport has ended, or the peer has reported that it stops. Its queue is dropped. The last records are still
    /// delivered, because the host must get them before the end.
    HalfClosed(HalfClosed),
    /// Ended. The sweep at the end of the turn notifies the host and frees the connection. That cannot happen at once,
    /// because a handler may end the very connection whose records are being read.
    AwaitingSweep(Sweep),
    /// Swept, but only the peer can close the transport. Its records are ignored.
    Fenced,
}

/// An end in order that this host has begun.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ConfirmedClose {
    pub(crate) reason: LostReason,
    /// The connection ends at this time in any case.
    pub(crate) until: ClockTime,
    /// Whether the update that says `stopped` may leave.
    pub(crate) says_stopped: bool,
    /// Whether the peer was told that the connection closes. Until then, the close can be taken back.
    pub(crate) is_announced: bool,
}

/// The data of a half-closed connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct HalfClosed {
    /// The reason that the host will get, unless `close` has one.
    pub(crate) reason: LostReason,
    /// The confirmed close that was under way. It goes on, because a last grant or reply may be among the unread records.
    pub(crate) close: Option<ConfirmedClose>,
    pub(crate) remains: Remains,
    /// Whether the opening probe has come. Records for the host are an error before it, even now.
    pub(crate) has_opened: bool,
    pub(crate) since: RealTime,
    /// If the transport is still up at this watched time, the connection ends then.
    pub(crate) until: WatchTime,
    /// If the host's pause still holds back the connection's records at this watched time, the connection
    /// ends then. `None` while nothing is held back. Handling a record of this connection also clears this,
    /// unless a new run of the peer waits for the connection to end.
    pub(crate) held_back_until: Option<WatchTime>,
    /// When the engine first read up to a watermark after the connection's last record. Any
    /// new record of the connection clears this.
    pub(crate) quiet_since: Option<RealTime>,
    pub(crate) last_probe: LastProbe,
    /// Whether this lane is done and the other lane of its pair is not.
    pub(crate) is_over: bool,
    /// Whether the host was told of the end, ahead of the last records.
    pub(crate) is_reported: bool,
}

/// The probe that finds the last record on the application lane of a mesh node that has stopped. `closing::half_close` says why.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LastProbe {
    Unsent,
    Sent,
    Answered,
}

impl LastProbe {
    /// The largest id. A late ACK of an earlier probe must not pass for the answer.
    pub(crate) const ID: ProbeId = ProbeId::new(i64::MAX as u64).expect("this id is in range");
}

/// The data of a connection that waits for the sweep.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Sweep {
    pub(crate) end: End,
    /// How long the records that were sent may still take to leave.
    pub(crate) linger: Linger,
    pub(crate) remains: Remains,
}

/// What the sweep must know, and what can become known at any time before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Remains {
    /// Whether the transport is known to be gone. Otherwise it must be closed, or fenced.
    pub(crate) transport_is_lost: bool,
    /// The intent whose dial to the peer's next run waits, because the host must get `Lost` before the next `Admitted`.
    pub(crate) awaited_by: Option<IntentIx>,
}

/// What the host hears of an end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum End {
    /// The connection was admitted, or its publisher was ready.
    Lost(LostReason),
    /// We dialled, and the connection was never admitted.
    Failed(Failure),
    /// The peer dialled and was never admitted, or this host dropped its own dial. The host gets no event.
    Unadmitted,
}

impl End {
    pub(crate) const fn failure(self) -> Option<Failure> {
        if let Self::Failed(failure) = self { Some(failure) } else { None }
    }
}

impl Ending {
    #[inline]
    pub(crate) const fn confirmed_close(&self) -> Option<&ConfirmedClose> {
        match self {
            Self::Confirming(close) => Some(close),
            Self::HalfClosed(half_closed) => half_closed.close.as_ref(),
            Self::AwaitingSweep(_) | Self::Fenced => None,
        }
    }

    #[inline]
    pub(crate) const fn remains(&self) -> Option<&Remains> {
        match self {
            Self::HalfClosed(HalfClosed { remains, .. }) | Self::AwaitingSweep(Sweep { remains, .. }) => {
                Some(remains)
            }
            Self::Confirming(_) | Self::Fenced => None,
        }
    }

    pub(crate) const fn remains_mut(&mut self) -> Option<&mut Remains> {
        match self {
            Self::HalfClosed(HalfClosed { remains, .. }) | Self::AwaitingSweep(Sweep { remains, .. }) => {
                Some(remains)
            }
            Self::Confirming(_) | Self::Fenced => None,
        }
    }
}

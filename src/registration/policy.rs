//! The settings of windows, send queues and calls, which servers, clients and mesh nodes share.

use crate::config::{Config, ConfigError, MESSAGE_BYTES_DEFAULT, bound, check_window};
use crate::endpoint::BindEndpoint;
use crate::state::topology::Policy;
use crate::wire::HEAD_BYTES_MAX;

/// Defines the builder methods of an end that has a [`Policy`].
macro_rules! sizes_its_queues {
    ($end:ident) => {
        impl $end {
            /// Sets the ceiling of this registration's receive windows, in place of
            /// [`EngineBuilder::window_bytes_max`](crate::EngineBuilder::window_bytes_max). 64 KiB to 1 GiB; any other
            /// value is refused as [`RegisterError::Setting`](crate::RegisterError::Setting).
            pub fn window_bytes_max(mut self, bytes: u32) -> Self {
                self.policy.window_bytes_max = Some(bytes);
                self
            }

            /// Bounds the send queue of each connection with flow control, in bytes. 0 means no bound. The default is
            /// 8 MiB. The bound on the number of records applies too. This also bounds a mesh node's calls to itself.
            ///
            /// The queue accepts a record of any size while it holds fewer than `bytes`, so one record always fits.
            /// Records of up to 4 KiB are counted separately from larger ones, so a large upload does not lock them
            /// out. Ahead of such a record there are at most `bytes`, one more record and one window.
            ///
            /// A bound of 1 MiB makes a stream of [large records](crate::manual::flow#large-records) faster.
            pub fn queue_bytes_max(mut self, bytes: u64) -> Self {
                self.policy.queue_bytes_max = bytes;
                self
            }
        }
    };
}

/// Defines the builder methods of an end that calls channels.
macro_rules! makes_calls {
    ($end:ident) => {
        impl $end {
            /// Keeps the calls of each key in order when the key moves to another server or node. A call with a moved
            /// key then fails with `WouldBlock` until the old owner has finished, or is lost. The requests with that key must
            /// have ended. The old owner must also have confirmed this host's messages, up to the last one by any key of the channel.
            /// [`Event::Writable`](crate::Event::Writable) follows, for one key or for several. By default a moved key goes to
            /// its new owner at once.
            ///
            /// If the old owner has no flow control, its answer to the next probe counts as the confirmation. A
            /// request also ends by `cancel` or a time-out, and the old owner may still handle it afterwards unless
            /// it sheds load. A draining owner declines its waiting requests, so later calls with
            /// their key may overtake those that the host repeats.
            pub fn keep_key_order(mut self) -> Self {
                self.policy.keeps_key_order = true;
                self
            }

            /// Limits the requests that each server or node has from this caller, like the prefetch count of AMQP. 1 to 65,535; any
            /// other value is refused as [`RegisterError::Setting`](crate::RegisterError::Setting). By default there is no limit.
            ///
            /// A member at its limit counts as full. A request by channel goes to another member. If there is none, or the request
            /// is for that one member, it fails with `WouldBlock`, and [`Event::Writable`](crate::Event::Writable) follows. So with
            /// a limit of 1, no job of [a pool](crate::manual::calls#a-pool-of-workers) waits behind a long one while a worker is idle.
            /// One-way messages are neither counted nor refused.
            ///
            /// A request counts until the member has replied to it or declined it, or its connection has ended. That holds after a
            /// time-out or a cancellation too, because the member may still be working. From 15 s later, its place takes
            /// [trials](crate::manual::contract#pools).
            #[doc(alias("prefetch", "load-balancing broker", "worker pool"))]
            pub fn requests_per_member_max(mut self, requests: u32) -> Self {
                self.policy.requests_per_member_max = Some(requests);
                self
            }

            /// Sets how calls by channel are spread over the servers or nodes of the channel.
            pub fn balancing(mut self, balancing: $crate::state::topology::routing::Balancing) -> Self {
                self.policy.balancing = balancing;
                self
            }
        }
    };
}

/// Defines the builder methods of an end that serves channels.
macro_rules! takes_calls {
    ($end:ident) => {
        impl $end {
            /// Refuses every peer that dials without flow control, as `CapabilityMismatch`. By default such peers are
            /// admitted. One of them can delay the other peers of this listener, and during a pause it can cost them their
            /// connections ([`Outbox::set_pressure`](crate::Outbox::set_pressure)).
            ///
            /// A mesh node without flow control can also be reported late. On the direct transport, if one of its
            /// lanes ends while the other hangs within a record, `Lost` takes up to 15 s longer.
            pub fn require_flow_control(mut self) -> Self {
                self.policy.requires_credit = true;
                self
            }

            /// Sets whether the engine sheds load, so that an overloaded handler spends its time on answers that still
            /// come in time. Default true.
            ///
            /// | the engine declines a request | as | and counts it in [`Counters`](crate::Counters) as |
            /// |---|---|---|
            /// | whose caller has cancelled it, has timed out or is gone | `DeadlineExceeded` | `requests_expired` |
            /// | that has waited for more than three quarters of the time that it had left when it arrived | `CapacityExceeded` | `requests_shed` |
            /// | that has waited for more than a quarter of that, [in overload](crate::manual::calls#a-server-in-overload) | `CapacityExceeded` | `requests_shed` |
            ///
            /// So outside of overload, a burst is answered in full if you handle it within three quarters of its time-out. The wait includes a
            /// [pause](crate::Outbox::set_pressure), and a queue of your own if you call
            /// [`check_request`](crate::Engine::check_request). Requests of sessions, and of peers without flow control,
            /// have no time-out, and never wait too long.
            ///
            /// [`request_wait_max`](Self::request_wait_max) replaces both limits by a fixed time. That setting and
            /// [`skip_expired_requests`](Self::skip_expired_requests) apply even if this one is off.
            #[doc(alias("overload", "load shedding"))]
            pub fn shed_load(mut self, is_on: bool) -> Self {
                self.policy.sheds_load = is_on;
                self
            }

            /// Keeps a request from your handler if its caller has cancelled it or has timed out. The engine declines
            /// it, and counts it in [`Counters::requests_expired`](crate::Counters). [`shed_load`](Self::shed_load)
            /// includes this.
            pub fn skip_expired_requests(mut self) -> Self {
                self.policy.skips_expired = true;
                self
            }

            /// Declines each request that has waited longer than this for the host, as `CapacityExceeded`. Time in the
            /// queue of another engine does not count. Choose a time well below the callers' time-out, or leave that to
            /// [`shed_load`](Self::shed_load).
            pub fn request_wait_max(mut self, time: std::time::Duration) -> Self {
                self.policy.request_wait_max = Some(time);
                self
            }
        }
    };
}

pub(super) use {makes_calls, sizes_its_queues, takes_calls};

/// Refuses a setting that is out of its bounds.
pub(super) fn check_policy(policy: &Policy) -> Result<(), ConfigError> {
    check_window(policy.window_bytes_max)?;
    let limit = policy.requests_per_member_max;
    limit.map_or(Ok(()), |limit| bound("requests_per_member_max", limit.into(), 1..=u16::MAX.into()))
}

/// What decides the largest frame of a listener. Nothing else bounds what libzmq stores of a stranger's handshake.
#[derive(Clone, Copy)]
pub(super) struct FrameBound {
    /// The largest frame that the host's limit on records allows, if it has set that; 0 for no limit.
    pub(super) bytes_max: Option<u32>,
    pub(super) has_secret: bool,
    pub(super) policy: Policy,
}

impl FrameBound {
    /// A listener that has a secret or requires flow control has peers that are recent enough to send large
    /// records in fragments that fit its window. Any other listener may have peers that send them whole.
    pub(super) fn at(self, bind: &BindEndpoint, config: &Config) -> u32 {
        let ceiling = config.window_ceiling(self.policy.window_bytes_max, bind.socket_addr().is_none());
        let gets_fragments = (self.has_secret || self.policy.requires_credit) && config.flow_control;
        let unlimited = if gets_fragments { 2 * ceiling.max(HEAD_BYTES_MAX as u32) } else { u32::MAX };
        match self.bytes_max {
            None => unlimited.min(MESSAGE_BYTES_DEFAULT),
            Some(0) => unlimited,
            Some(bytes) => bytes,
        }
    }
}

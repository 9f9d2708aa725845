//! The calls that change the state and the pressure of the host, or of one registration.

use crate::deadline::Deadline;
use crate::error::{RegisterError, StateError};
use crate::name::{ChannelName, Registration, Weight};
use crate::protocol::closing::notices;
use crate::protocol::closing::{host_state, scan};
use crate::protocol::transfer::pressure;
use crate::registration;
use crate::state::events::Pressure;
use crate::state::outcome::Outcome;
use crate::wire::HostState;

calls!(
    const HEADING: &str = "Draining and pausing";

    /// Enters the state `Preparing`: the host prepares its handlers
    /// ([contract §5](crate::manual::contract#5-ready-and-not-ready)). To prepare them at the start, call this before
    /// you register anything.
    ///
    /// The engine notifies the peers. It still dials and admits connections, but none becomes ready before
    /// [`resume`](Self::resume). Ready connections stay ready, but their peers make no new calls to this host. New
    /// requests that still arrive are declined as `Unavailable`, and new messages are dropped.
    /// [`Counters::work_refused`](crate::Counters) counts both.
    ///
    /// This does not apply to publishers. They become ready, and published records are delivered, in every
    /// host state but `Stopped`. So subscribe only when the handler of these records is prepared.
    ///
    /// A client of this host that is in a handshake with a server cannot notify that server. The server ends
    /// the connection after 20 s, and the client dials again.
    ///
    /// # Dead peers during preparation
    ///
    /// A preparing host sends no probes on new connections, but answers those of its peers. So that a dead
    /// peer does not keep its RID, the host ends an accepted connection that brings no first probe within 20
    /// s of watched time, or no further probe for 15 s. A dialler that is itself preparing sends no probes,
    /// and may keep its connection without limit.
    ///
    /// If a second connection arrives with the same RID, the next probe on the first connection refuses it. If both
    /// ends of the first connection are preparing, there are no probes, and the engine decides within 20 s of watched
    /// time. The second connection wins if it has another generation or says that it serves, because a serving dialler
    /// would have probed a connection that still worked. Otherwise it is refused. Unless RIDs are bound to keys or
    /// certificates, any client can displace a preparing dialler in this way.
    ///
    /// # Errors
    ///
    /// `Already` and `Stopped` of [`StateError`].
    pub fn prepare(&mut self) -> Result<(), StateError> {
        host_state::enter(&mut self.lend().core, HostState::Preparing, Deadline::Never)
    }

    /// Enters the state `Serving`. Call this when the handlers are prepared, or to end the state
    /// `Relocating`, `Draining` or `Error`. If a drain has cancelled the filters of a subscriber, it sets them again, and
    /// reports what it has missed as gaps. If it gets records without numbers, it instead delivers its backlog, loses its publisher as
    /// [`Closed`](crate::LostReason::Closed), and dials again.
    ///
    /// The connections that waited for the handlers become ready now, or in the next turn if no turn is
    /// running.
    ///
    /// # Errors
    ///
    /// `Already` and `Stopped` of [`StateError`].
    pub fn resume(&mut self) -> Result<(), StateError> {
        let outbox = &mut self.lend();
        host_state::enter(&mut outbox.core, HostState::Serving, Deadline::Never)?;
        if !outbox.between_turns {
            scan::open_prepared(&mut outbox.core);
            scan::after_call(&mut outbox.core);
        }
        Ok(())
    }

    /// Enters the state `Draining`: the host finishes its accepted work and takes no new work.
    ///
    /// A drain first stops each source of new work, and then takes everything that was already accepted. Peers stop
    /// calling this host, and their earlier messages are still delivered. Requests that have not reached the host are
    /// declined as `ShuttingDown`. The host can answer, get its replies and publish, but makes no new calls and takes
    /// no new peers. Once only its last records are left to send, `publish` fails as `ShuttingDown`. That is before `Stopped`, so keep turning.
    ///
    /// With a deadline, [subscribers](crate::Subscriber#closing) then cancel their filters and read their backlog. The engine stops when nothing is
    /// left and the peers have taken its last records, which takes at least the quiet period of 200 ms, and at the
    /// deadline in any case. Turn until [`Event::Stopped`](crate::Event::Stopped), whose `is_complete` says whether work was
    /// cut off.
    ///
    /// The [deadline](Deadline) is a `Duration` or an `Instant`. With `None`, the host drains until [`resume`](Self::resume). Call this again to set, change or remove the deadline.
    ///
    /// End any pause first. A host that must forward its accepted work first
    /// [drains only the server](Self::drain_registration) that accepts it. The manual says
    /// [what a drain waits for](crate::manual::lifecycle#what-a-drain-waits-for), and lists
    /// [every way to lose a message](crate::manual::lifecycle#every-way-to-lose-a-message).
    ///
    /// # Errors
    ///
    /// `Already`, `DeadlinePassed` and `Stopped` of [`StateError`].
    #[doc(alias("graceful shutdown", "linger", "ZMQ_LINGER"))]
    pub fn drain(&mut self, deadline: impl Into<Deadline>) -> Result<(), StateError> {
        host_state::enter(&mut self.lend().core, HostState::Draining, deadline.into())
    }

    /// Returns whether the engine has stopped at the end of a [drain](Self::drain) or relocation that nothing has cut short.
    /// This is the `is_complete` of [`Event::Stopped`](crate::Event::Stopped). Until the stop it is false.
    ///
    /// It stays false if accepted work may be lost: the deadline or [`stop`](crate::Engine::stop) came first, or the
    /// engine gave up a peer before its last record, or it counted a record as unhandled or dropped during the drain, or
    /// a subscriber's connection ended with records unread in its socket. A panic of the handler during the drain also makes
    /// it false. It does not cover a gap, or a record that its receiver has read and discarded. The manual lists
    /// [all cases](crate::manual::lifecycle#every-way-to-lose-a-message).
    ///
    /// ```
    /// use std::time::Duration;
    /// use wakeful::{Event, host_fn};
    /// # let mut engine = wakeful::EngineBuilder::new().build()?;
    /// engine.drain(Duration::from_secs(60))?;
    /// let mut is_stopped = false;
    /// while !is_stopped {
    ///     engine.wait(None)?;
    ///     engine.turn(&mut host_fn(|event, _| is_stopped |= matches!(event, Event::Stopped { .. }))).polled()?;
    /// }
    /// assert!(engine.is_drain_complete());
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn is_drain_complete(&self) -> bool {
        self.core.host.outcome == Outcome::Complete
    }

    /// Enters the state `Relocating`. Works like [`drain`](Self::drain), for a host that first moves its stateful
    /// work elsewhere. The host may still call mesh nodes by RID, but no channel. Its subscribers keep their filters
    /// while a request is unfinished, until 700 ms before the deadline.
    ///
    /// # Errors
    ///
    /// The errors of [`drain`](Self::drain).
    pub fn relocate(&mut self, deadline: impl Into<Deadline>) -> Result<(), StateError> {
        host_state::enter(&mut self.lend().core, HostState::Relocating, deadline.into())
    }

    /// Enters the state `Error`. Only the host's own call leads to this state. A failure of a peer never
    /// does.
    ///
    /// The peers make no new calls to this host, the host makes none, and new peers are refused. New requests
    /// that still arrive are declined as `Unavailable`, and new messages are dropped.
    ///
    /// # Errors
    ///
    /// `Already` and `Stopped` of [`StateError`].
    pub fn fail(&mut self) -> Result<(), StateError> {
        host_state::enter(&mut self.lend().core, HostState::Error, Deadline::Never)
    }

    /// Drains one server, mesh node or [subscriber](#a-subscriber). The peers of a server or node see the state `Draining`, with the effects of [`drain`](Self::drain).
    /// But the rest of the host keeps serving, and may make calls, also in that mesh. So a gateway can forward what it
    /// has accepted.
    ///
    /// [`Event::Drained`](crate::Event::Drained) comes once: when the host has got all earlier messages, has answered
    /// each request that it got, and a quiet period of 200 ms has passed; or at the deadline. The connections stay, and
    /// the registration drains until it is resumed, unregistered or stopped. A second call sets another deadline, and
    /// gets an event of its own.
    ///
    /// As in any drain, requests that have not reached the host yet are declined. A peer without flow control
    /// cannot say which message is its last, so the engine waits 2 s for it, and then until it is quiet. At an
    /// earlier deadline, the drain counts as complete if that peer has been quiet for its last 200 ms. No message
    /// follows an event whose `is_complete` is true.
    ///
    /// # A subscriber
    ///
    /// A subscriber stops its publishers' streams and reads each to its end, as in a [drain](Self::drain) of the engine. But
    /// the host can go on publishing, and may keep the subscriber paused until it has room. `Drained` follows the last record,
    /// so a stage of a pipeline can [restart without loss](crate::manual::fanout#a-middle-stage). A publisher that
    /// connects later gets no filters. After [`resume_registration`](Self::resume_registration), the subscriber
    /// gets gaps for the topics that it knows, or dials anew if its records have no numbers.
    ///
    /// # Errors
    ///
    /// `UnknownChannel`, `UnknownMesh`, `ShuttingDown`, and `NotApplicable` for any other kind of registration.
    pub fn drain_registration(
        &mut self,
        end: &Registration,
        deadline: impl Into<Deadline>,
    ) -> Result<(), RegisterError> {
        let until = deadline.into().on(&self.core.clock, self.core.clock_now());
        registration::drain(&mut self.lend().core, end, until)
    }

    /// Ends the drain of one registration. Its peers see the state of the host again.
    ///
    /// # Errors
    ///
    /// The errors of [`drain_registration`](Self::drain_registration).
    pub fn resume_registration(&mut self, end: &Registration) -> Result<(), RegisterError> {
        registration::resume(&mut self.lend().core, end)
    }

    /// Sets the weight of a channel that is served here, and notifies the peers. A weight is 0 to 10,000.
    /// Returns whether the channel is served here.
    pub fn set_weight(&mut self, channel: &ChannelName, weight: Weight) -> bool {
        let outbox = &mut self.lend();
        let Some(index) = outbox.core.topologies.serving(channel) else { return false };
        let body = outbox.core.topologies.get_mut(index).body.as_mut();
        if body.and_then(|body| body.set_weight(channel, weight)) == Some(true) {
            registration::mesh::own_weights_changed(&mut outbox.core.topologies, index);
            notices::announce(&mut outbox.core, index);
            scan::after_call(&mut outbox.core);
        }
        true
    }

    /// Pauses or resumes the delivery of records to the host ([contract §9](crate::manual::contract#9-observability)).
    /// The last call counts, for every present and future connection of a server, a client or a mesh node. Published
    /// records are still delivered. Replies of mesh nodes are still delivered, too, because they have a lane of their
    /// own. The replies of servers are held back, so a host that also calls should
    /// [pause only its server](Self::set_registration_pressure).
    ///
    /// A pause withholds credit. Between peers with flow control it costs no connection and no record.
    ///
    /// A peer without flow control is lost as `NoAnswerPaused` if its answers lie behind its own held records
    /// for 15 s. If it fills `pause_records_max` or `pause_bytes_max` of [`EngineBuilder`](crate::EngineBuilder), the
    /// engine stops reading its socket. On libzmq, that loses all peers of the same listening endpoint. The
    /// direct transport loses only that peer.
    /// [`Server::require_flow_control`](crate::Server::require_flow_control) refuses such peers.
    ///
    /// If such a peer is gone while the pause holds back its records, the engine keeps them for 15 s more.
    /// Then it drops them and reports the loss, so that the peer can connect again.
    ///
    /// After a pause, the engine resumes reading before the host has handled the whole backlog, so that one
    /// peer's backlog does not delay another peer's ACK.
    #[doc(alias("pause", "backpressure"))]
    pub fn set_pressure(&mut self, pressure: Pressure) {
        let outbox = &mut self.lend();
        pressure::set(&mut outbox.core, None, pressure);
        scan::after_call(&mut outbox.core);
    }

    /// Sets the pressure of one server, client or mesh node. So a gateway can pause its front end, and still get
    /// the replies of its back end. A registration is paused while this pressure or that of [`set_pressure`](Self::set_pressure) says so.
    ///
    /// It also pauses a subscriber that has [`backpressure`](crate::Subscriber::backpressure). Only this call does that.
    ///
    /// # Errors
    ///
    /// `UnknownChannel`, `UnknownMesh`, `ShuttingDown`, and `NotApplicable` for a publisher or any other subscriber.
    pub fn set_registration_pressure(
        &mut self,
        end: &Registration,
        pressure: Pressure,
    ) -> Result<(), RegisterError> {
        registration::set_pressure(&mut self.lend().core, end, pressure)
    }
);

//! The calls that add and remove registrations, and the stop that removes them all.

use super::Engine;
use crate::endpoint::{BindEndpoint, Lanes};
use crate::error::RegisterError;
use crate::host::Host;
use crate::name::ChannelName;
use crate::registration::client_server::{self, Client, Server};
use crate::registration::fanout::{self, Publisher, Subscriber};
use crate::registration::mesh::{self, MeshNode};
use crate::registration::session::{self, SessionDialler, SessionListener};
use crate::registration::{self, Registration};
use crate::state::Core;

/// # Registering and stopping
impl Engine {
    /// Registers a server and starts to listen. Returns the endpoint. If the given port or path is a
    /// wildcard, the returned endpoint has the actual port or path.
    ///
    /// # Errors
    ///
    /// `SecondServer`, `ChannelElsewhere`, `MessageLimit`, `Setting`, `Io` (the address is in use, for instance) and
    /// `ShuttingDown` of [`RegisterError`], and its errors about keys.
    #[doc(alias("bind", "zmq_bind"))]
    pub fn serve(&mut self, server: Server) -> Result<BindEndpoint, RegisterError> {
        self.register(|core| client_server::serve(core, server))
    }

    /// Registers a client. It begins to connect in the next turn.
    ///
    /// # Errors
    ///
    /// `SecondClient`, `ChannelElsewhere`, `MessageLimit`, `Setting`, `MixedSources`, `NoEndpoint`, `EndpointTwice`,
    /// `NodeTwice`, `OwnRid` and `ShuttingDown` of [`RegisterError`], and its errors about keys.
    #[doc(alias("dial", "zmq_connect"))]
    pub fn connect(&mut self, client: Client) -> Result<(), RegisterError> {
        self.register(|core| client_server::connect(core, client))
    }

    /// Registers a node of a RouteMesh. It begins to connect in the next turn. Returns the endpoints if the
    /// node listens. If a given port or path is a wildcard, the returned endpoint has the actual port or
    /// path.
    ///
    /// # Errors
    ///
    /// `SecondMesh`, `ChannelTwice`, `ChannelElsewhere`, `TooManyChannels`, `EndpointTwice`, `OwnRid`,
    /// `NotDialable`, `Setting`, `Io` and `ShuttingDown` of [`RegisterError`], and its errors about keys.
    pub fn join(&mut self, node: MeshNode) -> Result<Option<Lanes<BindEndpoint>>, RegisterError> {
        self.register(|core| mesh::join(core, node))
    }

    /// Registers a publisher and starts to listen. Returns its first endpoint. If the given port or path is a
    /// wildcard, the returned endpoint has the actual port or path.
    ///
    /// # Errors
    ///
    /// `SecondPublisher`, `ChannelElsewhere`, `Io` and `ShuttingDown` of [`RegisterError`], and its errors
    /// about keys.
    pub fn bind_publisher(&mut self, publisher: Publisher) -> Result<BindEndpoint, RegisterError> {
        self.register(|core| fanout::bind(core, publisher))
    }

    /// Registers a subscriber. It begins to connect in the next turn.
    ///
    /// # Errors
    ///
    /// `SecondSubscriber`, `ChannelElsewhere`, `MessageLimit`, `MixedSources`, `EndpointTwice`, `NodeTwice`,
    /// `NoFilter`, `ReservedTopic`, `FilterTooLong` and `ShuttingDown` of [`RegisterError`], and its errors about keys.
    pub fn subscribe(&mut self, subscriber: Subscriber) -> Result<(), RegisterError> {
        self.register(|core| fanout::subscribe(core, subscriber))
    }

    /// Registers a listener of sessions. Returns its endpoint, with the actual port.
    ///
    /// # Errors
    ///
    /// `SecondServer`, `Setting`, `NotPlainTcp`, `Subprotocol`, `FeatureMissing`, `Io` and `ShuttingDown` of [`RegisterError`].
    pub fn listen_sessions(&mut self, listener: SessionListener) -> Result<BindEndpoint, RegisterError> {
        self.register(|core| session::listen(core, listener))
    }

    /// Registers a dialler of one session. It begins to connect in the next turn.
    ///
    /// # Errors
    ///
    /// `SecondClient`, `Setting`, `NotPlainTcp`, `UrlPath`, `FeatureMissing` and `ShuttingDown` of [`RegisterError`].
    pub fn dial_session(&mut self, dialler: SessionDialler) -> Result<(), RegisterError> {
        self.register(|core| session::dial(core, dialler))
    }

    /// Returns whether this engine has the registration. After a stop it has none.
    pub fn is_registered(&self, end: &Registration) -> bool {
        self.core.registered(end).is_ok()
    }

    /// Unregisters one server, client, mesh node, publisher or subscriber. The rest of the engine goes on.
    ///
    /// The engine notifies the peers and ends the requests. The connections are lost as
    /// [`LostReason::Unregistered`](crate::LostReason), each when its peer has taken all records. That needs further
    /// turns. A peer has the linger time of 200 ms for that, or until the deadline of a host that relocates or drains.
    /// The name can be registered again at once. The sockets close in the background. Until the sockets have closed,
    /// the port is in use, and the file descriptors are open. To listen at the same port again, turn the engine and try
    /// again while the registration fails as [`IoError::AddressInUse`](crate::IoError).
    ///
    /// # Errors
    ///
    /// `UnknownChannel`, `UnknownMesh` and `ShuttingDown` of [`RegisterError`].
    pub fn unregister(&mut self, end: &Registration) -> Result<(), RegisterError> {
        self.register(|core| registration::unregister(core, end))
    }

    /// Removes the session listener or the session dialler of this name, and closes its sessions gracefully. If both have the
    /// name, this removes the listener, and a second call the dialler.
    ///
    /// # Errors
    ///
    /// `UnknownChannel` and `ShuttingDown` of [`RegisterError`].
    pub fn unregister_sessions(&mut self, channel: &ChannelName) -> Result<(), RegisterError> {
        self.register(|core| session::unregister_either(core, channel))
    }

    pub(crate) fn unregister_session_end(
        &mut self,
        channel: &ChannelName,
        is_listener: bool,
    ) -> Result<(), RegisterError> {
        self.register(|core| session::unregister(core, channel, is_listener))
    }

    /// Stops the engine, and closes its connections gracefully. To finish accepted work first, use [`Engine::drain`].
    ///
    /// The engine notifies the peers. A publisher cannot do so on a classic connection, whose format has no
    /// record for that. Such a subscriber sees the connection break. The host gets the end of every
    /// pending request (`Unanswered::Shutdown`), then the end of every connection (`LostReason::Stopped`), and last
    /// [`Event::Stopped`](crate::Event). Afterwards nothing is left to do, and nothing can be registered or sent. The
    /// sockets close in the background. Connections with CURVE keys, and all those of the direct transport, close only
    /// if the host goes on turning the engine or drops it.
    ///
    /// This call blocks for up to the linger time of 200 ms, until the peers and subscribers have taken all records.
    /// It gives up the rest, whereas [dropping the engine](Self::drop) without this call waits while records are leaving.
    #[doc(alias("shutdown", "zmq_ctx_term"))]
    pub fn stop<H: Host + ?Sized>(&mut self, mut host: &mut H) {
        self.stop_briefly(&mut host);
    }

    /// Changes the registrations, and makes a turn due. A refusal wakes nobody, unless it has consumed the signal of other work.
    fn register<T>(
        &mut self,
        change: impl FnOnce(&mut Core) -> Result<T, RegisterError>,
    ) -> Result<T, RegisterError> {
        let result = change(self.core());
        if result.is_ok() || self.has_work() {
            self.core.io.shared.poller.wake();
        }
        result
    }
}

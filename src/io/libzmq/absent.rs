//! Takes the place of this module in a build without libzmq. `Libzmq` has no value, so its methods are never called.

use std::convert::Infallible;

use mio::{Registry, Token};

use crate::endpoint::{BindEndpoint, Endpoint};
use crate::io::anchor::Anchor;
use crate::io::backlog::Backlog;
use crate::io::error::{IoError, SendRefused};
use crate::io::inbound::{Inbound, Reading};
use crate::io::socket::{Answered, Credential, Dial, Limits, Linger, Listen, Options, SocketEvent, SocketId};
use crate::keys::KeyPair;
use crate::task::PendingSet;

pub(crate) fn has_curve() -> bool {
    false
}

pub(crate) fn generate_keys() -> Option<KeyPair> {
    None
}

pub(super) struct Libzmq(Infallible);

macro_rules! absent {
    ($(fn $name:ident($($argument:ty),*) $(-> $result:ty)?;)+) => {
        $(pub(super) fn $name(&self $(, _: $argument)*) $(-> $result)? {
            match self.0 {}
        })+
    };
}

impl Libzmq {
    pub(super) fn new(_: Limits, _: &PendingSet) -> Self {
        unreachable!("the engine has refused this transport")
    }

    absent! {
        fn dial(&Registry, Dial, &Endpoint, Options<'_>) -> Result<SocketId, IoError>;
        fn listen(&Registry, &Listen, &BindEndpoint, Options<'_>) -> Result<(SocketId, BindEndpoint), IoError>;
        fn also_listen(&Registry, SocketId, &BindEndpoint) -> Result<BindEndpoint, IoError>;
        fn woken(Token);
        fn polled();
        fn has_unheard() -> bool;
        fn has_news() -> bool;
        fn hear_next(&Registry);
        fn has_discarded() -> bool;
        fn discard(&Registry, SocketId);
        fn free_discarded(&Registry);
        fn has_listed() -> bool;
        fn has_requests() -> bool;
        fn next_readable(&mut usize) -> Option<SocketId>;
        fn settle(&mut usize) -> bool;
        fn refresh_once(SocketId);
        fn refresh(SocketId) -> bool;
        fn has_xpub_peer(SocketId) -> bool;
        fn receive(SocketId, &mut Inbound, &mut Anchor) -> Reading;
        fn send(SocketId, Option<&[u8]>, &[u8], &[&[u8]], &mut Anchor) -> Result<(), SendRefused>;
        fn filter(SocketId, &[u8], bool) -> bool;
        fn next_event() -> Option<(SocketId, SocketEvent)>;
        fn drain_monitor(&Registry, SocketId) -> bool;
        fn close(&Registry, SocketId, Linger);
        fn abandon(&PendingSet);
        fn leave(&PendingSet);
        fn owner(SocketId) -> Option<u32>;
        fn backlog() -> Backlog;
        fn sockets() -> usize;
        fn contexts() -> usize;
        fn answer_authentication(&Registry, impl FnOnce(u32, &Credential<'_>) -> bool) -> Option<Answered>;
    }
}

//! The end of the sockets that outlive their engine. libzmq cannot shorten the linger of a closed socket, and frees a
//! context only for a thread that waits for that. This module must not know the poller.

use std::thread;

use super::contexts::Contexts;
use super::monitor;
use super::socket::Socket;
use crate::collections::slots::Slots;
use crate::io::socket::SocketEvent;

/// Lets a thread wait until the closed sockets have ended, and then end their contexts. If the system has no thread to
/// give, they are leaked.
pub(super) fn free_later(mut sockets: Slots<Socket>, mut contexts: Contexts) {
    // libzmq closes a connection in its authentication only when that is answered, or can no longer be.
    contexts.close_authentication();
    let keys: Vec<_> = sockets.iter().map(|(key, _)| key).collect();
    let left: Vec<Socket> = keys.into_iter().filter_map(|key| sockets.remove(key)).collect();
    // Dropping these would block, so a closure that never runs must not do it.
    let left = std::mem::ManuallyDrop::new((left, contexts));
    let _ = thread::Builder::new().name("wakeful-linger".to_owned()).spawn(move || {
        let (mut sockets, contexts) = std::mem::ManuallyDrop::into_inner(left);
        for socket in &mut sockets {
            socket.raw = None;
            // The reader of a monitor must outlive its socket.
            while monitor::read(&socket.reader, socket.dialled, 0)
                .is_some_and(|event| event != SocketEvent::Stopped)
            {}
        }
        drop((sockets, contexts));
    });
}

//! The end of the sockets that outlive their engine. libzmq cannot shorten the linger of a closed socket, and frees a
//! context only for a thread that waits for that. This module must not know the poller.

use std::thread;

use super::contexts::Contexts;
use super::lane::Lane;
use super::monitor;
use crate::collections::slots::Slots;
use crate::io::lane::LaneEvent;

/// Lets a thread wait until the closed lanes have ended, and then end their contexts. If the system has no thread to
/// give, they are leaked.
pub(super) fn free_later(mut lanes: Slots<Lane>, mut contexts: Contexts) {
    // libzmq closes a connection in its authentication only when that is answered, or can no longer be.
    contexts.close_authentication();
    let keys: Vec<_> = lanes.iter().map(|(key, _)| key).collect();
    let left: Vec<Lane> = keys.into_iter().filter_map(|key| lanes.remove(key)).collect();
    // Dropping these would block, so a closure that never runs must not do it.
    let left = std::mem::ManuallyDrop::new((left, contexts));
    let _ = thread::Builder::new().name("wakeful-linger".to_owned()).spawn(move || {
        let (mut lanes, contexts) = std::mem::ManuallyDrop::into_inner(left);
        for lane in &mut lanes {
            lane.socket = None;
            // The reader of a monitor must outlive its socket.
            while monitor::read(&lane.reader, lane.dialled, 0)
                .is_some_and(|event| event != LaneEvent::Stopped)
            {}
        }
        drop((lanes, contexts));
    });
}

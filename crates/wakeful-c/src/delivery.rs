//! Where calls went, and what the peers have confirmed of them.

use std::mem::MaybeUninit;

use wakeful::{ConnectionId, Peer};

use crate::abi::{self, Growing, array, need, wakeful_bytes, with_slices};
use crate::calls::{connection, resolve, wakeful_target};
use crate::handle::{enter, wakeful_engine};
use crate::ids::next_number;
use crate::status::{Result, gone, invalid, wakeful_status};

/// What is known of sent messages. If both numbers are 0, the peers have handled all.
#[repr(C)]
pub struct wakeful_delivery {
    pub size: u32,
    pub reserved: u32,
    /// The last messages, of which the peer has said nothing yet.
    pub pending: u64,
    /// Earlier messages that the peer has discarded, because its host was not serving or gave them up.
    pub discarded: u64,
}

// SAFETY: Numbers after the size, without padding.
unsafe impl Growing for wakeful_delivery {}

/// Where a message went.
#[repr(C)]
#[derive(Clone, Copy)]
pub struct wakeful_receipt {
    /// The id of the connection, as in `wakeful_peer`.
    pub peer: u64,
    /// Its number among the messages of that connection, from 1.
    pub number: u64,
}

/// What is known of one message. The engine never sends a message again.
#[repr(u32)]
pub enum wakeful_fate {
    /// The peer has said nothing of it. It may have been handled. A peer without flow control confirms nothing.
    WAKEFUL_FATE_PENDING = 0,
    /// The peer's host has got it.
    WAKEFUL_FATE_HANDLED = 1,
    /// The peer has discarded messages, and this may be one of them.
    WAKEFUL_FATE_DOUBTED = 2,
}

/// Asks the outbox of the running callback, or else the engine. A new outbox would make a turn due, so a host that asks
/// before each wait would never sleep.
macro_rules! ask {
    ($handle:ident, |$it:ident| $question:expr) => {
        if $handle.lent().is_some() {
            $handle.outbox(|$it| Ok($question))
        } else {
            $handle.engine(|$it| Ok($question))
        }
    };
}

fn present(handle: &wakeful_engine, peer: u64) -> Result<ConnectionId> {
    connection(handle, peer).ok_or_else(|| gone("connection"))
}

/// Gives what is known of the messages on the connection `peer`, or on all present connections if `peer` is 0.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn wakeful_delivery_to(
    engine: Option<&wakeful_engine>,
    peer: u64,
    delivery: *mut wakeful_delivery,
) -> wakeful_status {
    enter(engine, |handle| {
        // SAFETY: The caller's promise.
        let write = unsafe { abi::writer(delivery, "delivery") }?;
        let id = (peer != 0).then(|| present(handle, peer)).transpose()?;
        let known = ask!(handle, |it| id.map_or_else(|| Some(it.delivery()), |id| it.delivery_to(id)))?;
        let known = known.ok_or_else(|| gone("connection"))?;
        write(wakeful_delivery { pending: known.pending, discarded: known.discarded, ..Growing::zeroed() });
        Ok(())
    })
}

/// Sends a message as `wakeful_send` does, and gives where it went.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn wakeful_send_with_receipt(
    engine: Option<&wakeful_engine>,
    target: Option<&wakeful_target>,
    parts: *const wakeful_bytes,
    part_count: usize,
    receipt: Option<&mut MaybeUninit<wakeful_receipt>>,
) -> wakeful_status {
    enter(engine, |handle| {
        // SAFETY: The caller's promise.
        let parts = unsafe { array(parts, part_count, "parts") }?;
        let (receipt, to) = (need(receipt, "receipt")?, resolve(handle, target)?);
        with_slices(parts, |parts| {
            let sent = handle.outbox(|outbox| Ok(outbox.send_with_receipt(to, parts)?))?;
            let peer = handle.ids.borrow_mut().connection(sent.connection);
            receipt.write(wakeful_receipt { peer, number: sent.number });
            Ok(())
        })
    })
}

/// Gives what is known of the message with this receipt. After the end of its connection the call returns
/// `WAKEFUL_ERROR_GONE`, except in the callback of that `WAKEFUL_EVENT_LOST`, where it gives the final answer.
#[unsafe(no_mangle)]
pub extern "C" fn wakeful_receipt_fate(
    engine: Option<&wakeful_engine>,
    receipt: wakeful_receipt,
    fate: Option<&mut MaybeUninit<wakeful_fate>>,
) -> wakeful_status {
    enter(engine, |handle| {
        let fate = need(fate, "fate")?;
        if receipt.number == 0 {
            return Err(invalid("receipt", "no message has the number 0"));
        }
        let lost = handle.ids.borrow().lost.filter(|(peer, _)| *peer == receipt.peer);
        let confirmed = if let Some((_, confirmed)) = lost {
            confirmed
        } else {
            let id = present(handle, receipt.peer)?;
            ask!(handle, |it| it.confirmed(id))?.ok_or_else(|| gone("connection"))?
        };
        fate.write(match receipt.number {
            number if confirmed.is_handled(number) => wakeful_fate::WAKEFUL_FATE_HANDLED,
            number if number <= confirmed.count() => wakeful_fate::WAKEFUL_FATE_DOUBTED,
            _ => wakeful_fate::WAKEFUL_FATE_PENDING,
        });
        Ok(())
    })
}

/// In the callback of `WAKEFUL_EVENT_MESSAGE`, before any other call: keeps this message of `peer` unconfirmed, and gives
/// an id for `wakeful_confirm`. Until then its sender sees it and all later ones as pending, and a drain of either end
/// waits. The id is 0 if there is nothing to defer, as for a peer without flow control.
#[unsafe(no_mangle)]
pub extern "C" fn wakeful_defer_confirmation(
    engine: Option<&wakeful_engine>,
    peer: u64,
    message: Option<&mut MaybeUninit<u64>>,
) -> wakeful_status {
    enter(engine, |handle| {
        let (message, connection) = (need(message, "message")?, present(handle, peer)?);
        let deferred = handle.outbox(|outbox| Ok(outbox.defer_confirmation(connection)))?;
        message.write(deferred.map_or(0, |deferred| {
            let id = next_number();
            handle.ids.borrow_mut().deferred.insert(id, deferred);
            id
        }));
        Ok(())
    })
}

/// Confirms a deferred message as handled, or else as discarded, and spends its id. Call it also after the end of the
/// connection. The id 0 does nothing.
#[unsafe(no_mangle)]
pub extern "C" fn wakeful_confirm(
    engine: Option<&wakeful_engine>,
    message: u64,
    is_handled: bool,
) -> wakeful_status {
    enter(engine, |handle| {
        if message == 0 {
            return Ok(());
        }
        let deferred = handle.ids.borrow_mut().deferred.remove(&message).ok_or_else(|| gone("message"))?;
        ask!(handle, |it| if is_handled { it.confirm(deferred) } else { it.confirm_discarded(deferred) })
    })
}

/// Gives the id of the connection on which a pending request of `wakeful_request` went.
#[unsafe(no_mangle)]
pub extern "C" fn wakeful_peer_of_request(
    engine: Option<&wakeful_engine>,
    request: u64,
    peer: Option<&mut MaybeUninit<u64>>,
) -> wakeful_status {
    enter(engine, |handle| {
        let (peer, id) = (need(peer, "peer")?, handle.ids.borrow().requests.id(request));
        let found = ask!(handle, |it| id.and_then(|id| it.peer_of_request(id)).map(Peer::connection))?;
        peer.write(handle.ids.borrow_mut().connection(found.ok_or_else(|| gone("request"))?));
        Ok(())
    })
}

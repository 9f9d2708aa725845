//! Targets, and the calls that go to them. A target holds checked names, so that a call need not check them again.

use std::ffi::c_void;
use std::mem::MaybeUninit;
use std::time::Duration;

use wakeful::{ChannelName, ConnectionId, MeshName, NoRoute, Outbox, RequestId, Rid, SendError, Target};

use crate::abi::{array, need, offer, wakeful_bytes, wakeful_text, with_slices};
use crate::handle::{enter, wakeful_engine, with_outbox};
use crate::status::{Result, gone, guard, invalid, wakeful_status};

/// Where calls go. Make it once and use it for many calls, with any engine.
pub struct wakeful_target(To);

enum To {
    Channel(ChannelName),
    MeshChannel(MeshName, ChannelName),
    Keyed(Option<MeshName>, ChannelName, Vec<u8>),
    Node(MeshName, Rid),
    Server(ChannelName, Rid),
    Peer(u64),
}

/// Makes the calls of a batch. It must return: no exception or `longjmp` may leave it.
pub type wakeful_on_batch = Option<extern "C" fn(context: *mut c_void, engine: &wakeful_engine)>;

#[inline(never)]
pub(crate) fn connection(handle: &wakeful_engine, peer: u64) -> Option<ConnectionId> {
    handle.ids.borrow().connections.id(peer)
}

#[inline(always)]
pub(crate) fn resolve<'a>(handle: &wakeful_engine, target: Option<&'a wakeful_target>) -> Result<Target<'a>> {
    Ok(match &need(target, "target")?.0 {
        To::Channel(channel) => Target::Channel(channel),
        To::MeshChannel(mesh, channel) => Target::MeshChannel(mesh, channel),
        To::Keyed(None, channel, key) => Target::Keyed(channel, key),
        To::Keyed(Some(mesh), channel, key) => Target::MeshKeyed(mesh, channel, key),
        To::Node(mesh, rid) => Target::Node(mesh, rid),
        To::Server(channel, rid) => Target::Server(channel, rid),
        To::Peer(peer) => {
            Target::Peer(connection(handle, *peer).ok_or(SendError::RouteNotConnected(NoRoute::Lost))?)
        }
    })
}

fn make(
    target: Option<&mut MaybeUninit<*mut wakeful_target>>,
    to: impl FnOnce() -> Result<To>,
) -> wakeful_status {
    guard(|| {
        need(target, "target")?.write(Box::into_raw(Box::new(wakeful_target(to()?))));
        Ok(())
    })
}

/// Makes a target for a channel. `mesh` is null for the channel of a client or a publisher.
#[unsafe(no_mangle)]
pub extern "C" fn wakeful_target_channel(
    mesh: wakeful_text,
    channel: wakeful_text,
    target: Option<&mut MaybeUninit<*mut wakeful_target>>,
) -> wakeful_status {
    make(target, || match mesh.optional("mesh")? {
        Some(mesh) => Ok(To::MeshChannel(mesh, channel.parse("channel")?)),
        None => Ok(To::Channel(channel.parse("channel")?)),
    })
}

/// Makes a target for one node of a mesh.
#[unsafe(no_mangle)]
pub extern "C" fn wakeful_target_node(
    mesh: wakeful_text,
    rid: wakeful_bytes,
    target: Option<&mut MaybeUninit<*mut wakeful_target>>,
) -> wakeful_status {
    make(target, || Ok(To::Node(mesh.parse("mesh")?, rid.rid()?)))
}

/// Makes a target for the server of a channel with this RID. While that is away, calls fail with
/// `WAKEFUL_ERROR_NOT_CONNECTED`.
#[unsafe(no_mangle)]
pub extern "C" fn wakeful_target_server(
    channel: wakeful_text,
    rid: wakeful_bytes,
    target: Option<&mut MaybeUninit<*mut wakeful_target>>,
) -> wakeful_status {
    make(target, || Ok(To::Server(channel.parse("channel")?, rid.rid()?)))
}

/// Makes a target for the connection with the id of a `wakeful_peer`. A client takes only messages.
#[unsafe(no_mangle)]
pub extern "C" fn wakeful_target_peer(
    peer: u64,
    target: Option<&mut MaybeUninit<*mut wakeful_target>>,
) -> wakeful_status {
    make(target, || Ok(To::Peer(peer)))
}

/// Points a target to another connection, without an allocation.
#[unsafe(no_mangle)]
pub extern "C" fn wakeful_target_set_peer(target: Option<&mut wakeful_target>, peer: u64) -> wakeful_status {
    guard(|| need(target, "target").map(|target| target.0 = To::Peer(peer)))
}

/// Lets the target of a channel pick the member that owns `key`. It allocates only for its longest key so far.
#[unsafe(no_mangle)]
pub extern "C" fn wakeful_target_set_key(
    target: Option<&mut wakeful_target>,
    key: wakeful_bytes,
) -> wakeful_status {
    guard(|| {
        let (wakeful_target(to), key) = (need(target, "target")?, key.read("key")?);
        match to {
            To::Keyed(_, _, kept) => key.clone_into(kept),
            To::Channel(channel) => *to = To::Keyed(None, channel.clone(), key.into()),
            To::MeshChannel(mesh, channel) => {
                *to = To::Keyed(Some(mesh.clone()), channel.clone(), key.into());
            }
            To::Node(..) | To::Server(..) | To::Peer(_) => {
                return Err(invalid("target", "only a channel takes a key"));
            }
        }
        Ok(())
    })
}

/// Frees a target, which may be null.
#[unsafe(no_mangle)]
pub extern "C" fn wakeful_target_free(target: Option<Box<wakeful_target>>) {
    drop(target);
}

/// Calls `on_batch` once. Small records that it sends leave together when it returns, which costs far less than
/// single calls between turns. Calls inside a turn need no batch.
#[unsafe(no_mangle)]
pub extern "C" fn wakeful_batch(
    engine: Option<&wakeful_engine>,
    on_batch: wakeful_on_batch,
    context: *mut c_void,
) -> wakeful_status {
    enter(engine, |handle| {
        let on_batch = need(on_batch, "on_batch")?;
        if handle.lent().is_some() {
            on_batch(context, handle);
            return Ok(());
        }
        handle.engine(|engine| {
            handle.lend(&mut engine.outbox(), || on_batch(context, handle));
            Ok(())
        })
    })
}

/// Sends a message of 1 to 255 parts to one peer, at most once.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn wakeful_send(
    engine: Option<&wakeful_engine>,
    target: Option<&wakeful_target>,
    parts: *const wakeful_bytes,
    part_count: usize,
) -> wakeful_status {
    // One part to a channel within a batch or turn is the call that must be cheapest.
    if let (Some(handle), Some(wakeful_target(To::Channel(channel))), 1) = (engine, target, part_count) {
        // SAFETY: The caller's promise.
        let part = unsafe { parts.as_ref() }.and_then(wakeful_bytes::get);
        if let (Some(part), Some(mut outbox)) = (part, handle.lent()) {
            // SAFETY: As in `wakeful_engine::outbox`.
            return enter(engine, |_| Ok(unsafe { outbox.as_mut() }.send(channel, &[part])?));
        }
    }
    // SAFETY: The caller's promise.
    unsafe { send(engine, target, parts, part_count) }
}

#[inline(never)]
unsafe fn send(
    engine: Option<&wakeful_engine>,
    target: Option<&wakeful_target>,
    parts: *const wakeful_bytes,
    part_count: usize,
) -> wakeful_status {
    enter(engine, |handle| {
        // SAFETY: The caller's promise.
        let parts = unsafe { array(parts, part_count, "parts") }?;
        let to = resolve(handle, target)?;
        with_slices(parts, move |parts| handle.outbox(move |outbox| Ok(outbox.send(to, parts)?)))
    })
}

/// Sends a request of 1 to 255 parts, and gives its id if `request` is not null. The request ends with exactly
/// one event, at the latest after `timeout`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn wakeful_request(
    engine: Option<&wakeful_engine>,
    target: Option<&wakeful_target>,
    parts: *const wakeful_bytes,
    part_count: usize,
    timeout: u64,
    request: Option<&mut MaybeUninit<u64>>,
) -> wakeful_status {
    enter(engine, |handle| {
        // SAFETY: The caller's promise.
        let parts = unsafe { array(parts, part_count, "parts") }?;
        start_request(handle, (target, parts, timeout), request, |outbox, to, parts, timeout| {
            outbox.request(to, parts, timeout)
        })
    })
}

/// Makes a request with `send`, and gives its id.
#[inline(always)]
pub(crate) fn start_request(
    handle: &wakeful_engine,
    (target, parts, timeout): (Option<&wakeful_target>, &[wakeful_bytes], u64),
    request: Option<&mut MaybeUninit<u64>>,
    send: impl FnOnce(
        &mut Outbox<'_>,
        Target<'_>,
        &[&[u8]],
        Duration,
    ) -> std::result::Result<RequestId, SendError>,
) -> Result {
    let (to, timeout) = (resolve(handle, target)?, Duration::from_nanos(timeout));
    with_slices(parts, |parts| {
        let id = handle.outbox(|outbox| Ok(send(outbox, to, parts, timeout)?))?;
        offer(request, handle.ids.borrow_mut().request(id));
        Ok(())
    })
}

/// Cancels a request, also one of a session. It ends with `WAKEFUL_EVENT_UNANSWERED`.
#[unsafe(no_mangle)]
pub extern "C" fn wakeful_cancel(engine: Option<&wakeful_engine>, request: u64) -> wakeful_status {
    enter(engine, |handle| {
        let id = handle.ids.borrow().requests.id(request);
        handle.outbox(
            |outbox| if id.is_some_and(|id| outbox.cancel(id)) { Ok(()) } else { Err(gone("request")) },
        )
    })
}

/// Publishes a topic and 0 to 254 parts on a channel. A subscriber with a full queue misses the record, and gets
/// `WAKEFUL_EVENT_GAP`. With `WAKEFUL_FLAG_NUMBERED`, a topic has at most 255 bytes.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn wakeful_publish(
    engine: Option<&wakeful_engine>,
    target: Option<&wakeful_target>,
    topic: wakeful_bytes,
    parts: *const wakeful_bytes,
    part_count: usize,
) -> wakeful_status {
    enter(engine, |handle| {
        // SAFETY: The caller's promise.
        let (parts, topic) = (unsafe { array(parts, part_count, "parts") }?, topic.read("topic")?);
        let channel = fanout_channel(target)?;
        with_slices(parts, |parts| handle.outbox(|outbox| Ok(outbox.publish(channel, topic, parts)?)))
    })
}

/// Publishes a record only if every subscriber of its topic has room. Otherwise it fails with `WAKEFUL_ERROR_WOULD_BLOCK` and
/// changes nothing, and `WAKEFUL_EVENT_WRITABLE` follows when that subscriber has room or leaves. `wakeful_snapshot` shows it
/// as full. The same holds while fewer than `require_subscribers` want the topic. This needs the direct transport.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn wakeful_try_publish(
    engine: Option<&wakeful_engine>,
    target: Option<&wakeful_target>,
    topic: wakeful_bytes,
    parts: *const wakeful_bytes,
    part_count: usize,
) -> wakeful_status {
    enter(engine, |handle| {
        // SAFETY: The caller's promise.
        let (parts, topic) = (unsafe { array(parts, part_count, "parts") }?, topic.read("topic")?);
        let channel = fanout_channel(target)?;
        with_slices(parts, |parts| handle.outbox(|outbox| Ok(outbox.try_publish(channel, topic, parts)?)))
    })
}

fn fanout_channel(target: Option<&wakeful_target>) -> Result<&ChannelName> {
    match &need(target, "target")?.0 {
        To::Channel(channel) => Ok(channel),
        _ => Err(invalid("target", "a publisher needs a channel without a mesh or a key")),
    }
}

/// Gives the sequence number of the last record that a publisher has published on a topic, or 0, and the run of that
/// publisher. Either pointer may be null. It fails if the publisher gives the topic no numbers.
#[unsafe(no_mangle)]
pub extern "C" fn wakeful_last_sequence(
    engine: Option<&wakeful_engine>,
    channel: wakeful_text,
    topic: wakeful_bytes,
    number: Option<&mut MaybeUninit<u64>>,
    run: Option<&mut MaybeUninit<u64>>,
) -> wakeful_status {
    with_outbox(engine, |outbox| {
        let last = outbox.last_sequence(&channel.parse("channel")?, topic.read("topic")?);
        let last =
            last.ok_or_else(|| invalid("channel", "it has no publisher here that numbers this topic"))?;
        offer(number, last.number);
        offer(run, last.run);
        Ok(())
    })
}

/// Drops the retained record of exactly this topic. Fails with `WAKEFUL_ERROR_GONE` if there is none.
#[unsafe(no_mangle)]
pub extern "C" fn wakeful_forget_retained(
    engine: Option<&wakeful_engine>,
    channel: wakeful_text,
    topic: wakeful_bytes,
) -> wakeful_status {
    with_outbox(engine, |outbox| {
        let was_there = outbox.forget_retained(&channel.parse("channel")?, topic.read("topic")?)?;
        if was_there { Ok(()) } else { Err(gone("retained record")) }
    })
}

/// Sends the beacon of a publisher now, in addition to those every 5 s. A new subscriber is ready at its first beacon, or
/// hangs up if it refuses the publisher.
#[unsafe(no_mangle)]
pub extern "C" fn wakeful_send_beacon(
    engine: Option<&wakeful_engine>,
    channel: wakeful_text,
) -> wakeful_status {
    with_outbox(engine, |outbox| Ok(outbox.send_beacon(&channel.parse("channel")?)?))
}

/// Closes the connection `peer`. The side that has dialled it dials again after a back-off.
#[unsafe(no_mangle)]
pub extern "C" fn wakeful_close(engine: Option<&wakeful_engine>, peer: u64) -> wakeful_status {
    enter(engine, |handle| {
        let id = connection(handle, peer);
        handle.outbox(
            |outbox| if id.is_some_and(|id| outbox.close(id)) { Ok(()) } else { Err(gone("connection")) },
        )
    })
}

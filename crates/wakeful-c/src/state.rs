//! The state of the host, and the changes to a registration that name no other end.

use std::ffi::c_char;
use std::mem::MaybeUninit;

use wakeful::{HostState, KeyPair, Pressure, RegisterError, Secret, Weight};

use crate::abi::{deadline, lookup, need, wakeful_bytes, wakeful_text};
use crate::handle::{wakeful_engine, with_outbox};
use crate::role::named;
use crate::status::{Result, guard, invalid, wakeful_status};
use crate::values::STATES;

/// A pair of CURVE keys. Each is 40 characters of Z85 and a NUL.
#[repr(C)]
pub struct wakeful_key_pair {
    pub public_key: [c_char; 41],
    pub secret_key: [c_char; 41],
}

pub(crate) fn pressure(is_paused: bool) -> Pressure {
    if is_paused { Pressure::Paused } else { Pressure::Running }
}

pub(crate) fn read_weight(weight: u32) -> Result<Weight> {
    Weight::new(weight).map_err(|error| invalid("weight", error))
}

pub(crate) fn read_keys(public: wakeful_text, secret: wakeful_text) -> Result<KeyPair> {
    Ok(KeyPair { public: public.parse("public_key")?, secret: secret.parse("secret_key")? })
}

pub(crate) fn read_secret(own: wakeful_text, other: wakeful_text) -> Result<Secret> {
    let read = |text: wakeful_text, what| Secret::new(text.read(what)?).map_err(|error| invalid(what, error));
    let own = read(own, "secret")?;
    Ok(if other.is_given() { own.also_accepting(&read(other, "other_secret")?) } else { own })
}

/// Enters a `wakeful_state` other than stopped, and tells the peers. It lasts until the next change.
#[unsafe(no_mangle)]
pub extern "C" fn wakeful_set_state(engine: Option<&wakeful_engine>, state: u32) -> wakeful_status {
    with_outbox(engine, |outbox| {
        Ok(match lookup(&STATES, state, "state")? {
            HostState::Preparing => outbox.prepare(),
            HostState::Serving => outbox.resume(),
            HostState::Relocating => outbox.relocate(None),
            HostState::Draining => outbox.drain(None),
            HostState::Error => outbox.fail(),
            HostState::Stopped => return Err(invalid("state", "to stop, call wakeful_stop")),
        }?)
    })
}

/// Takes no new work, finishes the accepted work, and stops, at the latest after `time`. Go on turning until
/// `WAKEFUL_EVENT_STOPPED`. With `WAKEFUL_FOREVER`, the engine does not stop by itself.
///
/// A draining host makes no new calls: `wakeful_send` and `wakeful_request` return `WAKEFUL_ERROR_STATE`.
#[unsafe(no_mangle)]
pub extern "C" fn wakeful_drain(engine: Option<&wakeful_engine>, time: u64) -> wakeful_status {
    with_outbox(engine, |outbox| Ok(outbox.drain(deadline(time))?))
}

/// Works like `wakeful_drain`, but the host may still call mesh nodes by RID.
#[unsafe(no_mangle)]
pub extern "C" fn wakeful_relocate(engine: Option<&wakeful_engine>, time: u64) -> wakeful_status {
    with_outbox(engine, |outbox| Ok(outbox.relocate(deadline(time))?))
}

/// Gives whether the engine has stopped at the end of a drain or relocation that nothing has cut short. That is the
/// `is_complete` of `WAKEFUL_EVENT_STOPPED`, and false before that event.
#[unsafe(no_mangle)]
pub extern "C" fn wakeful_is_drain_complete(
    engine: Option<&wakeful_engine>,
    is_complete: Option<&mut MaybeUninit<bool>>,
) -> wakeful_status {
    with_outbox(engine, |outbox| {
        need(is_complete, "is_complete")?.write(outbox.is_drain_complete());
        Ok(())
    })
}

/// Sets the pressure: a paused host gets no messages or requests. Published records and sessions go on.
#[unsafe(no_mangle)]
pub extern "C" fn wakeful_set_paused(engine: Option<&wakeful_engine>, is_paused: bool) -> wakeful_status {
    with_outbox(engine, |outbox| {
        outbox.set_pressure(pressure(is_paused));
        Ok(())
    })
}

/// Pauses one server, client or mesh node. So a gateway can pause its front end, and still get replies from its
/// back end. A registration is paused while this call or `wakeful_set_paused` says so. This call alone also pauses a
/// subscriber that has `WAKEFUL_FLAG_BACKPRESSURE`.
#[unsafe(no_mangle)]
pub extern "C" fn wakeful_set_registration_paused(
    engine: Option<&wakeful_engine>,
    role: u32,
    name: wakeful_text,
    is_paused: bool,
) -> wakeful_status {
    with_outbox(engine, |outbox| {
        Ok(outbox.set_registration_pressure(&named(role, name)?, pressure(is_paused))?)
    })
}

/// Drains one server, mesh node or subscriber, while the host serves on and may make calls and publish.
/// `WAKEFUL_EVENT_DRAINED` comes once: when its work is finished or its last record is delivered, or after `time`, which
/// may be `WAKEFUL_FOREVER`. Its connections stay, and it drains until it is resumed or unregistered.
#[unsafe(no_mangle)]
pub extern "C" fn wakeful_drain_registration(
    engine: Option<&wakeful_engine>,
    role: u32,
    name: wakeful_text,
    time: u64,
) -> wakeful_status {
    with_outbox(engine, |outbox| Ok(outbox.drain_registration(&named(role, name)?, deadline(time))?))
}

/// Ends the drain of one server, mesh node or subscriber. Its peers see the state of the host again.
#[unsafe(no_mangle)]
pub extern "C" fn wakeful_resume_registration(
    engine: Option<&wakeful_engine>,
    role: u32,
    name: wakeful_text,
) -> wakeful_status {
    with_outbox(engine, |outbox| Ok(outbox.resume_registration(&named(role, name)?)?))
}

/// Sets the weight of a channel that is served here, 0 to 10,000.
#[unsafe(no_mangle)]
pub extern "C" fn wakeful_set_weight(
    engine: Option<&wakeful_engine>,
    channel: wakeful_text,
    weight: u32,
) -> wakeful_status {
    with_outbox(engine, |outbox| {
        let channel = channel.parse("channel")?;
        let is_served = outbox.set_weight(&channel, read_weight(weight)?);
        if is_served { Ok(()) } else { Err(RegisterError::UnknownChannel { channel }.into()) }
    })
}

/// Lets a subscriber receive the topics that begin with `prefix`.
#[unsafe(no_mangle)]
pub extern "C" fn wakeful_add_filter(
    engine: Option<&wakeful_engine>,
    channel: wakeful_text,
    prefix: wakeful_bytes,
) -> wakeful_status {
    with_outbox(engine, |outbox| {
        Ok(outbox.add_filter(&channel.parse("channel")?, prefix.read("prefix")?).map(drop)?)
    })
}

/// Removes a filter of a subscriber, if it has that filter.
#[unsafe(no_mangle)]
pub extern "C" fn wakeful_remove_filter(
    engine: Option<&wakeful_engine>,
    channel: wakeful_text,
    prefix: wakeful_bytes,
) -> wakeful_status {
    with_outbox(engine, |outbox| {
        Ok(outbox.remove_filter(&channel.parse("channel")?, prefix.read("prefix")?).map(drop)?)
    })
}

/// Replaces the secret of a registration, for later connections. `other_secret` is accepted too, and may be null.
#[unsafe(no_mangle)]
pub extern "C" fn wakeful_set_secret(
    engine: Option<&wakeful_engine>,
    role: u32,
    name: wakeful_text,
    secret: wakeful_text,
    other_secret: wakeful_text,
) -> wakeful_status {
    with_outbox(engine, |outbox| {
        Ok(outbox.set_secret(&named(role, name)?, read_secret(secret, other_secret)?)?)
    })
}

/// Replaces the keys of a registration that does not listen, for later connections.
#[unsafe(no_mangle)]
pub extern "C" fn wakeful_set_keys(
    engine: Option<&wakeful_engine>,
    role: u32,
    name: wakeful_text,
    public_key: wakeful_text,
    secret_key: wakeful_text,
) -> wakeful_status {
    with_outbox(
        engine,
        |outbox| Ok(outbox.set_keys(&named(role, name)?, read_keys(public_key, secret_key)?)?),
    )
}

/// Draws a new pair of keys. It needs a ZeroMQ with CURVE.
#[unsafe(no_mangle)]
pub extern "C" fn wakeful_generate_keys(keys: Option<&mut MaybeUninit<wakeful_key_pair>>) -> wakeful_status {
    let chars = |text: String| {
        let mut bytes = text.into_bytes();
        let chars = std::array::from_fn(|at| bytes.get(at).map_or(0, |byte| c_char::from_ne_bytes([*byte])));
        // No copy of a secret key stays in freed memory.
        bytes.fill(0);
        std::hint::black_box(&bytes);
        chars
    };
    guard(|| {
        let (keys, pair) = (need(keys, "keys")?, KeyPair::generate()?);
        let (public_key, secret_key) = (chars(pair.public.to_string()), chars(pair.secret.expose_z85()));
        keys.write(wakeful_key_pair { public_key, secret_key });
        Ok(())
    })
}

//! What other threads bring to the host's loop: wake-ups, and the answers for host names.

use std::mem::MaybeUninit;
use std::time::Duration;

use wakeful::{Engine, Registration, Waker};
use wakeful_dns::{Follower, Name, Names, Notice};

use crate::abi::{need, read_all, wakeful_text};
use crate::event::wakeful_event_kind::WAKEFUL_EVENT_NAMES;
use crate::handle::{enter, wakeful_engine};
use crate::host::Foreign;
use crate::registration::wakeful_flag::{WAKEFUL_FLAG_ONE_FAMILY, WAKEFUL_FLAG_STICKY_NAMES};
use crate::remotes::{does_not_dial, each, wakeful_remote};
use crate::role::{named, role_and_name};
use crate::status::{WAKEFUL_ERROR_SYSTEM, guard, wakeful_status};

/// Ends the wait of an engine. Any number of threads may use it at once, and it may outlive its engine.
pub struct wakeful_waker(Waker);

/// Makes a waker for this engine. Not inside a callback.
#[unsafe(no_mangle)]
pub extern "C" fn wakeful_waker_new(
    engine: Option<&wakeful_engine>,
    waker: Option<&mut MaybeUninit<*mut wakeful_waker>>,
) -> wakeful_status {
    enter(engine, |handle| {
        let (place, waker) = (need(waker, "waker")?, handle.engine(|engine| Ok(engine.waker()))?);
        place.write(Box::into_raw(Box::new(wakeful_waker(waker))));
        Ok(())
    })
}

/// Ends the present `wakeful_wait`, or else the next one, and makes the engine's file descriptor readable. Several
/// calls may end only one wait. A signal handler may make this call.
#[unsafe(no_mangle)]
pub extern "C" fn wakeful_wake(waker: Option<&wakeful_waker>) -> wakeful_status {
    guard(|| need(waker, "waker").map(|waker| waker.0.wake()))
}

/// Frees a waker, which may be null. No thread may use it any more.
#[unsafe(no_mangle)]
pub extern "C" fn wakeful_waker_free(waker: Option<Box<wakeful_waker>>) {
    drop(waker);
}

/// Like `wakeful_set_endpoints`, but an `endpoint` may have a host name, as in `tcp://orders.internal:5555`. Threads of
/// the library look each name up after every `interval` (0 for 5 s, at least 10 ms), and keep its last good answer. A
/// change ends the wait, and the next turn applies it and reports `WAKEFUL_EVENT_NAMES`. A call replaces the earlier
/// names of the registration, and a name in both lists keeps its answer. Without remotes it only ends the look-ups, as
/// `wakeful_set_endpoints` and `wakeful_unregister` do. Not inside a callback.
///
/// `WAKEFUL_FLAG_STICKY_NAMES` and `WAKEFUL_FLAG_ONE_FAMILY` of the registration choose among the addresses, so register first.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn wakeful_follow_names(
    engine: Option<&wakeful_engine>,
    role: u32,
    name: wakeful_text,
    remotes: *const wakeful_remote,
    remote_count: usize,
    interval: u64,
) -> wakeful_status {
    enter(engine, |handle| {
        // SAFETY: The caller's promise.
        let all: Vec<Name> =
            each(&unsafe { read_all(remotes, remote_count, "remotes") }?, wakeful_remote::name)?;
        let end = named(role, name)?;
        let names = handle.names_of(&end, all, interval);
        handle.engine(|engine| {
            let mut followers = handle.followers.borrow_mut();
            let refused = |error: std::io::Error| WAKEFUL_ERROR_SYSTEM.because(error);
            if let Some((_, follower)) = followers.iter_mut().find(|(known, _)| *known == end) {
                return follower.set_names(names).map_err(refused);
            }
            let follower = match end.clone() {
                Registration::Client(name) => Follower::client(engine, name, names),
                Registration::Subscriber(name) => Follower::subscriber(engine, name, names),
                Registration::MeshNode(name) => Follower::mesh(engine, name, names),
                _ => return Err(does_not_dial()),
            };
            followers.push((end, follower.map_err(refused)?));
            Ok(())
        })
    })
}

impl wakeful_engine {
    /// Returns the names with the settings by which a registration follows them.
    fn names_of(&self, end: &Registration, all: Vec<Name>, interval: u64) -> Names {
        let flags = self.name_flags.borrow().get(end).copied().unwrap_or(0);
        let mut names = Names::new(all);
        if interval != 0 {
            names = names.interval(Duration::from_nanos(interval));
        }
        if WAKEFUL_FLAG_STICKY_NAMES.is_in(flags) {
            names = names.sticky();
        }
        if WAKEFUL_FLAG_ONE_FAMILY.is_in(flags) {
            names = names.one_family();
        }
        names
    }

    pub(crate) fn unfollow(&self, end: &Registration) {
        self.followers.borrow_mut().retain(|(known, _)| known != end);
    }

    /// Passes new answers to the engine, and tells the host.
    #[inline]
    pub(crate) fn apply_names(&self, engine: &mut Engine, host: &Foreign<'_>) {
        let mut news = Vec::new();
        for (end, follower) in self.followers.borrow_mut().iter_mut() {
            news.extend(follower.apply(engine).into_iter().map(|notice| (end.clone(), notice)));
        }
        for (end, notice) in news {
            tell(engine, host, &end, &notice);
        }
    }
}

#[cold]
fn tell(engine: &mut Engine, host: &Foreign<'_>, end: &Registration, notice: &Notice) {
    let (_, name) = role_and_name(end);
    let text = notice.to_string();
    host.tell(
        &mut engine.outbox(),
        &WAKEFUL_EVENT_NAMES.event().name(name).reason(notice.name()).text(&text),
    );
}

#[cfg(test)]
mod tests {
    use wakeful::EngineBuilder;

    use super::*;
    use crate::abi::Growing;
    use crate::registration::wakeful_flag::WAKEFUL_FLAG_FILTERS_LATER;
    use crate::registration::{
        WAKEFUL_SUBSCRIBER, wakeful_register, wakeful_registration, wakeful_unregister,
    };
    use crate::status::WAKEFUL_OK;

    #[test]
    fn the_flags_of_a_registration_reach_its_names_and_end_with_it() {
        let (sticky, one_family) = (WAKEFUL_FLAG_STICKY_NAMES as u64, WAKEFUL_FLAG_ONE_FAMILY as u64);
        let handle = wakeful_engine::new(EngineBuilder::new().build().unwrap());
        let (role, name) = (WAKEFUL_SUBSCRIBER as u32, wakeful_text::lend(c"ticks"));
        let plain = || Names::new(Vec::<Name>::new());
        for (flags, expected) in [
            (sticky, plain().sticky()),
            (one_family, plain().one_family()),
            (sticky | one_family, plain().sticky().one_family()),
            (0, plain()),
        ] {
            let end = wakeful_registration {
                size: wakeful_registration::SIZE,
                role,
                name,
                flags: flags | WAKEFUL_FLAG_FILTERS_LATER as u64,
                ..Growing::zeroed()
            };
            // SAFETY: The struct has the size that it states.
            assert_eq!(unsafe { wakeful_register(Some(&handle), &raw const end, None, None) }, WAKEFUL_OK);
            let names = handle.names_of(&named(role, name).unwrap(), Vec::new(), 0);
            assert_eq!(format!("{names:?}"), format!("{expected:?}"));
            assert_eq!(wakeful_unregister(Some(&handle), role, name), WAKEFUL_OK);
        }
    }
}

//! Keeps one address from locking all other clients out by using up the process's file descriptors.
//!
//! Listeners leave the host a reserve of descriptors, and stop accepting when only that is left. But if one address holds over half of all
//! accepted links, they go on: only an accepted connection shows its address. Such a link *borrows* from the reserve. If it comes from
//! another address, it displaces the holder's newest link that has not logged in, but only when it opens, which a recognised health check does not. Otherwise it is closed.
//!
//! The holder is searched for only while descriptors are scarce, so an ordinary accept keeps no account of addresses.

use std::net::IpAddr;

use super::{closing, opening};
use crate::collections::slots::Key;
use crate::io::DESCRIPTORS_RESERVED;
use crate::state::Core;
use crate::state::session_view::SessionEnd;
use crate::state::sessions::{Arrival, Awaited, SessionLink, Sessions, network_of};
use crate::wire::session::http::Status;

/// What a listener's next connection would get its file descriptor from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Supply {
    Plenty,
    Reserve,
    Nothing,
}

pub(super) fn supply(core: &Core, group: Key) -> Supply {
    if core.io.has_descriptors(1 + DESCRIPTORS_RESERVED) {
        return Supply::Plenty;
    }
    // A link keeps its loan during its handshake. Half of the reserve is never lent.
    let may_borrow = core.sessions.groups[group.index()].refusal(core.host.state).is_none()
        && core.io.has_descriptors(1 + DESCRIPTORS_RESERVED / 2)
        && victim(&core.sessions).is_some();
    if may_borrow { Supply::Reserve } else { Supply::Nothing }
}

/// Returns the link that this one would displace, now that its address is known.
pub(super) fn victim_of(core: &Core, key: Key) -> Option<Key> {
    let own = network_of(core.sessions.links[key.index()].remote.ip());
    victim(&core.sessions).filter(|(_, holder)| *holder != own).map(|(victim, _)| victim)
}

/// Frees a descriptor for a link that is about to open, if it has borrowed one. Refuses it, and returns false, if it cannot.
pub(super) fn repay(core: &mut Core, key: Key) -> bool {
    let Some(Arrival::Borrowing(number)) = core.sessions.links.get(key).map(|link| link.arrival) else {
        return true;
    };
    if !core.io.has_descriptors(DESCRIPTORS_RESERVED) {
        let Some(victim) = victim_of(core, key) else {
            opening::refuse(core, key, Status::Unavailable, "no file descriptor is free");
            return false;
        };
        displace(core, victim);
    }
    core.sessions.links[key.index()].arrival = Arrival::Accepted(number);
    true
}

fn displace(core: &mut Core, victim: Key) {
    if core.sessions.links[victim.index()].awaited().is_some() {
        return opening::refuse_silently(core, victim);
    }
    closing::close(core, victim, SessionEnd::Displaced, "too many sessions of this address".into());
    if core.sessions.links.contains(victim) {
        closing::flush_and_remove(core, victim);
    }
}

/// Returns the link to displace with its address, if an address holds over half of all, and one of its links has not logged in.
fn victim(sessions: &Sessions) -> Option<(Key, IpAddr)> {
    let held = || sessions.links.iter().filter_map(|(key, link)| Some((key, link, holding(link)?)));
    // Boyer and Moore's vote finds the only candidate for a majority.
    let vote = |(leader, lead), (_, _, (address, _))| match lead {
        0 => (Some(address), 1),
        _ if leader == Some(address) => (leader, lead + 1),
        _ => (leader, lead - 1),
    };
    let holder = held().fold((None, 0_usize), vote).0?;
    let own = || held().filter(|(.., (address, _))| *address == holder);
    // A closing link may be sending the last packets of a session that had logged in.
    let may_go = |link: &SessionLink| {
        link.awaited().is_some() || link.open().is_some_and(|open| open.awaits_login_since.is_some())
    };
    let (newest, ..) = own().filter(|(_, link, _)| may_go(link)).max_by_key(|(.., (_, number))| *number)?;
    (2 * own().count() > held().count()).then_some((newest, holder))
}

/// Returns the address that a link counts for, and its number in the order of accepts.
fn holding(link: &SessionLink) -> Option<(IpAddr, u64)> {
    match link.arrival {
        Arrival::Accepted(number) if link.awaited() != Some(Awaited::ProxyHeader) => {
            Some((network_of(link.remote.ip()), number))
        }
        _ => None,
    }
}

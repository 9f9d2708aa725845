//! The warnings about this host's own certificates and authorities. They decide nothing.

use std::fmt::Display;
use std::time::Duration;

use crate::clock::ClockTime;
use crate::logs::{About, Anonymous, Level, Logs, anonymous};
use crate::state::Core;
use crate::tls::{Tls, Warning};

/// Certificates follow the wall clock, which can jump.
const REVIEW_INTERVAL_MAX: Duration = Duration::from_secs(3_600);

/// Reviews the settings that a registration has just got.
pub(crate) fn review_new(core: &mut Core, name: &(impl Anonymous + Display), tls: &Tls) {
    let now = core.clock_now();
    core.timers.review_at =
        review(&mut core.logs, now, name, tls).into_iter().chain(core.timers.review_at).min();
}

pub(super) fn review_all(Core { topologies, sessions, logs, watch, timers, .. }: &mut Core) {
    let now = watch.moment().now;
    let first = topologies.iter().filter_map(|(_, it)| review(logs, now, &it.name, it.tls()?)).min();
    let others = sessions.registered().filter_map(|(_, it)| review(logs, now, &it.channel, it.tls.as_ref()?));
    timers.review_at = others.chain(first).min();
}

/// Returns the time of the next review, if one can still bring a warning.
fn review(
    logs: &mut Logs,
    now: ClockTime,
    name: &(impl Anonymous + Display),
    tls: &Tls,
) -> Option<ClockTime> {
    macro_rules! warn {
        ($($words:tt)+) => { logs.line(now, About::Tls, Level::Warn, anonymous!($($words)+)) };
    }
    let next = tls.review(|warning| match warning {
        Warning::ExpiresIn { seconds } => {
            let (count, unit): (_, &'static str) = match seconds {
                ..120 => (seconds, "s"),
                120..7_200 => (seconds / 60, "minutes"),
                7_200..172_800 => (seconds / 3_600, "hours"),
                _ => (seconds / 86_400, "days"),
            };
            warn!("{}: its own certificate expires in {} {}", name, count, unit);
        }
        Warning::Expired => {
            warn!("{}: its own certificate has expired, so peers refuse new connections", name);
        }
        Warning::NotValidYet => {
            warn!("{}: its own certificate is not valid yet, or the clock is wrong", name);
        }
        Warning::UnsupportedChain(what) => {
            warn!(
                "{}: its own certificate needs {}, which is not supported by peers that run wakeful",
                name, what
            );
        }
        Warning::UnsupportedAuthority(what) => {
            warn!("{}: one of its authorities uses {}, which is not supported", name, what);
        }
    });
    next.map(|next| now.plus(next.min(REVIEW_INTERVAL_MAX)))
}

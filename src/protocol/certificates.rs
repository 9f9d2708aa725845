//! Logs warnings about this host's own TLS certificates and authorities, such as an expiry that is near. An operator
//! would otherwise learn of the problem only when peers fail to connect. The warnings affect no connection.

use std::fmt::Display;
use std::time::Duration;

use crate::clock::ClockTime;
use crate::logs::{About, Anonymous, Level, Logs, anonymous};
use crate::state::Core;
use crate::tls::{Tls, Warning};

/// The longest time between two reviews. Certificates expire by the wall clock, which can jump, while timers follow the
/// monotonic clock. This generous bound limits how late a warning comes after such a jump.
const REVIEW_INTERVAL_MAX: Duration = Duration::from_secs(3_600);

/// Reviews the TLS settings that a registration has just got, and brings the next review forward if they need that.
pub(crate) fn review_new(core: &mut Core, name: &(impl Anonymous + Display), tls: &Tls) {
    let now = core.clock_now();
    let next = review(&mut core.logs, now, name, tls);
    core.timers.review_at = next.into_iter().chain(core.timers.review_at).min();
}

/// Reviews the TLS settings of all topologies and session groups, and schedules the next review.
pub(super) fn review_all(Core { topologies, sessions, logs, watch, timers, .. }: &mut Core) {
    let now = watch.moment().now;
    let of_topologies = topologies.iter().filter_map(|(_, it)| review(logs, now, &it.name, it.tls()?)).min();
    let of_sessions =
        sessions.registered().filter_map(|(_, it)| review(logs, now, &it.channel, it.tls.as_ref()?));
    timers.review_at = of_sessions.chain(of_topologies).min();
}

/// Logs the warnings that are due for one registration. Returns the time of the next review, if that can bring more.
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

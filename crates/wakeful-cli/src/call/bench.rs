//! `bench`: keeps a number of requests on their way to an echo node, and reports their rate and their round trips.
#![allow(clippy::cast_precision_loss, reason = "the results are rounded")]

use std::collections::HashMap;
use std::io::{self, IsTerminal};
use std::time::{Duration, Instant};

use clap::Args;
use hdrhistogram::Histogram;
use serde_json::{Value, json};
use wakeful::{Event, RequestId, Transport};

use crate::call::Outcome;
use crate::call::caller::{Caller, NoReply, ended};
use crate::call::flags::{DialFlags, ResponderFlags};
use crate::errors::{is_temporary, usage};
use crate::output::{self, say};

/// The most bytes of all requests that are on their way.
const IN_FLIGHT_BYTES_MAX: u64 = 1 << 30;
/// The longest warm-up, in which windows and buffers grow. A short run gets a fifth of its time.
const WARM_UP_MAX: Duration = Duration::from_millis(500);
const PROGRESS_EVERY: Duration = Duration::from_secs(1);
const QUANTILES: [(&str, f64); 6] =
    [("min", 0.0), ("p50", 0.5), ("p90", 0.9), ("p99", 0.99), ("p99.9", 0.999), ("max", 1.0)];

#[derive(Args)]
pub struct Flags {
    #[command(flatten)]
    responder: ResponderFlags,
    /// The size of a request, such as 128, 4K or 1M. Separate several by commas.
    #[arg(long, value_name = "BYTES", default_value = "128", value_delimiter = ',', value_parser = size)]
    size: Vec<u32>,
    /// How many requests are on their way at once. Separate several by commas: each makes a run with each size.
    #[arg(long, value_name = "N", default_value = "1,64", value_delimiter = ',', value_parser = clap::value_parser!(u16).range(1..))]
    concurrency: Vec<u16>,
    /// The time of each run, such as 3 or 0.5.
    #[arg(long = "for", value_name = "SECONDS", default_value = "3", value_parser = seconds)]
    time: Duration,
    /// End each run after this number of requests instead, without a warm-up.
    #[arg(long, short, value_name = "N", conflicts_with = "time", value_parser = clap::value_parser!(u64).range(1..))]
    count: Option<u64>,
    /// Print one JSON line for each run, in place of the table.
    #[arg(long)]
    json: bool,
    /// Write no progress to standard error.
    #[arg(long, short)]
    quiet: bool,
    #[command(flatten)]
    dial: DialFlags,
}

fn size(text: &str) -> Result<u32, String> {
    crate::size::within(text, 0..=IN_FLIGHT_BYTES_MAX).map(|bytes| bytes as u32)
}

fn seconds(text: &str) -> Result<Duration, &'static str> {
    let number = crate::time::fractional_seconds(text);
    let number = number.filter(|number| (0.001..=1e6).contains(number));
    number.map(Duration::from_secs_f64).ok_or("it must be 0.001 to 1000000 seconds")
}

pub fn run(flags: &Flags) -> Outcome {
    let runs =
        || flags.size.iter().flat_map(|size| flags.concurrency.iter().map(|at_once| (*size, *at_once)));
    if runs().any(|(size, at_once)| u64::from(size) * u64::from(at_once) > IN_FLIGHT_BYTES_MAX) {
        return Err(usage("--size times --concurrency must be at most 1 GiB"));
    }
    let mut caller = Caller::dial(flags.responder.remote(), &flags.dial)?;
    let transport = match caller.engine.transport() {
        _ if flags.responder.session => "session",
        Transport::Libzmq => "libzmq",
        _ => "direct",
    };
    // The first request waits for the connection, which no run must count.
    Run::new(flags, 0, 1)?.measure(&mut caller, Limit::Count(1))?;
    if !flags.json {
        let trips = QUANTILES.map(|(name, _)| format!("{name:>9}")).concat();
        output::line(&format!("transport    bytes at once requests/s    MB/s{trips}"))?;
    }
    for (size, at_once) in runs() {
        let warm_up = Limit::Time((flags.time / 5).min(WARM_UP_MAX));
        if flags.count.is_none() {
            Run::new(flags, size, at_once)?.measure(&mut caller, warm_up)?;
        }
        let mut run = Run::new(flags, size, at_once)?;
        let measured = run.measure(&mut caller, flags.count.map_or(Limit::Time(flags.time), Limit::Count));
        // An interrupted run still has a result.
        if !run.trips.is_empty() {
            let line = if flags.json {
                run.json(transport, measured.is_ok()).to_string()
            } else {
                run.row(transport)
            };
            output::line(&line)?;
        }
        measured?;
    }
    Ok(())
}

#[derive(Clone, Copy)]
enum Limit {
    Time(Duration),
    Count(u64),
}

struct Run<'a> {
    flags: &'a Flags,
    payload: Vec<u8>,
    at_once: usize,
    sent: u64,
    /// When each request that is on its way was sent.
    open: HashMap<RequestId, Instant>,
    /// The round trips in nanoseconds, to three digits.
    trips: Histogram<u64>,
    /// The first request, and the last reply.
    span: (Instant, Instant),
    failure: Option<NoReply>,
}

impl<'a> Run<'a> {
    fn new(flags: &'a Flags, size: u32, at_once: u16) -> Outcome<Self> {
        // Letters that do not repeat soon: a link that compresses gains little, and a node can print them.
        let mut state = 1_u32;
        let letter = |_| {
            state = state.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
            b'0' + (state >> 26) as u8
        };
        let (payload, trips) = ((0..size).map(letter).collect(), Histogram::new(3)?);
        let (open, now) = (HashMap::new(), Instant::now());
        Ok(Self {
            flags,
            payload,
            at_once: at_once.into(),
            sent: 0,
            open,
            trips,
            span: (now, now),
            failure: None,
        })
    }

    fn measure(&mut self, caller: &mut Caller<'_>, limit: Limit) -> Outcome {
        let mut progress = Progress::new(self.flags.quiet, self.span.0);
        let timeout = self.flags.dial.timeout().saturating_sub(std::mem::take(&mut caller.look_up_time));
        let mut last_sent = self.span.0;
        loop {
            let (mut outbox, mut refusal) = (caller.engine.outbox(), None);
            let mut now = Instant::now();
            while self.open.len() < self.at_once && !self.is_over(limit, now) && refusal.is_none() {
                match caller.route.request(&mut outbox, &[&self.payload], timeout, false) {
                    Ok(request) => {
                        self.open.insert(request, now);
                        (self.sent, last_sent) = (self.sent + 1, now);
                    }
                    Err(error) if is_temporary(error) => refusal = Some(error),
                    Err(error) => return Err(format!("the request was not sent: {error}").into()),
                }
                now = Instant::now();
            }
            drop(outbox);
            match refusal {
                _ if !self.open.is_empty() => {}
                Some(error) if now >= last_sent + timeout || self.sent > 0 => {
                    return Err(caller.explain_refusal("the request was not sent", error).into());
                }
                Some(_) => {}
                None => return Ok(()),
            }
            progress.show(self, limit, now);
            caller.step(None, |event| self.on_event(event))?;
            if let Some(failure) = &self.failure {
                return Err(failure.explain(caller).into());
            }
        }
    }

    fn is_over(&self, limit: Limit, now: Instant) -> bool {
        match limit {
            Limit::Time(time) => self.sent > 0 && now >= self.span.0 + time,
            Limit::Count(count) => self.sent >= count,
        }
    }

    fn on_event(&mut self, event: &Event<'_>) {
        let Some((request, reply)) = ended(event) else { return };
        let (now, Some(sent)) = (Instant::now(), self.open.remove(&request)) else { return };
        let failure = match reply {
            Ok(parts) if parts[..] == [&self.payload[..]] => {
                self.span.1 = now;
                let _ = self.trips.record(u64::try_from((now - sent).as_nanos()).unwrap_or(u64::MAX));
                return;
            }
            Ok(_) => {
                NoReply::Refused("the reply is not the request; bench needs a node with --echo".to_owned())
            }
            Err(NoReply::Refused(words)) if self.payload.is_empty() => {
                NoReply::Refused(format!("{words}; bench needs a node with --echo"))
            }
            Err(failure) => failure,
        };
        self.failure.get_or_insert(failure);
    }

    fn seconds(&self) -> f64 {
        (self.span.1 - self.span.0).as_secs_f64()
    }

    fn rate(&self) -> f64 {
        self.trips.len() as f64 / self.seconds()
    }

    fn row(&self, transport: &str) -> String {
        let (bytes, at_once, rate) = (self.payload.len(), self.at_once, self.rate());
        let trips =
            QUANTILES.map(|(_, at)| format!("{:>9}", time(self.trips.value_at_quantile(at)))).concat();
        let (digits, megabytes) = (if rate < 100.0 { 2 } else { 0 }, rate * bytes as f64 / 1e6);
        format!("{transport:<9}{bytes:>9}{at_once:>8}{rate:>11.digits$}{megabytes:>8.2}{trips}")
    }

    fn json(&self, transport: &str, is_complete: bool) -> Value {
        let trips = QUANTILES.map(|(name, at)| (name, self.trips.value_at_quantile(at) as f64 / 1e3));
        json!({
            "transport": transport, "bytes": self.payload.len(), "concurrency": self.at_once,
            "requests": self.trips.len(), "seconds": self.seconds(), "requests_per_second": self.rate(),
            "bytes_per_second": self.rate() * self.payload.len() as f64,
            "round_trip_us": Value::from_iter(trips), "complete": is_complete,
        })
    }
}

/// Writes nanoseconds with three digits.
fn time(nanos: u64) -> String {
    let (number, unit) = match nanos {
        0..999_500 => (nanos as f64 / 1e3, "us"),
        999_500..999_500_000 => (nanos as f64 / 1e6, "ms"),
        _ => (nanos as f64 / 1e9, "s"),
    };
    let digits = usize::from(number < 99.95) + usize::from(number < 9.995);
    format!("{number:.digits$} {unit}")
}

/// One line a second on standard error. A terminal shows only the newest.
struct Progress {
    is_terminal: bool,
    is_quiet: bool,
    is_shown: bool,
    /// The time of the last line, and the number of replies then.
    last: (Instant, u64),
}

impl Progress {
    const CLEAR: &str = "\r\x1b[K";

    fn new(is_quiet: bool, now: Instant) -> Self {
        Self { is_terminal: io::stderr().is_terminal(), is_quiet, is_shown: false, last: (now, 0) }
    }

    fn show(&mut self, run: &Run<'_>, limit: Limit, now: Instant) {
        if self.is_quiet || run.sent == 0 || now < self.last.0 + PROGRESS_EVERY {
            return;
        }
        let (then, before) = std::mem::replace(&mut self.last, (now, run.trips.len()));
        let rate = (run.trips.len() - before) as f64 / (now - then).as_secs_f64();
        let done = match limit {
            Limit::Time(time) => (now - run.span.0).div_duration_f64(time).min(1.0),
            Limit::Count(count) => run.trips.len() as f64 / count as f64,
        };
        let words = format!(
            "{} bytes, {} at once: {:.0} %, {rate:.0} requests/s",
            run.payload.len(),
            run.at_once,
            done * 100.0
        );
        if self.is_terminal {
            self.is_shown = true;
            output::print_error(format!("{}{words}", Self::CLEAR).as_bytes());
        } else {
            say!("{words}");
        }
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        if self.is_shown {
            output::print_error(Self::CLEAR.as_bytes());
        }
    }
}

//! `request`: prints the replies in the order of the requests. It repeats only a request that has reached no handler.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::io::{self, IsTerminal};
use std::time::{Duration, Instant};

use clap::Args;
use wakeful::{Event, RequestId};

use crate::call::Outcome;
use crate::call::caller::{Caller, NoReply, ended, is_shutting_down};
use crate::call::flags::{DialFlags, ResponderFlags};
use crate::call::records::{Next, PayloadFlags, Records};
use crate::errors::{is_temporary, usage};
use crate::lines::json::Object;
use crate::lines::records::copies_for_line;
use crate::output::{self, Failed};
use crate::text::append_parts;

/// A peer may decline as `ShuttingDown` and go on serving. It must not get the same request in a tight loop.
const REPEAT_PAUSE: Duration = Duration::from_millis(20);

#[derive(Args)]
pub struct Flags {
    #[command(flatten)]
    responder: ResponderFlags,
    #[command(flatten)]
    payload: PayloadFlags,
    /// Write exactly the bytes of the reply, without a line end after each part.
    #[arg(long)]
    raw: bool,
    /// Write each reply as one JSON line with its parts.
    #[arg(long, conflicts_with = "raw")]
    json: bool,
    /// How many lines may wait for their replies at once.
    #[arg(long, value_name = "N", default_value = "1", requires = "lines", value_parser = clap::value_parser!(u16).range(1..))]
    concurrency: u16,
    #[command(flatten)]
    dial: DialFlags,
}

/// The requests whose replies are not printed yet.
struct Open<'a> {
    flags: &'a Flags,
    is_terminal: bool,
    /// The number of the first of them, from 0.
    first: usize,
    order: VecDeque<Asked>,
    pending: HashMap<RequestId, usize>,
    /// Those that a leaving peer has declined, and when they may go out again.
    declined: BTreeMap<usize, Instant>,
}

struct Asked {
    line: Option<Vec<u8>>,
    deadline: Instant,
    was_repeated: bool,
    end: Option<Result<Vec<u8>, NoReply>>,
}

impl Open<'_> {
    fn on_event(&mut self, event: &Event<'_>) {
        let Some((request, reply)) = ended(event) else { return };
        let Some(number) = self.pending.remove(&request) else { return };
        let end = reply.map(|parts| self.written(&parts));
        let asked = &mut self.order[number - self.first];
        asked.end = Some(end);
        if is_shutting_down(event) {
            let pause = if asked.was_repeated { REPEAT_PAUSE } else { Duration::ZERO };
            self.declined.insert(number, Instant::now() + pause);
        }
    }

    /// Sends the declined requests again, the oldest first. One whose time is over keeps its refusal.
    fn repeat(&mut self, caller: &mut Caller<'_>, records: &Records) {
        while let Some((&number, &due)) = self.declined.first_key_value() {
            let (asked, now) = (&mut self.order[number - self.first], Instant::now());
            if now < due {
                return;
            }
            if now < asked.deadline {
                let parts = records.with_line(asked.line.as_deref());
                match caller.route.request(&mut caller.engine.outbox(), &parts, asked.deadline - now) {
                    Ok(request) => {
                        (asked.end, asked.was_repeated) = (None, true);
                        self.pending.insert(request, number);
                    }
                    Err(error) if is_temporary(error) => return,
                    Err(_) => {}
                }
            }
            self.declined.remove(&number);
        }
    }

    fn has_room(&self) -> bool {
        self.order.len() < self.flags.concurrency.into() && self.declined.is_empty()
    }

    fn written(&self, parts: &[&[u8]]) -> Vec<u8> {
        let mut out = Vec::new();
        if self.flags.json {
            let mut line = Object::begin(&mut out);
            line.texts("parts", parts);
            line.end();
        } else {
            append_parts(&mut out, parts, if self.flags.raw { b"" } else { b"\n" }, self.is_terminal);
        }
        out
    }

    fn next_end(&mut self) -> Option<Result<Vec<u8>, NoReply>> {
        let end = self.order.front_mut()?.end.take_if(|_| !self.declined.contains_key(&self.first))?;
        self.first += 1;
        self.order.pop_front();
        Some(end)
    }
}

pub fn run(flags: &Flags) -> Outcome {
    if flags.responder.session && flags.payload.parts() > 1 {
        return Err(usage("a request of a session has one part; --packet NAME gives its name"));
    }
    let mut records = Records::open(&flags.payload)?;
    let mut caller = Caller::dial(flags.responder.remote(), &flags.dial)?;
    let is_terminal = io::stdout().is_terminal();
    caller.copies = if flags.json || is_terminal { copies_for_line } else { |_| 1 };
    let mut open = Open {
        flags,
        is_terminal,
        first: 0,
        order: VecDeque::new(),
        pending: HashMap::new(),
        declined: BTreeMap::new(),
    };
    // The earlier requests get their replies before a refusal ends the command.
    let (mut result, mut deadline) = (None, None);
    loop {
        open.repeat(&mut caller, &records);
        if result.is_none() {
            result = send(&mut caller, &mut records, &mut open, &mut deadline);
        }
        if let Some(result) = result.take_if(|_| open.order.is_empty()) {
            return result;
        }
        let has_room = result.is_none() && open.has_room();
        caller.step(records.awaited().filter(|_| has_room), |event| open.on_event(event))?;
        while let Some(end) = open.next_end() {
            let later = open.order.len() as u64;
            let reply = end.map_err(|why| {
                let more = if later > 0 {
                    format!("; the next {later} lines were sent, too")
                } else {
                    String::new()
                };
                records.at_line(records.taken() - later, &(why.explain(&mut caller) + &more))
            })?;
            // The peer would give up a caller that stands still for a slow reader.
            let printed = output::print_while(&reply, || {
                drop(caller.turn(|event| open.on_event(event)));
                open.repeat(&mut caller, &records);
            });
            match printed {
                Err(Failed::Closed) if later > 0 || !matches!(records.peek(), Ok(Next::End)) => {
                    return Err(Failed::ClosedEarly.into());
                }
                printed => printed?,
            }
        }
    }
}

/// Sends what may be sent now. Returns the result once nothing more will be sent.
fn send(
    caller: &mut Caller<'_>,
    records: &mut Records,
    open: &mut Open<'_>,
    deadline: &mut Option<Instant>,
) -> Option<Outcome> {
    let mut outbox = caller.engine.outbox();
    let (error, left) = loop {
        if !open.has_room() {
            return None;
        }
        let look_up_time = std::mem::take(&mut caller.look_up_time);
        let parts = match records.peek() {
            Ok(Next::Record(parts)) => parts,
            Ok(Next::Later) => return None,
            Ok(Next::End) => return Some(Ok(())),
            Err(error) => return Some(Err(error)),
        };
        let now = Instant::now();
        let timeout = open.flags.dial.timeout().saturating_sub(look_up_time);
        let left = deadline.get_or_insert(now + timeout).saturating_duration_since(now);
        match caller.route.request(&mut outbox, &parts, left.max(Duration::from_millis(1))) {
            Ok(request) => {
                let line = parts.last().filter(|_| open.flags.payload.lines).map(|line| line.to_vec());
                open.pending.insert(request, open.first + open.order.len());
                open.order.push_back(Asked { line, deadline: now + left, was_repeated: false, end: None });
            }
            Err(error) => break (error, left),
        }
        drop(parts);
        records.take();
        *deadline = None;
    };
    drop(outbox);
    let words = match (is_temporary(error), left.is_zero()) {
        (true, false) => return None,
        (true, true) => caller.explain_refusal("the request was not sent", error),
        (false, _) => format!("the request was not sent: {error}"),
    };
    Some(Err(records.at_next(&words).into()))
}

//! `request`: sends each request once, and prints the replies in the order of the requests.

use std::collections::{HashMap, VecDeque};
use std::io::{self, IsTerminal};
use std::time::{Duration, Instant};

use clap::Args;
use wakeful::{Event, RequestId};

use crate::call::Outcome;
use crate::call::caller::{Caller, NoReply, ended, is_temporary};
use crate::call::flags::{DialFlags, ResponderFlags};
use crate::call::records::{Next, PayloadFlags, Records, usage};
use crate::lines::{self, objects::Parts};
use crate::output::{self, Failed};
use crate::text::printable_lines;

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
    order: VecDeque<RequestId>,
    ends: HashMap<RequestId, Result<Vec<u8>, NoReply>>,
}

impl Open<'_> {
    fn on_event(&mut self, event: &Event<'_>) {
        if let Some((request, reply)) = ended(event) {
            self.ends.insert(request, reply.map(|parts| self.written(&parts)));
        }
    }

    fn written(&self, parts: &[&[u8]]) -> Vec<u8> {
        if self.flags.json {
            return lines::written(&Parts::of(parts)).into_bytes();
        }
        let end: &[u8] = if self.flags.raw { b"" } else { b"\n" };
        let bytes = parts.iter().flat_map(|part| [*part, end]).collect::<Vec<_>>().concat();
        if self.is_terminal { printable_lines(&bytes).into_bytes() } else { bytes }
    }

    fn next_end(&mut self) -> Option<Result<Vec<u8>, NoReply>> {
        let end = self.ends.remove(self.order.front()?)?;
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
    let mut open = Open { flags, is_terminal, order: VecDeque::new(), ends: HashMap::new() };
    // The earlier requests get their replies before a refusal ends the command.
    let (mut result, mut deadline) = (None, None);
    loop {
        if result.is_none() {
            result = send(&mut caller, &mut records, &mut open, &mut deadline);
        }
        if let Some(result) = result.take_if(|_| open.order.is_empty()) {
            return result;
        }
        let has_room = result.is_none() && open.order.len() < flags.concurrency.into();
        caller.step(records.awaited().filter(|_| has_room), |event| open.on_event(event))?;
        while let Some(end) = open.next_end() {
            let later = open.order.len() as u64;
            let reply = end.map_err(|why| {
                let more = if later > 0 {
                    format!("; the next {later} lines were sent, too")
                } else {
                    String::new()
                };
                records.at_line(records.taken() - later, &(why.explain(&caller) + &more))
            })?;
            // The peer would give up a caller that stands still for a slow reader.
            match output::print_while(&reply, || drop(caller.turn(|event| open.on_event(event)))) {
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
        if open.order.len() >= open.flags.concurrency.into() {
            return None;
        }
        let parts = match records.peek() {
            Ok(Next::Record(parts)) => parts,
            Ok(Next::Later) => return None,
            Ok(Next::End) => return Some(Ok(())),
            Err(error) => return Some(Err(error)),
        };
        let now = Instant::now();
        let left = deadline.get_or_insert(now + open.flags.dial.timeout()).saturating_duration_since(now);
        match caller.route.request(&mut outbox, &parts, left.max(Duration::from_millis(1))) {
            Ok(request) => open.order.push_back(request),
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

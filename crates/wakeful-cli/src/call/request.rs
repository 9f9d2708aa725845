//! `request`: prints the replies, and their pieces, in the order of the requests.
//! It repeats only a request that has reached no handler.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::io::{self, IsTerminal};
use std::time::{Duration, Instant};

use clap::Args;
use wakeful::{Event, Pressure, RequestId};

use crate::call::Outcome;
use crate::call::caller::{Caller, NoReply, ended, is_shutting_down};
use crate::call::flags::{DialFlags, ResponderFlags};
use crate::call::records::{Next, PayloadFlags, Record, Records};
use crate::errors::{is_temporary, usage};
use crate::lines::json::Object;
use crate::lines::records::copies_for_line;
use crate::output::{self, Failed};
use crate::signals;
use crate::text::append_parts;

/// A peer may decline as `ShuttingDown` and go on serving. It must not get the same request in a tight loop.
const REPEAT_PAUSE: Duration = Duration::from_millis(20);
/// A stream is paused while so many bytes of it wait to be printed. A plain reply can be as large.
const UNPRINTED_MAX: usize = 16 << 20;

#[derive(Args)]
pub struct Flags {
    #[command(flatten)]
    responder: ResponderFlags,
    #[command(flatten)]
    payload: PayloadFlags,
    /// Write exactly the bytes of the reply, without a line end after each part.
    #[arg(long)]
    raw: bool,
    /// Write each reply, and each piece of one, as one JSON line with its parts.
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
    form: Form,
    /// The number of the first of them, from 0.
    first: usize,
    order: VecDeque<Asked>,
    pending: HashMap<RequestId, usize>,
    /// Those that a leaving peer has declined, and when they may go out again.
    declined: BTreeMap<usize, Instant>,
    /// The streams whose pressure must change.
    pressures: Vec<(RequestId, Pressure)>,
}

/// How a reply or a piece is printed.
#[derive(Clone, Copy)]
enum Form {
    Json,
    Parts { end: &'static [u8], is_terminal: bool },
}

impl Form {
    fn append(self, out: &mut Vec<u8>, parts: &[&[u8]], is_piece: bool) {
        match self {
            Self::Json => {
                let mut line = Object::begin(out);
                line.texts("parts", parts);
                if is_piece {
                    line.value("piece", &true);
                }
                line.end();
            }
            Self::Parts { end, is_terminal } => append_parts(out, parts, end, is_terminal),
        }
    }
}

struct Asked {
    line: Option<Vec<u8>>,
    deadline: Instant,
    was_repeated: bool,
    /// The request, once a piece of it has come, and the output of those that wait.
    pieces: Option<(RequestId, Vec<u8>)>,
    end: Option<Result<Vec<u8>, NoReply>>,
}

impl Open<'_> {
    fn on_event(&mut self, event: &Event<'_>) {
        if let Event::Piece { request, parts, .. } = event {
            return self.on_piece(*request, &parts.iter().collect::<Record<'_>>());
        }
        let Some((request, reply)) = ended(event) else { return };
        let Some(number) = self.pending.remove(&request) else { return };
        let end = reply.map(|parts| {
            let mut out = Vec::new();
            self.form.append(&mut out, &parts, false);
            out
        });
        let asked = &mut self.order[number - self.first];
        asked.end = Some(end);
        if is_shutting_down(event) {
            let pause = if asked.was_repeated { REPEAT_PAUSE } else { Duration::ZERO };
            self.declined.insert(number, Instant::now() + pause);
            let later = self.order.range(number - self.first..).filter_map(|it| it.pieces.as_ref());
            self.pressures.extend(later.map(|(stream, _)| (*stream, Pressure::Running)));
        }
    }

    fn on_piece(&mut self, request: RequestId, parts: &[&[u8]]) {
        let Some(number) = self.pending.get(&request) else { return };
        let at = number - self.first;
        let (_, out) = self.order[at].pieces.get_or_insert((request, Vec::new()));
        self.form.append(out, parts, true);
        // A repeated line may wait for the very worker that sends this stream.
        if out.len() >= UNPRINTED_MAX && !self.has_repeat_before(at) {
            self.pressures.push((request, Pressure::Paused));
        }
    }

    fn has_repeat_before(&self, at: usize) -> bool {
        self.order.range(..at).any(|it| it.was_repeated)
            || self.declined.range(..self.first + at).next().is_some()
    }

    /// Does what the last turn has made due.
    fn follow_up(&mut self, caller: &mut Caller<'_>, records: &Records) {
        for (request, pressure) in self.pressures.drain(..) {
            caller.engine.set_stream_pressure(request, pressure);
        }
        self.repeat(caller, records);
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
                match caller.route.request(&mut caller.engine.outbox(), &parts, asked.deadline - now, true) {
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

    /// Returns the output of the pieces that the oldest request has brought since the last call.
    fn next_pieces(&mut self) -> Option<Vec<u8>> {
        let (request, out) = self.order.front_mut()?.pieces.as_mut().filter(|(_, out)| !out.is_empty())?;
        if out.len() >= UNPRINTED_MAX {
            self.pressures.push((*request, Pressure::Running));
        }
        Some(std::mem::take(out))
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
    let end: &[u8] = if flags.raw { b"" } else { b"\n" };
    let mut open = Open {
        flags,
        form: if flags.json { Form::Json } else { Form::Parts { end, is_terminal } },
        first: 0,
        order: VecDeque::new(),
        pending: HashMap::new(),
        declined: BTreeMap::new(),
        pressures: Vec::new(),
    };
    // The earlier requests get their replies before a refusal ends the command.
    let (mut result, mut deadline) = (None, None);
    loop {
        open.follow_up(&mut caller, &records);
        if result.is_none() {
            result = send(&mut caller, &mut records, &mut open, &mut deadline);
        }
        if let Some(result) = result.take_if(|_| open.order.is_empty()) {
            return result;
        }
        let has_room = result.is_none() && open.has_room();
        caller.step(records.awaited().filter(|_| has_room), |event| open.on_event(event))?;
        print(&mut caller, &mut records, &mut open)?;
    }
}

/// Prints what has come, up to the first request that has not ended.
fn print(caller: &mut Caller<'_>, records: &mut Records, open: &mut Open<'_>) -> Outcome {
    loop {
        let later = (open.order.len() as u64).saturating_sub(1);
        let pieces = open.next_pieces();
        let may_go_on_for_ever = pieces.is_some();
        let out = match pieces.map(Ok).or_else(|| open.next_end()) {
            None => return Ok(()),
            Some(Ok(out)) => out,
            Some(Err(why)) => {
                let more = if later > 0 {
                    format!("; the next {later} lines were sent, too")
                } else {
                    String::new()
                };
                return Err(records.at_line(records.taken() - later, &(why.explain(caller) + &more)).into());
            }
        };
        // The peer would give up a caller that stands still for a slow reader.
        let printed = output::print_while(&out, || {
            drop(caller.turn(|event| open.on_event(event)));
            open.follow_up(caller, records);
        });
        match printed {
            Err(Failed::Closed) if later > 0 || !matches!(records.peek(), Ok(Next::End)) => {
                return Err(Failed::ClosedEarly.into());
            }
            printed => printed?,
        }
        if may_go_on_for_ever {
            signals::check()?;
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
        match caller.route.request(&mut outbox, &parts, left.max(Duration::from_millis(1)), true) {
            Ok(request) => {
                let line = parts.last().filter(|_| open.flags.payload.lines).map(|line| line.to_vec());
                open.pending.insert(request, open.first + open.order.len());
                open.order.push_back(Asked {
                    line,
                    deadline: now + left,
                    was_repeated: false,
                    pieces: None,
                    end: None,
                });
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

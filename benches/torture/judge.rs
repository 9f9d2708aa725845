//! Compares what the players saw with what the manual allows. It knows only their lines.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::ops::Range;

use crate::process::{Line, Process};
use crate::record::IDS;

pub type Outcome = Result<(), String>;

macro_rules! ensure {
    ($holds:expr, $($fault:tt)*) => {
        if !$holds {
            return Err(format!($($fault)*));
        }
    };
}
pub(crate) use ensure;

/// The words of `sent`, `got`, `gap` and `lost`.
const SEAT: usize = 1;
const LINK: usize = 2;
const STREAM: usize = 3;
const ID: usize = 4;
const SIZE: usize = 5;
const REASON: usize = 3;

/// The reasons for which a player ends a link because its peer did not turn.
const VERDICTS: [&str; 5] = ["Silence", "NeverReady", "Silent", "NotReading", "UnfinishedFrame"];
/// The reasons that the peer causes.
const CAUSED: [&str; 5] = ["Orderly", "Transport", "Rejected", "Disconnected", "PeerClosed"];
/// The reasons that the player causes itself.
const OWN: [&str; 5] = ["Closed", "Unregistered", "Stopped", "Drained", "Replaced"];

fn is_end(line: &Line) -> bool {
    line.did(&["kill", "unregister", "close", "drain", "stop", "drop"]) && line.words[1..] != ["drain", "0"]
}

fn role(process: &Process) -> &str {
    process.flag("--role").unwrap()
}

fn has_sessions(all: &[Process]) -> bool {
    role(&all[0]) == "listener"
}

fn is_for(line: &Line, reasons: &[&str]) -> bool {
    line.is("lost") && reasons.contains(&line.words[REASON].split('(').next().unwrap())
}

fn names(line: &Line, process: &Process) -> bool {
    line.words[SEAT] == "*" || line.number(SEAT) == process.seat as u64
}

/// Returns the periods in which a process did not turn: by its own account, or because it was frozen.
fn absences(process: &Process) -> impl Iterator<Item = (u64, u64)> {
    let marks: Vec<&Line> =
        process.lines.iter().filter(|line| line.did(&["freeze", "thaw", "kill"])).collect();
    let frozen =
        marks.windows(2).filter(|pair| pair[0].did(&["freeze"])).map(|pair| (pair[0].at, pair[1].at));
    let away = process.all("away").map(|line| (line.at - line.number(1), line.at));
    frozen.chain(away).collect::<Vec<_>>().into_iter()
}

/// Returns the sizes of all that a process has sent on the link of a line, also as replies.
fn sent_sizes<'a>(process: &'a Process, line: &'a Line) -> impl Iterator<Item = u64> {
    let sent = process.all("sent").chain(process.all("replied"));
    sent.filter(|it| it.words[LINK] == line.words[LINK]).map(|it| it.number(SIZE))
}

/// Returns whether a process has ended a link by itself within this time.
fn has_left(process: &Process, time: Range<u64>) -> bool {
    process.lines.iter().any(|line| is_for(line, &OWN) && time.contains(&line.at))
}

/// Each lost link needs a cause at its peer. Call this in a calm, when all causes are told.
pub fn verdicts(all: &[Process]) -> Outcome {
    for process in all {
        let mut caused = HashMap::new();
        for line in process.all("lost") {
            let peers = || all.iter().filter(|peer| peer.seat != process.seat && names(line, peer));
            let fault = format!("{} at {}: {}", process.name, line.at, line.words.join(" "));
            if is_for(line, &VERDICTS) {
                let recent =
                    peers().flat_map(absences).filter(|&(from, to)| from < line.at && line.at < to + 25_000);
                let times: Vec<u64> = recent.map(|(from, to)| to - from).collect();
                let (longest, sum) = (times.iter().copied().max().unwrap_or(0), times.iter().sum::<u64>());
                let is_due = match line.words[REASON].as_str() {
                    // Contract §5: a client may begin to prepare during its handshake.
                    "NeverReady" => {
                        sum >= 5000
                            || peers().any(|peer| peer.lines.iter().any(|line| line.did(&["prepare"])))
                    }
                    // A peer that has closed reads only 4 MiB more, and its notice can lie behind a held request.
                    "NotReading" if sent_sizes(process, line).sum::<u64>() > 4 << 20 => {
                        // Its last pong counts as long as the largest packet takes at `bytes_per_second_min`.
                        let transit = sent_sizes(process, line).max().unwrap_or(0) * 1000 / (32 << 10);
                        let since = line.at.saturating_sub(25_000.max(10_000 + transit));
                        sum >= 2000 || peers().any(|peer| has_left(peer, since..line.at))
                    }
                    _ if has_sessions(all) => sum >= 2000,
                    // A probe has 10 s. An idle peer notices its absence from its own next probe on, at most 5 s later.
                    _ => longest >= 4500,
                };
                ensure!(is_due, "a false verdict: {fault}; the peer was away for {times:?} ms");
            } else if is_for(line, &CAUSED)
                && process.all("ready").any(|it| it.words[LINK] == line.words[LINK])
            {
                let is_cause = |other: &&Line| {
                    is_end(other)
                        || other.is("failed") && other.words[2] != "Unreachable"
                        || (is_for(other, &VERDICTS) || is_for(other, &["Replaced"])) && names(other, process)
                };
                let lines = || peers().flat_map(|peer| &peer.lines);
                // A listener that drains or stands still ends any number of sessions, after they have opened.
                let refuses = has_sessions(all)
                    && (lines().any(|line| line.did(&["drain"]))
                        || absences(process)
                            .chain(peers().flat_map(absences))
                            .any(|(from, to)| to - from > 2000));
                let count = caused.entry(&line.words[SEAT]).or_insert(0);
                *count += 1;
                ensure!(
                    refuses || *count <= lines().filter(is_cause).count(),
                    "a loss without a cause: {fault}"
                );
            } else {
                ensure!(is_for(line, &OWN) || is_for(line, &CAUSED), "a wrong reason: {fault}");
            }
        }
    }
    Ok(())
}

/// Returns the lines with this word by their link.
fn by_link<'a>(process: &'a Process, word: &'a str) -> BTreeMap<u64, Vec<&'a Line>> {
    let mut links = BTreeMap::<_, Vec<_>>::new();
    process.all(word).for_each(|line| links.entry(line.number(LINK)).or_default().push(line));
    links
}

fn got_ids<'a>(processes: impl IntoIterator<Item = &'a Process>) -> HashSet<u64> {
    processes.into_iter().flat_map(|process| process.all("got")).map(|line| line.number(ID)).collect()
}

/// Checks all that was sent and got, at the end of a scene.
pub fn records(all: &[Process]) -> Outcome {
    let got = got_ids(all);
    let is_fanout = role(&all[0]) == "publisher";
    let mut seen = HashSet::new();
    for (index, process) in all.iter().enumerate() {
        let name = &process.name;
        for (link, lines) in by_link(process, "got") {
            let mut last = 0;
            for line in lines.iter().filter(|line| line.number(ID) > 0) {
                let id = line.number(ID);
                ensure!(seen.insert((id, is_fanout.then_some(index))), "{name} got {id}, which is repeated");
                ensure!(id > last, "{name} got {id} after {last} on link {link}");
                ensure!(line.words[STREAM] != "unwanted", "{name} got {id} without a filter");
                last = id;
            }
        }
        for line in process.all("done") {
            let (id, outcome) = (line.number(1), line.words[2].as_str());
            let is_right = match outcome {
                "Reply" => got.contains(&id),
                "Declined(ShuttingDown)" | "Declined(Unavailable)" => !got.contains(&id),
                _ => ["Unanswered(RouteLost)", "Unanswered(Shutdown)"].contains(&outcome),
            };
            ensure!(is_right, "request {id} of {name} ended as {outcome}; handled: {}", got.contains(&id));
        }
        for line in process.all("lost") {
            ensure!(
                [VERDICTS, CAUSED, OWN].iter().any(|known| is_for(line, known)),
                "{name}: {:?}",
                line.words
            );
        }
        if has_sessions(all) || is_fanout {
            gaps(all, process)?;
        }
    }
    if is_fanout { Ok(()) } else { confirmations(all, false) }
}

/// In a calm, each record has arrived, or a count says that it may be lost.
pub fn accounts(all: &[Process]) -> Outcome {
    if role(&all[0]) == "publisher" { drops(all) } else { confirmations(all, true) }
}

/// A message has arrived, unless its sender was told that it is pending or discarded. Sessions confirm nothing.
fn confirmations(all: &[Process], is_calm: bool) -> Outcome {
    let got = got_ids(all);
    let is_message = |line: &&Line| line.words[STREAM] == "message";
    let (mut least, mut most) = (0, 0);
    for process in all {
        // A kill can come between a call and its line.
        most += u64::from(process.is_killed);
        let ends = by_link(process, "lost");
        for (link, lines) in by_link(process, "sent") {
            let ids: Vec<u64> = lines.into_iter().filter(is_message).map(|line| line.number(ID)).collect();
            most += ids.len() as u64;
            let (pending, discarded) = match ends.get(&link) {
                Some(end) if !has_sessions(all) => (end[0].number(4), end[0].number(5)),
                None if is_calm && !process.has_ended && has_sessions(all) => (0, 0),
                _ => continue,
            };
            ensure!(
                pending + discarded <= ids.len() as u64,
                "{} doubts more than it sent on link {link}",
                process.name
            );
            let confirmed = &ids[..ids.len() - pending as usize];
            let missing: Vec<_> = confirmed.iter().filter(|&&id| id > 0 && !got.contains(&id)).collect();
            ensure!(
                missing.len() as u64 <= discarded,
                "{} messages of {} on link {link} never arrived, from {} on, and {discarded} count as discarded",
                missing.len(),
                process.name,
                missing[0]
            );
            least += confirmed.len() as u64 - discarded;
        }
    }
    // This covers the records without an id.
    let count = all.iter().flat_map(|process| process.all("got")).filter(is_message).count() as u64;
    ensure!((least..=most).contains(&count), "{count} messages have arrived, and not {least} to {most}");
    Ok(())
}

/// Returns whether the records between these two have sequence numbers, by a setting or by agreement.
fn has_numbers(publisher: &Process, subscriber: &Process) -> bool {
    publisher.flag("--numbered") == Some("1") || publisher.is_direct() && subscriber.is_direct()
}

/// Between two records of a topic with numbers or a session's messages, each one is delivered or reported as missed. A
/// session's closing notice follows all of them.
fn gaps(all: &[Process], process: &Process) -> Outcome {
    // For each id: its place in its stream, and the stream.
    let (mut places, mut lengths) = (HashMap::new(), HashMap::new());
    for (index, sender) in all.iter().enumerate() {
        let mut registration = 0;
        for line in &sender.lines {
            registration += u64::from(line.did(&["register"]));
            if line.is("sent") {
                let stream = (index, registration, line.number(LINK), &line.words[STREAM]);
                let place = lengths.entry(stream).and_modify(|length| *length += 1).or_insert(1);
                places.insert(line.number(ID), (stream, *place));
            }
        }
    }
    // For each stream: the last id, and the place of the last record that is accounted for.
    let (mut streams, by) = (HashMap::<_, (u64, u64)>::new(), if has_sessions(all) { LINK } else { SEAT });
    for line in &process.lines {
        if line.did(&["register"]) && by == SEAT {
            streams.clear();
        } else if is_for(line, &["PeerClosed"]) {
            if let Some((id, place)) = streams.get(&(&line.words[by], "message")) {
                let sent = lengths[&places[id].0];
                ensure!(
                    *place >= sent,
                    "{} got a closing notice after {place} of {sent} messages",
                    process.name
                );
            }
        } else if (line.is("got") || line.is("gap")) && line.words[STREAM] != "request" {
            let (key, id) = ((&line.words[by], line.words[STREAM].as_str()), line.number(ID));
            if line.is("gap") || id == 0 {
                streams.entry(key).and_modify(|(_, place)| *place += if line.is("gap") { id } else { 1 });
            } else if let Some(&((sender, ..), place)) = places.get(&id) {
                let before = streams.insert(key, (id, place));
                if let Some((last, due)) =
                    before.filter(|(last, _)| last / u64::from(IDS) == id / u64::from(IDS))
                    && (has_sessions(all) || has_numbers(&all[sender], process))
                {
                    let name = &process.name;
                    ensure!(
                        due + 1 == place,
                        "{name} got {id} after {last}: record {place} follows {due} accounted ones"
                    );
                }
            }
        }
    }
    Ok(())
}

/// Returns whether a record went to a session that a listener opened only since then, and found disconnected. A
/// connection can wait at a listener that drains, and become a session after its dialler was killed.
fn is_of_dead_dialler(process: &Process, sent: &Line, since: u64) -> bool {
    let of_link = |kind| process.all(kind).find(|line| line.words[LINK] == sent.words[LINK]);
    role(process) == "listener"
        && of_link("ready").is_some_and(|line| line.at >= since)
        && of_link("lost").is_some_and(|line| is_for(line, &["Disconnected"]))
}

/// Nothing that was sent since then is lost or in doubt. Each present subscriber has all of it.
pub fn all_since(all: &[Process], since: u64) -> Outcome {
    let subscribers = all.iter().filter(|process| !process.has_ended && role(process) == "subscriber");
    let mut receivers: Vec<_> =
        subscribers.map(|process| (process.name.as_str(), got_ids([process]))).collect();
    if receivers.is_empty() {
        receivers.push(("its peer", got_ids(all)));
    }
    for (process, line) in
        all.iter().flat_map(|process| process.lines.iter().map(move |line| (process, line)))
    {
        if line.at >= since && line.is("lost") {
            // The count of discarded messages includes earlier ones. A later one is missed below.
            ensure!(line.number(4) == 0, "{} has doubts: {:?}", process.name, line.words);
        } else if line.at >= since
            && line.is("sent")
            && !["unwanted", "request"].contains(&&*line.words[STREAM])
            && !is_of_dead_dialler(process, line, since)
        {
            let id = line.number(ID);
            for (receiver, got) in &receivers {
                ensure!(id == 0 || got.contains(&id), "{} sent {id}, and {receiver} lacks it", process.name);
            }
        }
    }
    Ok(())
}

/// On the direct transport, what a publisher has accepted for a subscriber arrives or is counted. Nobody can count what
/// was in the socket of a subscriber that left, or in a publisher that ended without `Event::Stopped`.
fn drops(all: &[Process]) -> Outcome {
    let (publishers, subscribers): (Vec<_>, Vec<_>) =
        all.iter().partition(|process| role(process) == "publisher");
    let lines = || subscribers.iter().flat_map(|subscriber| &subscriber.lines);
    if lines().any(|line| is_end(line) || is_for(line, &VERDICTS)) {
        return Ok(());
    }
    let discards = subscribers.iter().any(|subscriber| subscriber.discards_at_close());
    for publisher in publishers.into_iter().filter(|publisher| publisher.is_direct()) {
        if discards && publisher.lines.iter().any(is_end) {
            continue;
        }
        let dropped = match (publisher.all("stopped").next(), publisher.has_ended) {
            (Some(line), _) => line.number(1),
            (None, false) => publisher.all("state").next_back().unwrap().number(6),
            (None, true) => continue,
        };
        let sent = publisher.all("sent").filter(|line| line.number(ID) > 0);
        let (ids, accepted) = (
            sent.clone().map(|line| line.number(ID)).collect::<HashSet<_>>(),
            sent.map(|line| line.number(6)).sum::<u64>(),
        );
        // Records without an id do not name the publisher's run, so only their drops take part.
        let got = lines().filter(|line| line.is("got") && ids.contains(&line.number(ID))).count() as u64;
        ensure!(
            got + dropped >= accepted,
            "{} accepted {accepted} records: {got} arrived, {dropped} are counted",
            publisher.name
        );
    }
    Ok(())
}

//! The faults to plant.

/// A planted fault. In `file`, which is relative to `src`, `by` replaces `text`. The file must contain `text`
/// exactly once. In `by`, `PLANTED` is true while the fault is active. Runs of sessions look for the faults whose
/// names begin with `session-`, runs on the direct transport for those with `direct-`, the scenes of feeds for
/// those with `feed-`, and the scene of streamed replies for those with `stream-`. Entries with one name are one fault.
pub struct Plant {
    pub name: &'static str,
    pub file: &'static str,
    pub text: &'static str,
    pub by: &'static str,
}

pub const PLANTS: &[Plant] = &[
    // An ACK delays the verdict by one check interval too many.
    Plant {
        name: "late-timer",
        file: "liveness/mod.rs",
        text: "        check.deadline = moment.watched.plus(left);",
        by: "        check.deadline = moment.watched.plus(left + CHECK_INTERVAL * u32::from(PLANTED));",
    },
    // A send consumes the edge of a socket's file descriptor, and the engine does not check the socket for
    // input.
    Plant {
        name: "forgotten-edge",
        file: "io/libzmq/mod.rs",
        text: "        self.list(socket.0.index());\n        sent\n",
        by: "if !PLANTED { self.list(socket.0.index()); } sent\n",
    },
    // An ACK with a wrong id answers the outstanding probe.
    Plant {
        name: "stale-ack",
        file: "liveness/mod.rs",
        text: "if !awaited || check.id() != id {",
        by: "if !awaited || !PLANTED && check.id() != id {",
    },
    // Records on the completion lane do not extend its deadline.
    Plant {
        name: "unheard-lane",
        file: "protocol/receiving/intake.rs",
        text: "if connection.is_watched_lane\n",
        by: "if connection.is_watched_lane && !PLANTED\n",
    },
    // A new filter brings no retained record.
    Plant {
        name: "direct-no-replay",
        file: "io/direct/publisher/subscriptions.rs",
        text: "subscriber.replay.filters.insert(self.serial, FilterReplay::new(prefix));",
        by: "if !PLANTED { subscriber.replay.filters.insert(self.serial, FilterReplay::new(prefix)); }",
    },
    // A retained record that a full queue drops is never sent again.
    Plant {
        name: "direct-nothing-owed",
        file: "io/direct/publisher/losses.rs",
        text: "self.replay.owed.add(version);",
        by: "if !PLANTED { self.replay.owed.add(version); }",
    },
    // A marker overtakes the topics that are owed.
    Plant {
        name: "direct-early-marker",
        file: "io/direct/publisher/replay.rs",
        text: "let is_owed = subscriber",
        by: "let is_owed = !PLANTED && subscriber",
    },
    // The cursor stays at the served socket, so each rotation begins at the same socket.
    Plant {
        name: "cursor-reset",
        file: "rotation/serve.rs",
        text: "self.ready.begin(socket);",
        by: "if !PLANTED { self.ready.begin(socket); }",
    },
    // A reply does not end its request.
    Plant {
        name: "double-completion",
        file: "requests/outgoing.rs",
        text: "(asked == owner && self.end(key).is_some()).then(|| (self.id(key), begun))",
        by: "(asked == owner && (PLANTED || self.end(key).is_some())).then(|| (self.id(key), begun))",
    },
    // A peer is judged at the second look, even if unwatched time lies between the two looks.
    Plant {
        name: "missing-look",
        file: "liveness/mod.rs",
        text: "check.suspected.is_some_and(|at| at >= moment.watching_since);",
        by: "check.suspected.is_some_and(|at| PLANTED || at >= moment.watching_since);",
    },
    // A full pack overtakes the packs that wait for a slot.
    Plant {
        name: "pack-reorder",
        file: "flow/queue.rs",
        text: "self.entries.push_back(entry);",
        by: "if PLANTED { self.entries.make_contiguous().reverse(); } self.entries.push_back(entry);",
    },
    // A batch that exceeds the credit is cut in front of a short record, which does not get its head back.
    Plant {
        name: "headless-rest",
        file: "flow/entry.rs",
        text: "self.at = batch::restore_head(&mut self.bytes, next);",
        by: "self.at = if PLANTED { next.at } else { batch::restore_head(&mut self.bytes, next) };",
    },
    // A large record overtakes an open pack.
    Plant {
        name: "large-overtakes",
        file: "flow/queue.rs",
        text: "!self.has_payload() && !self.is_socket_full",
        by: "(PLANTED || !self.has_payload()) && !self.is_socket_full",
    },
    Plant {
        name: "large-overtakes",
        file: "protocol/transfer/egress.rs",
        text: "ok_or(TransportLost)?.queue.has_payload() {",
        by: "ok_or(TransportLost)?.queue.has_payload() && !PLANTED {",
    },
    // Payload takes the slot of a waiting control record.
    Plant {
        name: "stolen-slot",
        file: "flow/queue.rs",
        text: "let is_payload_first = !self.is_socket_full && ",
        by: "let is_payload_first = (PLANTED || !self.is_socket_full) && ",
    },
    // The credit that a pause has withheld is never granted.
    Plant {
        name: "lost-grant",
        file: "protocol/transfer/pressure.rs",
        text: "if connection.listed.owed_credit {",
        by: "if !PLANTED && connection.listed.owed_credit {",
    },
    // The credit for the pieces of a large record never returns.
    Plant {
        name: "missing-refund",
        file: "protocol/receiving/records.rs",
        text: "if connection.has_credit() && is_charged(received.head) {",
        by: "if connection.has_credit() && (!PLANTED || batch::is_application(received.head)) && is_charged(received.head) {",
    },
    // Probes and ACKs wait behind the records for a slow handler.
    Plant {
        name: "no-read-ahead",
        file: "rotation/socket.rs",
        text: "&& (self.credited > 0 ||",
        by: "&& !PLANTED && (self.credited > 0 ||",
    },
    // A discarded message is confirmed as handled.
    Plant {
        name: "false-confirmation",
        file: "protocol/receiving/records.rs",
        text: "connection.ledger.dispositions.add_refused();",
        by: "if PLANTED { connection.ledger.dispositions.add_handled(); } else { connection.ledger.dispositions.add_refused(); }",
    },
    // The loss of a single record is not reported.
    Plant {
        name: "hidden-gap",
        file: "fanout/gaps.rs",
        text: "(missed > 0).then(",
        by: "(missed > u64::from(PLANTED)).then(",
    },
    // A beacon does not show that the last records of a topic are lost.
    Plant {
        name: "hidden-tail",
        file: "fanout/gaps.rs",
        text: "topic.advance(sighting, count, self.confirmed)",
        by: "topic.advance(sighting, if PLANTED { 0 } else { count }, self.confirmed)",
    },
    // The rest of a batch is dropped at the end of its connection, without a gap.
    Plant {
        name: "hidden-batch",
        file: "protocol/fanout/undelivered.rs",
        text: "feed.on_dropped(cx, (&topic, topic_index), records)",
        by: "if !PLANTED { feed.on_dropped(cx, (&topic, topic_index), records) }",
    },
    // A publisher is judged while the host works on its batch.
    Plant {
        name: "judged-batch",
        file: "protocol/fanout/subscribing.rs",
        text: "if let Some(key) = connection.check {",
        by: "if let Some(key) = connection.check.filter(|_| !PLANTED) {",
    },
    Plant {
        name: "judged-batch",
        file: "protocol/timers.rs",
        text: "} else if source.is_some() &&",
        by: "} else if !PLANTED && source.is_some() &&",
    },
    // Requests are delivered while their replies find no room.
    Plant {
        name: "unbounded-replies",
        file: "protocol/transfer/egress.rs",
        text: "connection.holds_requests = true;",
        by: "connection.holds_requests = !PLANTED;",
    },
    // Requests go on waiting when their replies have left.
    Plant {
        name: "held-requests",
        file: "protocol/transfer/egress.rs",
        text: "connection.holds_requests = false;",
        by: "connection.holds_requests &= PLANTED;",
    },
    // An idle sender is never asked for its credit.
    Plant {
        name: "kept-credit",
        file: "protocol/transfer/reclaim.rs",
        text: "if connection.window.is_reclaimable() && ",
        by: "if !PLANTED && connection.window.is_reclaimable() && ",
    },
    // A request that has ended stays in the queue.
    Plant {
        name: "ended-leaves",
        file: "protocol/deadlines.rs",
        text: "if position.serial <= connection.ledger.announced",
        by: "if PLANTED || position.serial <= connection.ledger.announced",
    },
    // A cancellation counts the requests that were dropped unsent.
    Plant {
        name: "stale-number",
        file: "protocol/deadlines.rs",
        text: "position.number - connection.ledger.withdrawn.before(position.serial)",
        by: "position.number - u64::from(!PLANTED) * connection.ledger.withdrawn.before(position.serial)",
    },
    // The pause of one registration holds the whole engine.
    Plant {
        name: "wide-pause",
        file: "protocol/transfer/pressure.rs",
        text: "topology.map_or(&mut core.host.pressure",
        by: "topology.filter(|_| !PLANTED).map_or(&mut core.host.pressure",
    },
    // No `Writable` follows when a refused key moves.
    Plant {
        name: "lost-writable",
        file: "protocol/transfer/writable.rs",
        text: "_ if !core.host.state.admits() => false,",
        by: "Obstacle::OwnerFull { .. } if PLANTED => true, _ if !core.host.state.admits() => false,",
    },
    // A key moves while its old owner still has its requests.
    Plant {
        name: "unheld-key",
        file: "state/topology/handover.rs",
        text: "|holder| *holder != owner",
        by: "|holder| !PLANTED && *holder != owner",
    },
    // A key moves while its old owner still has its messages.
    Plant {
        name: "hasty-key",
        file: "state/topology/handover.rs",
        text: "|old| old.id != owner",
        by: "|old| !PLANTED && old.id != owner",
    },
    // The host hears of an end only after the backlog.
    Plant {
        name: "late-end",
        file: "protocol/closing/half_close.rs",
        text: "    report_backlog(core, index);",
        by: "if !PLANTED { report_backlog(core, index); }",
    },
    // The records that an end cuts off are not counted.
    Plant {
        name: "hidden-backlog",
        file: "protocol/closing/teardown.rs",
        text: "core.stats.counters.unhandled += account.unhandled;",
        by: "core.stats.counters.unhandled += u64::from(!PLANTED) * account.unhandled;",
    },
    // The drain of a registration does not wait for earlier calls.
    Plant {
        name: "hasty-drain",
        file: "protocol/closing/drain.rs",
        text: "!last_call::awaits_any(core, index)",
        by: "(PLANTED || !last_call::awaits_any(core, index))",
    },
    Plant {
        name: "hasty-drain",
        file: "protocol/closing/drain.rs",
        text: "core.ends.last_calls.of(index).next().is_none()",
        by: "(PLANTED || core.ends.last_calls.of(index).next().is_none())",
    },
    Plant {
        name: "hasty-drain",
        file: "protocol/closing/drain.rs",
        text: "if is_complete {",
        by: "if is_complete && !PLANTED {",
    },
    // A message overtakes the rest of an earlier one.
    Plant {
        name: "direct-overtakes",
        file: "io/direct/link.rs",
        text: "let is_behind = ",
        by: "let is_behind = !PLANTED && ",
    },
    // The poller is not asked to report room for the rest of a message.
    Plant {
        name: "direct-forgotten-room",
        file: "io/direct/link.rs",
        text: "if mem::replace(&mut output.wants_room, wants_room) == wants_room",
        by: "let wants_room = wants_room && !PLANTED; if mem::replace(&mut output.wants_room, wants_room) == wants_room",
    },
    // Bytes that have come during the handshake stay unread.
    Plant {
        name: "direct-unread-hello",
        file: "io/direct/mod.rs",
        text: "            link.owner = Some(owner);\n            self.links.schedule(key.index());",
        by: "link.owner = Some(owner); if !PLANTED { self.links.schedule(key.index()); }",
    },
    // A filter that is added later never leaves.
    Plant {
        name: "direct-lost-filter",
        file: "io/direct/transfer.rs",
        text: "zmtp::put_filter(&mut self.links.out, *greeting, prefix, is_wanted);",
        by: "if !(PLANTED && is_wanted) { zmtp::put_filter(&mut self.links.out, *greeting, prefix, is_wanted); }",
    },
    // A read ends behind the last message that fits into the buffer, even if more bytes than that have come.
    Plant {
        name: "direct-read-ends-early",
        file: "io/direct/input.rs",
        text: "if behind_last_message < room {",
        by: "if PLANTED || behind_last_message < room {",
    },
    // A dialler whose pause ends between its hello and the admit never grants credit.
    Plant {
        name: "direct-credit-lost-in-handshake",
        file: "protocol/transfer/credit.rs",
        text: "if connection.intent().is_some() && connection.window.promised() == 0",
        by: "if !PLANTED && connection.intent().is_some() && connection.window.promised() == 0",
    },
    // The queue of a subscriber is dropped at its end, and not counted.
    Plant {
        name: "direct-hidden-queue",
        file: "io/direct/publisher/departures.rs",
        text: "let records = subscriber.queue.abandon(",
        by: "let records = u64::from(!PLANTED) * subscriber.queue.abandon(",
    },
    // A queue weighs its messages without their bytes.
    Plant {
        name: "feed-weightless-bytes",
        file: "fanout/bound.rs",
        text: "messages * OVERHEAD_BYTES + bytes",
        by: "messages * OVERHEAD_BYTES + if PLANTED { 0 } else { bytes }",
    },
    Plant { name: "feed-weightless-bytes", file: "fanout/bound.rs", text: "const fn weigh", by: "fn weigh" },
    // It weighs them without their overhead.
    Plant {
        name: "feed-weightless-messages",
        file: "fanout/store.rs",
        text: "weigh(1, self.bytes(key))\n",
        by: "weigh(usize::from(!PLANTED), self.bytes(key))\n",
    },
    // It drops records when it is half full.
    Plant {
        name: "feed-hasty-drop",
        file: "fanout/queue.rs",
        text: "self.load(store) < weight_max.saturating_add(",
        by: "self.load(store) < (weight_max >> u8::from(PLANTED)).saturating_add(",
    },
    // It takes records again as soon as it is below its bound.
    Plant {
        name: "feed-no-hysteresis",
        file: "fanout/queue.rs",
        text: "!self.is_dropping\n",
        by: "(PLANTED || !self.is_dropping)\n",
    },
    // It goes on dropping until it is empty.
    Plant {
        name: "feed-long-drop",
        file: "fanout/queue.rs",
        text: "self.load(store) <= store.bound.weight_max / 2",
        by: "self.load(store) <= if PLANTED { 0 } else { store.bound.weight_max / 2 }",
    },
    // It drops heartbeats with the records, so nothing reveals the losses of a quiet topic.
    Plant {
        name: "feed-dropped-heartbeat",
        file: "fanout/queue.rs",
        text: "self.entries.sums().controls < controls_max",
        by: "!(PLANTED && self.is_dropping) && self.entries.sums().controls < controls_max",
    },
    // It counts only the drops that begin a stretch.
    Plant {
        name: "feed-uncounted-stretch",
        file: "io/direct/publisher/sending.rs",
        text: "has_overflowed = true;",
        by: "dropped -= u64::from(records) * u64::from(PLANTED && has_overflowed); has_overflowed = true;",
    },
    // It drops the records of `try_publish` with the others.
    Plant {
        name: "feed-dropped-lossless",
        file: "fanout/queue.rs",
        text: "has_room || contents.is_lossless ||",
        by: "has_room || contents.is_lossless && !(PLANTED && self.is_dropping) ||",
    },
    // A queue names no topic that it drops.
    Plant {
        name: "feed-no-names",
        file: "io/direct/publisher/losses.rs",
        text: "(!self.knows(name,",
        by: "(!PLANTED && !self.knows(name,",
    },
    // It does not name a topic again behind a marker.
    Plant {
        name: "feed-names-once",
        file: "io/direct/publisher/markers.rs",
        text: "(markers.last_serial, *knows_since) = (self.serial, self.serial);",
        by: "if !PLANTED { (markers.last_serial, *knows_since) = (self.serial, self.serial); }",
    },
    // A cut names no topic.
    Plant {
        name: "feed-nameless-cut",
        file: "io/direct/publisher/losses.rs",
        text: "store.contents(key), version,",
        by: "Contents { previous: if PLANTED { u64::MAX } else { store.contents(key).previous }, ..store.contents(key) }, version,",
    },
    // A cut forgets the retained topics whose newest record it drops.
    Plant {
        name: "feed-cut-owes-nothing",
        file: "io/direct/publisher/losses.rs",
        text: "store.version(key).filter(is_newest)",
        by: "store.version(key).filter(is_newest).filter(|_| !PLANTED)",
    },
    // It owes an older version in place of the newest.
    Plant {
        name: "feed-cut-owes-stale",
        file: "io/direct/publisher/losses.rs",
        text: "self.retained.as_ref().is_some_and(|it| it.records",
        by: "PLANTED || self.retained.as_ref().is_some_and(|it| it.records",
    },
    // An agreed connection gets no counts after drops.
    Plant {
        name: "feed-no-recount",
        file: "io/direct/publisher/losses.rs",
        text: "self.recount.note_drop(place.topic);",
        by: "if !PLANTED { self.recount.note_drop(place.topic); }",
    },
    // Its counts wait for an empty queue, which a flood never leaves.
    Plant {
        name: "feed-starved-recount",
        file: "io/direct/publisher/publishing.rs",
        text: "self.begin_recounts();",
        by: "if !PLANTED { self.begin_recounts(); }",
    },
    // It gets the counts of all its topics after any drop.
    Plant {
        name: "feed-needless-counts",
        file: "fanout/recount.rs",
        text: "Pass { next_topic: 0, is_full: false }",
        by: "Pass { next_topic: 0, is_full: PLANTED }",
    },
    // The stop notice overtakes the counts.
    Plant {
        name: "feed-stop-before-counts",
        file: "io/direct/publisher/closing.rs",
        text: "|| self.recount.is_owed()",
        by: "|| !PLANTED && self.recount.is_owed()",
    },
    // A drain's marker overtakes the counts.
    Plant {
        name: "feed-marker-before-counts",
        file: "io/direct/publisher/markers.rs",
        text: "self.queue_counts_at_once(slot, &mut shared.pool);",
        by: "if !PLANTED { self.queue_counts_at_once(slot, &mut shared.pool); }",
    },
    // A subscriber asks for no counts after a reconnect.
    Plant {
        name: "feed-no-counts-after-reconnect",
        file: "fanout/feed.rs",
        text: "previous != self.path &&",
        by: "!PLANTED && previous != self.path &&",
    },
    // It asks for none when it takes a drain back.
    Plant {
        name: "feed-no-counts-after-resume",
        file: "fanout/feed/draining.rs",
        text: "let gets_counts = ",
        by: "let gets_counts = PLANTED || ",
    },
    // It asks for counts on its first connection too.
    Plant {
        name: "feed-needless-request",
        file: "fanout/feed.rs",
        text: "self.lacks_counts = !gets_counts;\n            self.ask_for_new_marker(cx);\n        }",
        by: "self.lacks_counts = !gets_counts; self.ask_for_new_marker(cx); } else if PLANTED && !gets_counts { self.ask_for_counts(cx); }",
    },
    // It does not learn from which index on the topics are new.
    Plant {
        name: "feed-ignored-announcement",
        file: "fanout/gaps.rs",
        text: "self.new_from.get_or_insert(unused);",
        by: "if !PLANTED { self.new_from.get_or_insert(unused); }",
    },
    // A reconnect does not repeat the retained records that a default subscriber has.
    Plant {
        name: "feed-no-copies-after-reconnect",
        file: "fanout/feed.rs",
        text: "topics.want_all_copies();",
        by: "if !PLANTED { topics.want_all_copies(); }",
    },
    // The drop of an envelope without numbers counts as one record.
    Plant {
        name: "feed-uncounted-unnumbered",
        file: "io/direct/publisher/losses.rs",
        text: "Loss::Unnumbered { records: contents.records }",
        by: "Loss::Unnumbered { records: if PLANTED { 1 } else { contents.records } }",
    },
    // A record that `keep_latest` replaces leaves no loss in the queue.
    Plant {
        name: "feed-silent-replacement",
        file: "io/direct/publisher/sending.rs",
        text: "if subscriber.format == Format::Agreed {",
        by: "if !PLANTED && subscriber.format == Format::Agreed {",
    },
    // The first record behind a filter that has come back excuses the one that it has replaced.
    Plant {
        name: "feed-excused-replacement",
        file: "fanout/gaps.rs",
        text: "self.excused = self.seen..count;",
        by: "if !PLANTED { self.excused = self.seen..count; }",
    },
    // A record that joins an envelope does not reach the classic subscribers.
    Plant {
        name: "feed-joined-only",
        file: "io/direct/publisher/publishing.rs",
        text: "if self.connected[Form::Plain as usize] > 0",
        by: "if !PLANTED && self.connected[Form::Plain as usize] > 0",
    },
    // A classic subscriber gets the envelopes that only others may get.
    Plant {
        name: "feed-leaked-envelope",
        file: "io/direct/publisher/publishing.rs",
        text: "if is_beacon { BOTH }",
        by: "if is_beacon || PLANTED { BOTH }",
    },
    // A classic subscriber takes the envelopes of a numbered publisher for records.
    Plant {
        name: "feed-envelope-as-payload",
        file: "fanout/feed.rs",
        text: "if (is_first ||",
        by: "if !PLANTED && (is_first ||",
    },
    // A server handles each request, however long it has waited.
    Plant {
        name: "direct-no-shedding",
        file: "protocol/shedding.rs",
        text: "} else if is_shed ||",
        by: "} else if !PLANTED && is_shed ||",
    },
    // It takes half of the wait that is allowed for a sign of overload.
    Plant {
        name: "direct-hasty-shedding",
        file: "requests/overload.rs",
        text: "self.waited > three_quarters(self.timeout)",
        by: "self.waited > three_quarters(self.timeout) >> u8::from(PLANTED)",
    },
    // It forgets when a held request has arrived.
    Plant {
        name: "direct-forgotten-arrival",
        file: "protocol/deadlines.rs",
        text: "arrived.unwrap_or(now);",
        by: "arrived.filter(|_| !PLANTED).unwrap_or(now);",
    },
    // It handles a request that its caller has cancelled.
    Plant {
        name: "direct-expired-handled",
        file: "protocol/shedding.rs",
        text: "if topology.policy.declines_expired() && (",
        by: "if !PLANTED && topology.policy.declines_expired() && (",
    },
    // It does not tell the caller of a request that it sheds.
    Plant {
        name: "direct-silent-shedding",
        file: "protocol/deadlines.rs",
        text: "calls::decline(core, index, correlation, reason);",
        by: "if !PLANTED { calls::decline(core, index, correlation, reason); }",
    },
    // It does not count such a request.
    Plant {
        name: "direct-uncounted-shedding",
        file: "protocol/shedding.rs",
        text: "counters.requests_shed += 1;",
        by: "counters.requests_shed += u64::from(!PLANTED);",
    },
    // A request from a queue of the host passes every check.
    Plant {
        name: "direct-unchecked-request",
        file: "protocol/deadlines.rs",
        text: "match shedding::judge(topology, connection, &asked, now,",
        by: "match shedding::judge(topology, connection, &asked, if PLANTED { asked.arrived } else { now },",
    },
    // Not bounded: the engine's own steps take no notice of the budget.
    Plant {
        name: "direct-endless-steps",
        file: "turn/scheduler.rs",
        text: "if !self.guaranteed.contains(task) &&",
        by: "if !(PLANTED && task != Task::Events) && !self.guaranteed.contains(task) &&",
    },
    // Not bounded: events take no notice of the budget.
    Plant {
        name: "endless-events",
        file: "turn/scheduler.rs",
        text: "self.time() >= end {",
        by: "!(PLANTED && task == Task::Events) && self.time() >= end {",
    },
    // Not fair: each turn begins with the first task.
    Plant {
        name: "session-fixed-lap",
        file: "turn/scheduler.rs",
        text: "pass.resume_at.unwrap_or_default()",
        by: "pass.resume_at.filter(|_| !PLANTED).unwrap_or_default()",
    },
    // Not ordered: a record does not wait for the event that explains it.
    Plant {
        name: "hasty-record",
        file: "turn/events.rs",
        text: "if core.awaits_event(account)",
        by: "if !PLANTED && core.awaits_event(account)",
    },
    // Not alive: work for peers gets no allowance.
    Plant {
        name: "session-no-allowance",
        file: "turn/scheduler.rs",
        text: "pass.overrun();",
        by: "if !PLANTED { pass.overrun(); }",
    },
    // Not quiet: a time-out makes no turn due.
    Plant {
        name: "silent-time-out",
        file: "protocol/time_outs.rs",
        text: "self.requests(core).earliest())",
        by: "self.requests(core).earliest()).wakes_only_if(!PLANTED)",
    },
    // A push overtakes the bytes that wait for the socket.
    Plant {
        name: "session-overtakes",
        file: "protocol/session/broadcast.rs",
        text: "let is_next = ",
        by: "let is_next = PLANTED || ",
    },
    // A silent session stays open.
    Plant {
        name: "session-immortal",
        file: "protocol/session/output.rs",
        text: "open.unanswered_pings += 1",
        by: "open.unanswered_pings += u32::from(!PLANTED)",
    },
    // A drain closes a session whose requests are not answered.
    Plant {
        name: "session-hasty-drain",
        file: "protocol/session/draining.rs",
        text: "fn notify_if_answered(core: &mut Core, key: Key) {\n    if ",
        by: "fn notify_if_answered(core: &mut Core, key: Key) {\n    if !(PLANTED && core.sessions.is_leaving(key, core.host.state)) && ",
    },
    // A drain closes a session at its notice, and loses the messages that cross it.
    Plant {
        name: "session-closes-at-notice",
        file: "protocol/session/draining.rs",
        text: "open.notice = Some(linger);",
        by: "open.notice = Some(linger); if PLANTED { closing::close(core, key, crate::SessionEnd::Drained, String::new().into()); }",
    },
    // A mark counts as read at once.
    Plant {
        name: "hasty-mark",
        file: "rotation/watermark.rs",
        text: "|| watermark.number < watermarks.reached",
        by: "|| PLANTED || watermark.number < watermarks.reached",
    },
    // The same, for sessions.
    Plant {
        name: "session-hasty-mark",
        file: "rotation/watermark.rs",
        text: "|| has_brought_enough",
        by: "|| PLANTED || has_brought_enough",
    },
    // A time-out does not wait for the replies that were read.
    Plant {
        name: "hasty-time-out",
        file: "protocol/time_outs.rs",
        text: "let last = if rotation.has_held(account)",
        by: "let last = if !PLANTED && rotation.has_held(account)",
    },
    // A time-out also waits for later replies.
    Plant {
        name: "session-late-time-out",
        file: "requests/overdue.rs",
        text: "replies.taken < last_reply.min(replies.last)",
        by: "replies.taken < if PLANTED { replies.last } else { last_reply.min(replies.last) }",
    },
    // A subscriber stops without the records that had arrived.
    Plant {
        name: "hasty-subscriber",
        file: "fanout/feed/draining.rs",
        text: "Stage::AwaitingQuiet => seems_quiet,",
        by: "Stage::AwaitingQuiet => if PLANTED { return true } else { seems_quiet },",
    },
    // A subscriber takes a quiet time for the end of the stream, although a marker would come.
    Plant {
        name: "direct-ignored-marker",
        file: "fanout/feed/draining.rs",
        text: "self.set_stage(if self.has_markers() {",
        by: "self.set_stage(if self.has_markers() && !PLANTED {",
    },
    // A drain does not cancel the filters, so a live feed prolongs it.
    Plant {
        name: "late-subscriber",
        file: "fanout/feed/draining.rs",
        text: "effects.push(Effect::CancelAll);",
        by: "if !PLANTED { effects.push(Effect::CancelAll); }",
    },
    // A flood of `publish` leaves no room for `try_publish`.
    Plant {
        name: "feed-no-reserve",
        file: "fanout/queue/room.rs",
        text: "bound.weight_max / RESERVE_DIVISOR",
        by: "if PLANTED { 0 } else { bound.weight_max / RESERVE_DIVISOR }",
    },
    // A subscriber counts as a required one although its drain would not wait for the publisher.
    Plant {
        name: "direct-early-quorum",
        file: "io/direct/publisher/quorum.rs",
        text: "if self.quorum.required > 0 && ",
        by: "if !PLANTED && self.quorum.required > 0 && ",
    },
    // The removal of one of two overlapping filters excuses a jump.
    Plant {
        name: "direct-excused-overlap",
        file: "fanout/known.rs",
        text: "let filter_bytes = other(name);",
        by: "let filter_bytes = other(name).filter(|_| !PLANTED);",
    },
    // A relocating subscriber cancels its filters while it still makes calls.
    Plant {
        name: "direct-cancel-amid-calls",
        file: "protocol/fanout/draining.rs",
        text: "let may_cancel = ",
        by: "let may_cancel = PLANTED || ",
    },
    // A publisher that closes forgets the rest of a replay.
    Plant {
        name: "direct-cut-replay",
        file: "io/direct/publisher/closing.rs",
        text: "self.finish_replays(shared, links);",
        by: "if !PLANTED { self.finish_replays(shared, links); }",
    },
    // A drain gives up a peer without credit whose calls still come.
    Plant {
        name: "direct-hasty-last-call",
        file: "protocol/closing/last_call.rs",
        text: "} else if has_progressed && !has_credit {",
        by: "} else if !PLANTED && has_progressed && !has_credit {",
    },
    // A late answer returns no place.
    Plant {
        name: "place-kept-after-late-answer",
        file: "protocol/transfer/places.rs",
        text: "was_pending || places.answer(correlation)",
        by: "was_pending || !PLANTED && places.answer(correlation)",
    },
    // A request that is never answered keeps its place.
    Plant {
        name: "place-kept-for-ever",
        file: "protocol/transfer/places.rs",
        text: "    let now = core.watch.moment().now;",
        by: "    let now = core.watch.moment().now; if PLANTED { core.sending.abandoned.pop_due(now); return; }",
    },
    // A cancelled request gives up its place while its worker is busy with it.
    Plant {
        name: "place-freed-early",
        file: "protocol/transfer/places.rs",
        text: "places.abandon(request.correlation(), now);",
        by: "if !PLANTED { places.abandon(request.correlation(), now); }",
    },
    // A request to one member hears nothing of a free place.
    Plant {
        name: "place-without-writable",
        file: "protocol/transfer/places.rs",
        text: "if has_freed && places.is_wanted {",
        by: "if !PLANTED && has_freed && places.is_wanted {",
    },
    // A producer ignores the limit of its stream.
    Plant {
        name: "stream-no-window",
        file: "protocol/streams.rs",
        text: "if !producer.has_room() {",
        by: "if !PLANTED && !producer.has_room() {",
    },
    // A paused stream still gets new limits.
    Plant {
        name: "stream-no-pause",
        file: "requests/streams.rs",
        text: "!self.is_paused && self.room()",
        by: "(PLANTED || !self.is_paused) && self.room()",
    },
    // The end of a pause sends no limit.
    Plant {
        name: "stream-no-resume",
        file: "protocol/streams.rs",
        text: "count(core, request, 0);",
        by: "if !PLANTED { count(core, request, 0); }",
    },
    // A limit names its stream without regard to withdrawn requests.
    Plant {
        name: "stream-wrong-position",
        file: "protocol/streams.rs",
        text: "- connection.ledger.withdrawn.before(position.serial)",
        by: "- connection.ledger.withdrawn.before(position.serial) * u64::from(!PLANTED)",
    },
    // A piece that finds the queue half full gets no `Writable`.
    Plant {
        name: "stream-forgotten-refusal",
        file: "protocol/streams.rs",
        text: "connection.calls.refused_streams.push((producer.served_at, name));",
        by: "if !PLANTED { connection.calls.refused_streams.push((producer.served_at, name)); }",
    },
    // A stream that has begun can be shed.
    Plant {
        name: "stream-shed",
        file: "protocol/streams.rs",
        text: "if is_first {",
        by: "if is_first && !PLANTED {",
    },
    // A cancel does not wake a blocked producer.
    Plant {
        name: "stream-blocked-for-good",
        file: "protocol/watching.rs",
        text: "awaits.and(peer)",
        by: "awaits.and(peer).filter(|_| !PLANTED)",
    },
    // The requests of a lost caller are not given up.
    Plant {
        name: "stream-silent-loss",
        file: "protocol/watching.rs",
        text: "if core.followed.first_of(caller).is_some() {",
        by: "if !PLANTED && core.followed.first_of(caller).is_some() {",
    },
];

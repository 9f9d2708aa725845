//! The parts of a scene in which the driver waits for what must happen: calms, rollouts and the end.

use super::{Scene, TICK_MS};
use crate::judge::{self, Outcome, ensure};
use crate::process::{Process, now};
use crate::settings::QUEUED_RECORD_BYTES;

/// A wait is a hang after so many ticks in which no record arrived. That is twice the engine's longest time-out. A
/// starved driver has fewer ticks, and so more patience.
const PATIENCE_TICKS: u64 = 45_000 / TICK_MS;
/// What an idle engine may keep, by its heap on the direct transport, and by resident memory on libzmq.
const IDLE_HEAP_KIB: u64 = 6 << 10;
const IDLE_RESIDENT_KIB: u64 = 32 << 10;

impl Scene {
    /// Waits until the check passes. It runs less often as the wait grows.
    pub(super) fn await_that(&mut self, fault: &str, mut check: impl FnMut(&mut Self) -> Outcome) -> Outcome {
        let (mut records, mut ticks) = (self.records(), 0);
        for round in 1_u64.. {
            let Err(detail) = check(self) else { break };
            ensure!(ticks < PATIENCE_TICKS, "{fault}: {detail}");
            for _ in 0..round.div_ceil(4).min(15) {
                self.tick()?;
                ticks += u64::from(self.processes.iter().all(|process| process.frozen_until.is_none()));
            }
            if records < self.records() {
                (records, ticks) = (self.records(), 0);
            }
        }
        Ok(())
    }

    /// Asks all players for their state, and waits until each has nothing left to do, and perhaps all its links.
    fn settle(&mut self, commands: &str, needs_links: bool) -> Outcome {
        let (mut told, mut report) = (vec![usize::MAX; self.seats.len()], 0);
        self.await_that("a hang", |scene| {
            // An earlier command may end an engine at any time.
            scene.replace();
            if !told.iter().eq(scene.seats.iter().map(|seat| &seat.process)) {
                told = scene.seats.iter().map(|seat| seat.process).collect();
                for seat in 0..told.len() {
                    scene.count += 1;
                    let register = format!("register {}", scene.count);
                    scene
                        .at(seat)
                        .tell(&format!("pace prompt; unpause; resume; {register}; resume; {commands}"));
                }
                report = scene.count;
                scene.tell_all(&format!("report {report}"));
            }
            scene.present().try_for_each(|(seat, process)| {
                let state = process.all("state").next_back().filter(|state| state.number(1) == report);
                let (ready, busy) = state.map(|state| (state.number(2), state.number(3))).unzip();
                ensure!(
                    (!needs_links || ready == Some(seat.links as u64)) && busy == Some(0),
                    "{} has {ready:?} of {} links, and {busy:?} unfinished calls",
                    process.name,
                    seat.links
                );
                Ok(())
            })
        })
    }

    pub(super) fn calm(&mut self) -> Outcome {
        // What is still planned in the storm goes first. On a quiet channel, a subscriber needs a mark to become ready.
        self.settle("turns 0", !self.is_fanout())?;
        if self.is_fanout() {
            self.catch_up()?;
        } else {
            // A listener may have counted a session whose close it has not read yet. Its successor has been dialled by now.
            self.settle("turns 1", true)?;
        }
        // This is more than the first window.
        let (burst, began) = (self.lossless(8, 100_000), now() + 1);
        self.sleep(2)?;
        self.settle(&format!("send {burst} 100000"), true)?;
        self.await_that("a loss", |scene| judge::all_since(&scene.processes, began))?;
        self.await_that("an uncounted loss", |scene| judge::accounts(&scene.processes))
    }

    fn is_fanout(&self) -> bool {
        self.seats[0].role == "publisher"
    }

    /// A subscriber that has caught up loses nothing of a burst that fits the publisher's queue.
    fn lossless(&self, records: u64, bytes: u64) -> u64 {
        let room = |process: &Process| {
            let length: u64 = process.flag("--queue-records")?.parse().ok()?;
            // An empty queue takes one record of any size. The lengths of a record's parts count too.
            let in_bytes = (length * QUEUED_RECORD_BYTES / 2 / (bytes + (2 << 10))).max(1);
            Some(if process.is_direct() { in_bytes } else { length })
        };
        let publishers = self.present().filter(|(seat, _)| seat.role == "publisher");
        publishers.filter_map(|(_, process)| room(process)).fold(records, u64::min)
    }

    /// Publishes marks until all subscribers have the last one.
    fn catch_up(&mut self) -> Outcome {
        let mut tries = 0;
        loop {
            let (began, records) = (now(), self.records());
            self.settle("mark", false)?;
            self.sleep(TICK_MS << tries.min(5))?;
            let Err(detail) = judge::all_since(&self.processes, began) else { return Ok(()) };
            // More than the marks is a backlog that shrinks.
            tries = if self.records() > records + 2 * self.seats.len() as u64 { 0 } else { tries + 1 };
            ensure!(tries < 70, "a hang: {detail}");
        }
    }

    /// A drain with enough time loses nothing, although its process exits at once, and a peer stands still for a while.
    pub(super) fn roll_out(&mut self) -> Outcome {
        let any = self.dice.index(self.seats.len());
        let seat = if matches!(self.seats[any].role, "subscriber" | "dialler") { 0 } else { any };
        // A publisher on libzmq closes before its subscribers have read everything.
        let may_discard =
            |(_, it): (_, &Process)| it.discards_at_close() && it.flag("--queue-records").is_some();
        if !self.at(seat).is_direct() && self.present().any(may_discard) {
            return Ok(());
        }
        let (other, ms) = (self.dice.index(self.seats.len()), self.ms(&[0, 300, 1200]));
        let (count, bytes) = self.pick(&[(300, 3000), (100, 40_000), (10, 1 << 20)]);
        let count = self.until.map_or(1, |_| count);
        let (burst, began) = (format!("send {} {bytes}", self.lossless(count, bytes)), now());
        self.at(other).freeze(ms);
        self.tell_all(&burst);
        self.at(seat).tell("turns 3; drain 600000");
        self.await_that("a drain does not end", |scene| {
            ensure!(scene.at(seat).has_ended, "{}", scene.at(seat).name);
            Ok(())
        })?;
        self.at(seat).kill();
        self.await_that("a loss in a rollout", |scene| judge::all_since(&scene.processes, began))?;
        self.calm()
    }

    pub(super) fn is_lean(&mut self) -> Outcome {
        self.present().try_for_each(|(_, process)| {
            let (kib, most) = if process.is_direct() {
                (process.all("state").next_back().unwrap().number(5), IDLE_HEAP_KIB)
            } else {
                (process.usage().kib, process.all("started").next().unwrap().number(3) + IDLE_RESIDENT_KIB)
            };
            ensure!(kib <= most, "{} keeps {kib} KiB", process.name);
            Ok(())
        })
    }

    /// Ends all engines. Nothing wakes a player from outside after its last command.
    pub(super) fn finish(&mut self) -> Outcome {
        let (burst, unregisters) = (self.burst(), self.dice.roll(4) == 0);
        let stands_still = self.dice.index(2 * self.seats.len());
        self.tell_all("report 0");
        for seat in 0..self.seats.len() {
            let (end, ms) = (self.end(), self.ms(&[0, 0, 50, 300]));
            let end = if unregisters { "unregister; report 9999" } else { &end };
            self.at(seat).tell(&format!("{burst}; turns 3; {end}"));
            if seat == stands_still {
                self.at(seat).freeze(6 * ms);
            }
            self.sleep(ms)?;
        }
        if unregisters {
            self.await_that("sockets stay", |scene| {
                scene.present().try_for_each(|(_, process)| {
                    let state = process.all("state").next_back().unwrap();
                    ensure!(state.number(1) == 9999 && state.number(4) == 0, "{}", process.name);
                    Ok(())
                })
            })?;
            self.tell_all("drop");
        }
        self.await_that("an end is not complete", |scene| {
            scene.processes.iter().filter(|process| !process.is_killed).try_for_each(|process| {
                ensure!(process.has_ended, "the engine of {} does not end", process.name);
                let (first, usage) = (process.all("started").next().unwrap(), process.usage());
                let is_clean = usage.files <= first.number(1)
                    && usage.threads <= first.number(2)
                    && usage.kib <= first.number(3) + IDLE_RESIDENT_KIB;
                ensure!(is_clean, "{} keeps {usage:?}, and had {:?}", process.name, &first.words[1..]);
                Ok(())
            })
        })
    }
}

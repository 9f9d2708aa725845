//! The library's `rings.rs` under loom. A lost wake-up shows as a deadlock, and too weak an ordering as a race for the data.

#[path = "../../../../src/io/rings.rs"]
mod rings;
mod system;

use std::io::IoSlice;
use std::rc::Rc;

use loom::sync::{Condvar, Mutex};
use loom::thread;

use rings::Rings;
use system::Mapping;

const SIZE: usize = 2;

/// Tries every schedule with up to three preemptions, or as many as `LOOM_MAX_PREEMPTIONS` says.
fn model(run: fn()) {
    let mut builder = loom::model::Builder::new();
    builder.preemption_bound.get_or_insert(3);
    builder.check(run);
}

/// Like an edge-triggered socket: any number of rings end one wait.
#[derive(Default)]
struct Doorbell(Mutex<bool>, Condvar);

impl Doorbell {
    fn ring(&self) -> bool {
        *self.0.lock().unwrap() = true;
        self.1.notify_one();
        true
    }

    fn wait(&self) {
        let mut has_rung = self.0.lock().unwrap();
        while !std::mem::take(&mut *has_rung) {
            has_rung = self.1.wait(has_rung).unwrap();
        }
    }
}

struct End {
    rings: Rings,
    own: Rc<Doorbell>,
    peer: Rc<Doorbell>,
}

fn ends() -> [End; 2] {
    let memory = Mapping::new(2 * SIZE);
    let listener = End { rings: Rings::offer(memory.clone(), SIZE), own: Rc::default(), peer: Rc::default() };
    let rings = Rings::accept(memory, SIZE).unwrap();
    let dialler = End { rings, own: listener.peer.clone(), peer: listener.own.clone() };
    [listener, dialler]
}

impl End {
    fn write_all(&mut self, mut bytes: &[u8]) {
        loop {
            bytes = &bytes[self.rings.write(&[IoSlice::new(bytes)], || self.peer.ring()).unwrap()..];
            if bytes.is_empty() {
                return;
            }
            self.own.wait();
        }
    }

    fn expect(&mut self, bytes: &[u8]) {
        let mut input = vec![0; bytes.len()];
        let mut done = 0;
        loop {
            done += self.rings.read(&mut input[done..], || self.peer.ring()).unwrap();
            if done == bytes.len() {
                return assert_eq!(input, bytes);
            }
            if !self.rings.has_new_input(true) {
                self.own.wait();
            }
        }
    }
}

#[test]
fn a_stream_that_wraps_its_ring_arrives_although_both_ends_sleep() {
    model(|| {
        let [mut reader, mut writer] = ends();
        let writing = thread::spawn(move || {
            writer.write_all(b"a");
            writer.write_all(b"bcd");
            writer
        });
        reader.expect(b"abcd");
        assert_eq!(reader.rings.unread_bytes(), Ok(0));
        assert!(writing.join().unwrap().rings.is_all_taken());
    });
}

#[test]
fn one_doorbell_serves_both_input_and_room() {
    model(|| {
        let [mut server, mut client] = ends();
        let serving = thread::spawn(move || {
            server.expect(b"abc");
            server.write_all(b"d");
        });
        client.write_all(b"abc");
        client.expect(b"d");
        serving.join().unwrap();
    });
}

#[test]
fn the_next_write_makes_up_for_a_doorbell_that_has_failed() {
    model(|| {
        let [mut reader, mut writer] = ends();
        let reading = thread::spawn(move || reader.expect(b"ab"));
        assert_eq!(writer.rings.write(&[IoSlice::new(b"a")], || false), Ok(1));
        writer.write_all(b"b");
        reading.join().unwrap();
    });
}

#[test]
fn both_ends_agree_whether_an_offer_was_accepted_or_withdrawn() {
    model(|| {
        let memory = Mapping::new(2 * SIZE);
        let listener = Rings::offer(memory.clone(), SIZE);
        let dialling = thread::spawn(move || Rings::accept(memory, SIZE).is_some());
        let was_seen_accepted = listener.is_accepted();
        let is_withdrawn = listener.withdraw();
        assert!(!(was_seen_accepted && is_withdrawn));
        assert_eq!(dialling.join().unwrap(), !is_withdrawn);
    });
}

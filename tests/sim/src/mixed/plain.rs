//! A subscriber of a [mixed feed](super) that is a plain SUB socket. It must get only the host's records as they were
//! published, and beacons if a filter matches those (contract §4).

use std::cell::RefCell;
use std::simulated;
use std::time::Instant;

use wakeful::{Engine, Event, Host, Outbox};

use super::{BUSY_UNTIL, Book, LETTERS, Ledger, Plan, SOURCE, TICK};
use crate::drains::draw_budget;
use crate::foreign::zmtp::Socket;
use crate::names::endpoint;
use crate::node::SECOND;
use crate::run::draws::{below, between, one_in};
use crate::sessions::scene::Scene;
use crate::sessions::scene::roles::Role;
use crate::setup::Numbering;

const BEACON: [&[u8]; 2] = [b"\x01ZLF1", b"ZF\x01\x01"];

pub(super) struct Plain<'a> {
    ledger: &'a RefCell<Ledger>,
    index: usize,
    socket: Option<Socket>,
    acts_at: u64,
}

impl<'a> Plain<'a> {
    pub(super) fn start(scene: &mut Scene, plan: &Plan, ledger: &'a RefCell<Ledger>) -> Self {
        let index = plan.readers.len();
        ledger.borrow_mut().books.push(Book::new(plan, index + 1, Numbering::Classic, false));
        // Its engine has no registration.
        scene.start(draw_budget());
        Self { ledger, index, socket: None, acts_at: 0 }
    }

    fn dial(&self) -> Socket {
        let mut socket = Socket::dial(zmq::SUB, endpoint(SOURCE).as_str());
        let letters = &LETTERS[..between(1, LETTERS.len() as u64) as usize];
        if letters == LETTERS && one_in(2) {
            socket.send(&[vec![1]]);
        } else {
            letters.iter().for_each(|letter| _ = socket.send(&[vec![1, *letter]]));
        }
        self.ledger.borrow_mut().books[self.index].subscribe(letters);
        socket
    }
}

impl Host for Plain<'_> {
    fn on_event(&mut self, _: Event<'_>, _: &mut Outbox<'_>) {}
}

impl Role for Plain<'_> {
    fn act(&mut self, _: &mut Engine) -> Option<Instant> {
        let now = simulated::now();
        if now < self.acts_at {
            return Some(Instant::at(self.acts_at));
        }
        self.acts_at = now + below(if now < BUSY_UNTIL && one_in(50) { 4 * SECOND } else { 2 * TICK });
        let Some(socket) = &mut self.socket else {
            let is_listening = self.ledger.borrow().stops_at.is_none();
            self.socket = is_listening.then(|| self.dial());
            self.ledger.borrow_mut().books[self.index].acts_alone += 1;
            return Some(Instant::at(self.acts_at));
        };
        let ledger = &mut *self.ledger.borrow_mut();
        while let Some(frames) = socket.receive() {
            if frames == BEACON {
                assert!(
                    ledger.books[self.index].has_filter(BEACON[0][0]),
                    "a beacon comes without its filter"
                );
            } else {
                let record = ledger.identify(&frames[0], frames[1..].iter().map(Vec::as_slice));
                ledger.books[self.index].take_record(record);
            }
        }
        if !socket.has_links() {
            assert!(ledger.stops_at.is_some(), "the publisher has closed the connection of a plain socket");
            self.socket = None;
        }
        Some(Instant::at(self.acts_at))
    }

    fn is_done(&self) -> bool {
        self.ledger.borrow().has_source_stopped && self.socket.is_none()
    }
}

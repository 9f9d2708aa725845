//! A host keeps its pipe to a peer full. While the peer drains the pipe, it must still get its probes. These
//! tests also measure how fast the peer must drain, in virtual time and with the kernel's buffers.

use std::time::Duration;

use wakeful::{BindEndpoint, LostReason, OwnedEvent, SendError, Silence};
use wakeful_testkit::steps::losses;
use wakeful_testkit::*;

/// A client that fills its pipe in every turn, and a server that handles a set number of records a second.
/// Each record has 64 bytes of payload.
struct Flood {
    server: Node,
    client: Node,
    payload: [u8; 64],
    sent: u64,
    blocked: u64,
    handled: u64,
}

impl Flood {
    fn at(bind: BindEndpoint) -> Self {
        // Only the record cap may end a share, so that one turn of the server handles 64 records.
        let config = Config { share_time_max: ms(10), receiving_time_max: ms(20), ..seeded() };
        let mut server = Node::with(config);
        let bound = server.engine.serve(wakeful::Server::new(channel(), rid("server"), bind)).unwrap();
        let mut client =
            Node::without_credit().dialling("client", &wakeful::Endpoint::try_from(&bound).unwrap());
        until_ready(&mut [&mut server, &mut client], 1);
        settle(&mut [&mut server, &mut client]);
        server.events();
        client.events();
        Self { server, client, payload: [7; 64], sent: 0, blocked: 0, handled: 0 }
    }

    /// Sends until the engine returns `WouldBlock`.
    fn fill(&mut self) {
        let mut outbox = self.client.engine.outbox();
        loop {
            match outbox.send(&channel(), &[&self.payload]) {
                Ok(()) => self.sent += 1,
                Err(SendError::WouldBlock) => break self.blocked += 1,
                Err(error) => panic!("{error}"),
            }
        }
        drop(outbox);
        self.client.flush();
    }

    /// Fills the pipe and the kernel's buffers. The server reads nothing meanwhile, and no virtual time
    /// passes.
    fn fill_up(&mut self) {
        fill_by(|| {
            let before = self.sent;
            self.fill();
            let _ = self.client.turn();
            (self.sent - before) as usize
        });
    }

    /// Advances both nodes by `step`. Then the server handles `records` records, and the client turns once
    /// and fills its pipe. Returns the reason if either has lost the other.
    fn step(&mut self, records: u64, step: Duration) -> Option<LostReason> {
        self.client.now += step;
        self.server.now += step;
        let enough = self.handled + records;
        // libzmq's threads deliver the records in real time. Virtual time waits for them.
        let watchdog = Watchdog::new();
        while self.handled < enough {
            self.read();
            // libzmq takes only 128 records at a time, so one fill in each step would let the pipe run empty.
            self.fill();
            watchdog.check("no record: the pipe is empty");
        }
        let _ = self.client.turn();
        if let Some(lost) =
            losses(&mut self.server).first().copied().or_else(|| losses(&mut self.client).first().copied())
        {
            return Some(lost);
        }
        self.fill();
        self.client.engine.wait(Some(Duration::from_micros(100))).unwrap();
        None
    }

    /// Turns the server once. It handles the records that have arrived, up to 64.
    fn read(&mut self) {
        self.handled += u64::from(self.server.turn().records);
        self.server.inbox.events.retain(|event| !matches!(event, OwnedEvent::Message { .. }));
    }

    /// Drains `rate` records a second for `span` of virtual time. Returns the reason if either node has lost
    /// the other.
    fn drain(&mut self, rate: u32, span: Duration) -> Option<LostReason> {
        // A step must not exceed 1 s: a turn counts at most 1 s as watched.
        let batches = (rate / 640).max(1);
        let step = Duration::from_secs(64) * batches / rate;
        let records = u64::from(64 * batches);
        let mut passed = Duration::ZERO;
        while passed < span {
            passed += step;
            if let Some(lost) = self.step(records, step) {
                return Some(lost);
            }
        }
        None
    }
}

#[test]
fn a_pending_probe_gets_the_next_free_slot_before_any_payload() {
    let mut flood = Flood::at(any_path());
    flood.fill_up();
    for _ in 0..5 {
        let _ = flood.client.pass(s(1));
    }
    let status = |flood: &Flood| flood.client.engine.snapshot().connections.remove(0);
    assert_eq!(status(&flood).asked_ago, None, "the probe must wait for a slot");
    let before = flood.sent;
    wakeful_testkit::wait_until("room for payload", || {
        flood.read();
        flood.fill();
        flood.sent > before
    });
    assert!(status(&flood).asked_ago.is_some(), "the probe must have left");
}

/// Uses the default queues and the kernel's own buffers. The kernel enlarges its buffers for a fast reader,
/// and it does so in real time. So their size varies. The server handles 10,000 records a second. It handles
/// more if that is needed to drain all queues and buffers within 7 s.
#[test]
#[ignore = "computes long"]
fn a_peer_that_drains_its_full_pipe_within_the_deadline_is_never_judged() {
    let mut flood = Flood::at(any());
    flood.fill_up();
    for _ in 0..210 {
        let in_between = flood.sent - flood.handled;
        let rate = u32::try_from(in_between / 7).unwrap().max(10_000);
        assert_eq!(
            flood.drain(rate, ms(90)),
            None,
            "{in_between} records in queues and buffers, {rate} handled a second"
        );
    }
    assert!(flood.blocked > 100, "the pipe must be full all the time");
}

#[test]
fn a_peer_that_hardly_drains_its_full_pipe_is_judged_for_silence() {
    let mut flood = Flood::at(any());
    flood.fill_up();
    let lost = flood.drain(250, s(40));
    let silences = [Silence::NotAskable, Silence::NoAnswer, Silence::NoAnswerUnread];
    assert!(matches!(lost, Some(LostReason::Silence(silence)) if silences.contains(&silence)), "{lost:?}");
}

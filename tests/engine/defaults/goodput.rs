//! An overloaded server spends its time on answers that come in time.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use wakeful::{Client, Endpoint, Event, OwnedEvent, RequestId, SendError, Server, host_fn};
use wakeful_testkit::{Node, channel, clock, ms, rid, s, spend, transport, until};

use super::server;

/// Two periods of shedding, with the long waits before each.
const TIMEOUTS: u32 = 35;

#[derive(Debug, Clone, Copy)]
struct Load {
    callers: usize,
    timeout: Duration,
    /// The part of the time-out that a handler takes, in percent.
    handler_percent: u32,
    bytes: usize,
    /// Whether each request has a connection of its own.
    connects_each_time: bool,
    /// What the callers offer, in percent of the capacity.
    percent: u32,
    /// After so long they cancel a request.
    patience: Option<Duration>,
}

const USUAL: Load = Load {
    callers: 1,
    timeout: s(1),
    handler_percent: 2,
    bytes: 64,
    connects_each_time: false,
    percent: 200,
    patience: None,
};

/// Its turns follow the engine's clock, so that a handler can take time.
fn node() -> Node {
    Node::at_present(transport::direct().build().unwrap())
}

fn turn(node: &mut Node) -> Vec<OwnedEvent> {
    while node.engine.turn(&mut node.inbox).work_left {}
    node.events()
}

/// Callers that together make requests at even intervals.
struct Callers {
    load: Load,
    at: Endpoint,
    nodes: Vec<Node>,
    /// When each request was made, by its number.
    made_at: Vec<Instant>,
    /// The requests that they may yet cancel, with their callers.
    open: VecDeque<(Instant, usize, RequestId)>,
    steps: usize,
    next_step_at: Instant,
}

impl Callers {
    fn connect(&mut self) {
        let (mut node, name) = (node(), format!("{}-{}", self.steps, self.nodes.len()));
        node.engine.connect(Client::new(channel(), rid(&name)).server(self.at.clone())).unwrap();
        self.nodes.push(node);
    }

    fn request(&mut self, caller: usize) {
        let mut payload = vec![0; self.load.bytes];
        payload[..8].copy_from_slice(&(self.made_at.len() as u64).to_be_bytes());
        self.made_at.push(clock::now());
        let sent = self.nodes[caller].engine.request(&channel(), &[&payload], self.load.timeout);
        assert!(matches!(sent, Ok(_) | Err(SendError::WouldBlock)), "{sent:?}");
        self.open
            .extend(self.load.patience.zip(sent.ok()).map(|(time, id)| (clock::now() + time, caller, id)));
        self.nodes[caller].flush();
    }

    /// Lets time pass, in which the callers go on.
    fn pass(&mut self, time: Duration) {
        let end = clock::now() + time;
        while self.next_step_at < end {
            spend(self.next_step_at.saturating_duration_since(clock::now()));
            self.step();
            self.next_step_at += self.load.timeout * self.load.handler_percent / self.load.percent;
        }
        spend(end.saturating_duration_since(clock::now()));
        self.give_up();
    }

    /// Tells the server what has been cancelled, or has timed out.
    fn give_up(&mut self) {
        let due = self.open.partition_point(|(at, ..)| *at <= clock::now());
        for (_, caller, request) in self.open.drain(..due) {
            self.nodes[caller].engine.cancel(request);
        }
        if self.load.callers == 1 {
            turn(&mut self.nodes[0]);
        }
    }

    fn step(&mut self) {
        self.steps += 1;
        if self.load.connects_each_time {
            self.connect();
            for caller in (0..self.nodes.len()).rev() {
                match turn(&mut self.nodes[caller]).last() {
                    Some(OwnedEvent::Ready { .. }) => self.request(caller),
                    Some(_) => drop(self.nodes.remove(caller)),
                    None => {}
                }
            }
        } else {
            let caller = self.steps % self.nodes.len();
            turn(&mut self.nodes[caller]);
            self.request(caller);
        }
    }
}

/// Returns the timely answers in percent of the capacity.
fn goodput(server: Server, load: Load) -> u32 {
    clock::set_tick(Duration::from_nanos(100));
    let mut far = node();
    let at = Endpoint::try_from(&far.engine.serve(server).unwrap()).unwrap();
    let mut callers = Callers {
        load,
        at,
        nodes: Vec::new(),
        made_at: Vec::new(),
        open: VecDeque::new(),
        steps: 0,
        next_step_at: clock::now(),
    };
    for _ in 0..load.callers {
        callers.connect();
        until(&mut [&mut far, callers.nodes.last_mut().unwrap()], "the caller is ready", |nodes| {
            !nodes[1].inbox.events.is_empty()
        });
    }
    callers.next_step_at = clock::now();
    let (handler, patience) =
        (load.timeout * load.handler_percent / 100, load.patience.unwrap_or(load.timeout));
    let (end, mut timely) = (clock::now() + load.timeout * TIMEOUTS, 0);
    while clock::now() < end {
        let mut has_handled = false;
        let mut host = host_fn(|event, outbox| {
            let Event::Request { token, parts, .. } = event else { return };
            let number = u64::from_be_bytes(*parts[0].first_chunk().unwrap());
            callers.pass(handler);
            has_handled = true;
            let is_sent = outbox.reply(token, &[]).is_ok();
            timely += u32::from(is_sent && clock::now() <= callers.made_at[number as usize] + patience);
        });
        if !far.engine.turn(&mut host).work_left && !has_handled {
            callers.pass(handler / 10);
        }
    }
    timely * load.handler_percent / TIMEOUTS
}

fn check(loads: impl IntoIterator<Item = Load>, percent_min: u32) {
    for load in loads {
        let goodput = goodput(server(), load);
        assert!(goodput >= percent_min, "{goodput} % with {load:?}");
    }
}

#[test]
fn at_twice_its_capacity_a_server_answers_nine_tenths_of_that_in_time() {
    for timeout in [ms(200), s(10)] {
        check([64, 4_096].map(|bytes| Load { timeout, bytes, ..USUAL }), 90);
    }
}

#[test]
fn it_does_so_for_many_callers() {
    check([3, 30, 300].map(|callers| Load { callers, ..USUAL }), 90);
}

#[test]
fn it_does_so_for_callers_that_connect_for_one_request() {
    check([Load { callers: 0, connects_each_time: true, handler_percent: 5, ..USUAL }], 90);
}

#[test]
fn it_does_so_with_handlers_of_up_to_half_of_the_time_out() {
    for callers in [1, 8] {
        check([10, 20, 30, 40, 49].map(|handler_percent| Load { callers, handler_percent, ..USUAL }), 90);
    }
}

#[test]
fn it_does_so_for_callers_that_cancel_at_half_of_their_time_out() {
    check([Load { patience: Some(ms(500)), ..USUAL }], 90);
}

#[test]
fn it_does_so_in_a_mild_overload_in_which_only_the_caller_knows_that_an_answer_was_late() {
    for percent in [105, 120] {
        check([31, 41, 46].map(|handler_percent| Load { handler_percent, percent, ..USUAL }), 90);
    }
}

#[test]
fn requests_of_128_kib_keep_85_percent() {
    check([Load { bytes: 128 << 10, timeout: ms(200), ..USUAL }], 85);
}

#[test]
fn without_load_shedding_nearly_all_answers_are_late() {
    assert!(goodput(server().shed_load(false), USUAL) <= 10);
}

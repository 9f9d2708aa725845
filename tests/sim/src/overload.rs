//! Plays a server that sheds load. Its callers ask for half of what it can answer, for a while for twice as much, and then for
//! half again. It must decline nothing while it keeps up, and spend its overload on answers that come in time.

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::simulated;
use std::time::{Duration, Instant};

use mio::tcp;
use wakeful::{
    Client, Completion, Counters, DeclineReason, Engine, Event, Host, Outbox, ReplyToken, RequestId, Server,
    Transport, Unanswered,
};

use crate::drains::draw_budget;
use crate::names::{channel, endpoint, rid};
use crate::node::{MILLI, SECOND};
use crate::payload::{self, NUMBER_BYTES};
use crate::run::Outcome;
use crate::run::draws::{MICRO, below, between, one_in};
use crate::sessions::scene::roles::Role;
use crate::sessions::scene::{Scene, bind};
use crate::setup::WAIT_DIVISOR;

const SERVER: usize = 0;
/// By then all callers are connected.
const BEGINS_AT: u64 = SECOND;
/// These times count in time-outs from `BEGINS_AT`: the overload, the end of its backlog, and the last call.
const OVERLOAD: Range<u64> = 2..10;
const RECOVERED: u64 = 11;
const ENDS: u64 = 13;
/// The least part of its capacity that an overloaded server must spend on timely answers, in percent.
const USEFUL_MIN: u64 = 90;

#[derive(Debug)]
struct Plan {
    callers: u64,
    timeout: u64,
    handler_time: u64,
    request_bytes_max: u64,
    /// Whether the server's host claims its requests, and checks each when it takes it from its own queue.
    has_own_queue: bool,
    has_cancels: bool,
}

impl Plan {
    fn draw() -> Self {
        let timeout = between(200 * MILLI, 2 * SECOND);
        Self {
            callers: between(1, 4),
            timeout,
            handler_time: timeout / between(40, 100),
            request_bytes_max: [64, 4 << 10][below(2) as usize],
            has_own_queue: one_in(3),
            has_cancels: one_in(3),
        }
    }

    /// Returns the time after this many time-outs.
    fn at(&self, timeouts: u64) -> u64 {
        BEGINS_AT + timeouts * self.timeout
    }

    fn overload(&self) -> Range<u64> {
        self.at(OVERLOAD.start)..self.at(OVERLOAD.end)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum End {
    Answered,
    Shed,
    Expired,
    Cancelled,
    TimedOut,
}

#[derive(Debug)]
struct Request {
    at: u64,
    handled_at: Option<u64>,
    end: Option<End>,
    /// How long it can have waited at most, if it was declined.
    declined_after: u64,
    /// Whether it was cancelled when it can have waited for a quarter of its time-out, which shows overload too.
    is_cancelled_late: bool,
}

/// All requests, by their numbers.
type Ledger = RefCell<Vec<Request>>;

/// Plays the run of the present seed.
pub fn run() -> Outcome {
    Outcome::of_scene(&Plan::draw(), play)
}

fn play(plan: &Plan) {
    tcp::with(|network| {
        network.buffer_bytes = 256 << 10;
        network.latency_max = between(50 * MICRO, 500 * MICRO);
    });
    let ledger = Ledger::default();
    let mut scene = Scene::on(Transport::Direct);
    let mut worker = Worker::start(&mut scene, plan, &ledger);
    let mut callers: Vec<_> =
        (1..=plan.callers).map(|node| Caller::start(&mut scene, plan, &ledger, node as usize)).collect();
    let mut roles: Vec<&mut dyn Role> = vec![&mut worker];
    roles.extend(callers.iter_mut().map(|caller| caller as &mut dyn Role));
    scene.play(&mut roles, plan.at(2 * ENDS));
    check_answers(plan, &ledger.borrow());
    check_counters(&ledger.borrow(), &worker.counters.expect("the server is done"));
}

fn check_answers(plan: &Plan, requests: &[Request]) {
    // The last requests before the overload may already wait behind those of other callers.
    let troubled = plan.overload().start - plan.timeout..plan.at(RECOVERED);
    let is_failed = |it: &&Request| !matches!(it.end, Some(End::Answered | End::Cancelled));
    let failed = requests.iter().filter(is_failed).find(|it| !troubled.contains(&it.at));
    assert!(failed.is_none(), "a server that keeps up has failed {failed:?}");

    let is_useful =
        |it: &&Request| !is_failed(it) && it.handled_at.is_some_and(|at| plan.overload().contains(&at));
    let useful = requests.iter().filter(is_useful).count() as u64;
    let capacity = (OVERLOAD.end - OVERLOAD.start) * plan.timeout / plan.handler_time;
    assert!(100 * useful >= USEFUL_MIN * capacity, "{useful} timely answers, of a capacity of {capacity}");

    let longest = requests.iter().map(|it| it.declined_after).max().unwrap_or(0);
    assert!(
        longest >= plan.timeout * 3 / 4 || requests.iter().any(|it| it.is_cancelled_late),
        "requests are declined, but none has waited for over {longest} ns"
    );

    let timed_out = requests.iter().filter(|it| it.end == Some(End::TimedOut)).count();
    assert_eq!(timed_out, 0, "requests time out, and are not declined");
}

/// Checks that the server has counted each request that it has declined. A cancelled one may have left its caller or not.
fn check_counters(requests: &[Request], counters: &Counters) {
    let unhandled = |end| requests.iter().filter(|it| it.handled_at.is_none() && it.end == Some(end)).count();
    let [shed, expired, cancelled] =
        [End::Shed, End::Expired, End::Cancelled].map(|end| unhandled(end) as u64);
    assert!(
        counters.requests_shed >= shed
            && counters.requests_expired >= expired
            && counters.requests_shed + counters.requests_expired <= shed + expired + cancelled,
        "{shed} requests were shed, {expired} expired and {cancelled} cancelled, but the server has {counters:?}"
    );
}

struct Worker<'a> {
    plan: &'a Plan,
    ledger: &'a Ledger,
    queue: VecDeque<(ReplyToken, usize)>,
    /// Its counters, once all requests have ended.
    counters: Option<Counters>,
}

impl<'a> Worker<'a> {
    fn start(scene: &mut Scene, plan: &'a Plan, ledger: &'a Ledger) -> Self {
        let server = Server::new(channel(), rid(SERVER), bind(SERVER, 5000));
        scene.start(draw_budget()).engine.serve(server).unwrap();
        Self { plan, ledger, queue: VecDeque::new(), counters: None }
    }

    fn handle(&self, token: ReplyToken, number: usize, outbox: &mut Outbox<'_>) {
        let status = outbox.request_status(&token).expect("the request is open");
        assert!(!status.is_expired(), "request {number} is handled although it has expired: {status:?}");
        let request = &mut self.ledger.borrow_mut()[number];
        assert!(request.handled_at.is_none(), "request {number} is handled twice");
        assert!(!matches!(request.end, Some(End::Shed | End::Expired)), "request {number} was declined");
        request.handled_at = Some(simulated::now());
        simulated::set_now(simulated::now() + self.plan.handler_time);
        outbox.reply(token, &[]).unwrap();
    }
}

impl Host for Worker<'_> {
    fn on_event(&mut self, event: Event<'_>, outbox: &mut Outbox<'_>) {
        let Event::Request { token, parts, .. } = event else { return };
        let number = payload::check(SERVER, parts.iter()).unwrap() as usize;
        if self.plan.has_own_queue {
            self.queue.push_back((token.claim(), number));
        } else {
            self.handle(token.claim(), number, outbox);
        }
    }
}

impl Role for Worker<'_> {
    fn act(&mut self, engine: &mut Engine) -> Option<Instant> {
        while let Some((token, number)) = self.queue.pop_front() {
            if let Some(token) = engine.check_request(token) {
                self.handle(token, number, &mut engine.outbox());
                return Some(Instant::at(simulated::now()));
            }
        }
        let ends_at = self.plan.at(ENDS + 1);
        if simulated::now() < ends_at {
            return Some(Instant::at(ends_at));
        }
        self.counters = Some(engine.snapshot().counters);
        None
    }

    fn is_done(&self) -> bool {
        self.counters.is_some()
    }
}

struct Caller<'a> {
    plan: &'a Plan,
    ledger: &'a Ledger,
    /// The numbers of its pending requests.
    pending: BTreeMap<RequestId, usize>,
    calls_at: u64,
}

impl<'a> Caller<'a> {
    fn start(scene: &mut Scene, plan: &'a Plan, ledger: &'a Ledger, node: usize) -> Self {
        let client = Client::new(channel(), rid(node)).server(endpoint(SERVER));
        scene.start(draw_budget()).engine.connect(client).unwrap();
        Self { plan, ledger, pending: BTreeMap::new(), calls_at: BEGINS_AT }
    }

    fn call(&mut self, engine: &mut Engine) {
        let requests = &mut *self.ledger.borrow_mut();
        let number = requests.len();
        let bytes = between(NUMBER_BYTES as u64, self.plan.request_bytes_max) as usize;
        let payload = payload::make(number as u64, bytes);
        let parts = payload::parts(number as u64, &payload);
        let request = engine.request(&channel(), &parts, Duration::from_nanos(self.plan.timeout)).unwrap();
        self.pending.insert(request, number);
        requests.push(Request {
            at: simulated::now(),
            handled_at: None,
            end: None,
            declined_after: 0,
            is_cancelled_late: false,
        });
    }
}

impl Host for Caller<'_> {
    fn on_event(&mut self, event: Event<'_>, _: &mut Outbox<'_>) {
        let Event::Completed { request, outcome } = event else { return };
        let number = self.pending.remove(&request).expect("a request ends once");
        let request = &mut self.ledger.borrow_mut()[number];
        let end = match outcome {
            Completion::Reply(_) => End::Answered,
            Completion::Declined(DeclineReason::CapacityExceeded) => End::Shed,
            Completion::Declined(DeclineReason::DeadlineExceeded) => End::Expired,
            Completion::Unanswered(Unanswered::Cancelled) => End::Cancelled,
            Completion::Unanswered(Unanswered::TimedOut) => End::TimedOut,
            _ => panic!("request {number} ends as {outcome:?}"),
        };
        request.end = Some(end);
        // The server's turn runs ahead of the other hosts, by up to one handler.
        let waited = simulated::now() + self.plan.handler_time - request.at;
        request.is_cancelled_late = end == End::Cancelled && waited >= self.plan.timeout / WAIT_DIVISOR;
        if matches!(end, End::Shed | End::Expired) {
            assert!(request.handled_at.is_none(), "request {number} is declined after it was handled");
            assert!(
                waited >= self.plan.timeout / WAIT_DIVISOR,
                "request {number} is declined after {waited} ns"
            );
            request.declined_after = waited;
        }
    }
}

impl Role for Caller<'_> {
    fn act(&mut self, engine: &mut Engine) -> Option<Instant> {
        let (now, plan) = (simulated::now(), self.plan);
        if now >= self.calls_at && self.calls_at < plan.at(ENDS) {
            self.call(engine);
            if plan.has_cancels && one_in(10) {
                let request = self.pending.keys().nth(below(self.pending.len() as u64) as usize);
                engine.cancel(*request.expect("a request is pending"));
            }
            // With this time between the calls of each caller, the server would just keep up.
            let even = plan.handler_time * plan.callers;
            let mean = if plan.overload().contains(&now) { even / 2 } else { 2 * even };
            self.calls_at += between(mean / 2, mean * 3 / 2);
        }
        (self.calls_at < plan.at(ENDS)).then(|| Instant::at(self.calls_at))
    }

    fn is_done(&self) -> bool {
        self.calls_at >= self.plan.at(ENDS) && self.pending.is_empty()
    }
}

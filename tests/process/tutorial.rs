//! Follows docs/tutorial.md with its two programs. Each line that a test waits for must also stand on that page.

use std::process::Command;
use std::sync::mpsc::Receiver;

use rustix::process::Signal;
use wakeful_harness::{Process, lines};
use wakeful_testkit::{WATCHDOG, any_path, example};

const PAGE: &str = include_str!("../../docs/tutorial.md");

/// The endpoints of one exchange.
struct Market([(&'static str, String); 2]);

struct Terminal {
    process: Process,
    lines: Receiver<String>,
}

impl Market {
    fn new() -> Self {
        Self(["ORDERS", "PRICES"].map(|name| (name, any_path().to_string())))
    }

    fn spawn(&self, program: &str, arguments: &[&str]) -> Terminal {
        let mut command = Command::new(example::build(program));
        let mut process = Process::piped(command.args(arguments).envs(self.0.clone()));
        let lines = lines(process.stdout.take().unwrap(), |line| line);
        Terminal { process, lines }
    }

    fn start(&self, program: &str, arguments: &[&str], first_line: &str) -> Terminal {
        let terminal = self.spawn(program, arguments);
        terminal.expect(first_line);
        terminal
    }

    fn exchange(&self) -> Terminal {
        self.start("exchange", &[], "the exchange is open")
    }

    fn trader(&self, count: &str, per_second: &str) -> Terminal {
        self.start("trader", &[count, per_second], "exchange is ready")
    }
}

impl Terminal {
    /// Skips to the next line that begins with `start`, and returns it.
    #[track_caller]
    fn expect(&self, start: &str) -> String {
        assert!(PAGE.lines().any(|line| line.starts_with(start)), "the page lacks {start:?}");
        let mut lines = std::iter::from_fn(|| self.lines.recv_timeout(WATCHDOG).ok()).take(30);
        lines.find(|line| line.starts_with(start)).expect(start)
    }

    /// Returns a trader's final counts: unsent, filled, declined and unanswered.
    fn totals(&self) -> [u32; 4] {
        numbers(&self.expect("done: Orders")).try_into().unwrap()
    }

    /// Drains an exchange, and returns how many orders it has filled.
    fn interrupt(self) -> u32 {
        self.process.signal(Signal::INT);
        let line = self.expect("closed after");
        assert!(line.ends_with("drain complete: true"), "{line}");
        assert!(self.process.output().status.success());
        numbers(&line)[0]
    }
}

fn numbers(line: &str) -> Vec<u32> {
    line.split([' ', ',']).filter_map(|word| word.parse().ok()).collect()
}

#[test]
fn the_page_prints_both_programs() {
    for source in [
        include_str!("../../examples/tutorial/exchange.rs"),
        include_str!("../../examples/tutorial/trader.rs"),
    ] {
        let (header, program) = source.split_once("\n\n").unwrap();
        assert!(PAGE.contains(program), "the page differs from the program that begins with {header}");
    }
}

#[test]
fn a_request_is_filled_and_a_late_subscriber_gets_the_retained_price() {
    let market = Market::new();
    let exchange = market.exchange();
    assert_eq!(market.trader("1", "1").totals(), [0, 1, 0, 0]);
    let watcher = market.start("trader", &["watch"], "gold 2400");
    watcher.expect("caught up");
    watcher.expect("oil ");
    assert_eq!(exchange.interrupt(), 1);
}

#[test]
fn a_trader_with_a_wrong_endpoint_names_it_and_what_is_wrong() {
    let market = Market::new();
    let _exchange = market.exchange();
    let ([(_, orders), (_, prices)], nowhere) = (&market.0, &any_path().to_string());
    for (arguments, endpoint, why) in [
        (&["1", "1"][..], nowhere, "unreachable"),
        (&["watch"], nowhere, "unreachable"),
        (&["1", "1"], prices, "a publisher (PUB socket)"),
        (&["watch"], orders, "a server or mesh node (ROUTER socket)"),
    ] {
        let wrong = Market(["ORDERS", "PRICES"].map(|name| (name, endpoint.clone())));
        let line = wrong.spawn("trader", arguments).expect("cannot connect to");
        assert!(line.contains(endpoint) && line.ends_with(why), "{line}");
    }
}

#[test]
#[ignore = "waits 15 s for a verdict"]
fn a_frozen_exchange_is_lost_and_comes_back() {
    let market = Market::new();
    let exchange = market.exchange();
    let trader = market.trader("40", "2");
    exchange.process.signal(Signal::STOP);
    trader.expect("exchange has missed a heartbeat");
    trader.expect("exchange is lost: no answer for 15 s");
    exchange.process.signal(Signal::CONT);
    trader.expect("exchange is ready");
    let [_, filled, _, unanswered] = trader.totals();
    assert!(filled > 1 && unanswered > 20, "{filled} filled, {unanswered} unanswered");
}

#[test]
#[ignore = "takes seconds of real time"]
fn an_overloaded_exchange_declines_orders_before_they_time_out() {
    let market = Market::new();
    let _exchange = market.exchange();
    let [_, filled, declined, unanswered] = market.trader("600", "200").totals();
    // A busy machine fills fewer, and can hold up a few answers.
    assert!(
        filled.min(declined) > unanswered,
        "{filled} filled, {declined} declined, {unanswered} unanswered"
    );
}

#[test]
#[ignore = "takes seconds of real time"]
fn a_restart_loses_no_order_and_repeats_none() {
    let market = Market::new();
    let first = market.exchange();
    // Its first report comes after 3 s. Orders must be left by then, even on a busy machine.
    let trader = market.trader("12", "1");
    trader.expect("Orders");
    let filled_before = first.interrupt();
    trader.expect("exchange is lost: the peer stopped");
    let second = market.exchange();
    assert_eq!(trader.totals(), [0, 12, 0, 0]);
    assert_eq!(filled_before + second.interrupt(), 12);
}

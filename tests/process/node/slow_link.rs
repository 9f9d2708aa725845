//! Two nodes joined by a slow link that large records fill. The link is a proxy on loopback. From the client
//! to the server it passes a limited number of bytes a second.

use std::time::Instant;

use wakeful_testkit::proxy::Proxy;
use wakeful_testkit::{Watchdog, ms, s};

use super::process::Node;
use super::untroubled;

/// The size of a request in bytes. Linux allows 128 KiB for one flag.
const RECORD: usize = 100_000;

struct SlowLink {
    proxy: Proxy,
    server: Node,
    client: Node,
    /// When the client was started.
    began: Instant,
}

impl SlowLink {
    /// Connects a client to a server. The client sends a large request every `every` milliseconds.
    fn new(every: u64) -> Self {
        let (server, endpoint) = Node::server("--echo");
        let proxy = Proxy::to(&endpoint.parse().unwrap());
        proxy.throttle();
        let request = "x".repeat(RECORD);
        let flags = format!("--request {request} --every {every}");
        let began = Instant::now();
        let client = Node::client("trader", proxy.endpoint.as_str(), &flags);
        Self { proxy, server, client, began }
    }

    /// Lets bytes pass at this rate, until `done`. A late round makes up for its delay.
    #[track_caller]
    fn pass(&mut self, bytes_per_second: usize, done: impl Fn(&Self) -> bool) {
        let (watchdog, began, mut allowed) = (Watchdog::new(), Instant::now(), 0);
        while !done(self) {
            watchdog.check("the awaited lines");
            std::thread::sleep(ms(50));
            let due = bytes_per_second * began.elapsed().as_millis() as usize / 1_000;
            self.proxy.allow(due - std::mem::replace(&mut allowed, due));
            self.client.catch_up();
            self.server.catch_up();
        }
    }
}

#[test]
#[ignore = "takes long in real time"]
fn large_requests_that_nearly_fill_a_slow_link_end_no_connection() {
    let mut link = SlowLink::new(1_000);
    link.pass(RECORD * 3 / 2, |link| link.client.all("completed").len() >= 20);
    assert!(untroubled(&mut link.client, "") && untroubled(&mut link.server, ""));
    assert!(link.client.all("completed").iter().all(|end| end["outcome"] == "Reply"));
}

/// The server gets bytes all the time, but no whole record and no ACK. Traffic extends no deadline.
#[test]
#[ignore = "takes long in real time"]
fn a_request_that_needs_more_than_15_s_ends_its_connection_and_the_nodes_reconnect() {
    let mut link = SlowLink::new(2_000);
    let has_lost = |link: &SlowLink| [&link.client, &link.server].map(|node| !node.all("lost").is_empty());
    link.pass(RECORD / 40, |link| has_lost(link) != [false; 2]);
    assert!(link.began.elapsed() >= s(15), "lost after {:?}", link.began.elapsed());
    link.pass(RECORD / 40, |link| has_lost(link) == [true; 2]);
    link.client.snapshot();
    let ends = link.client.all("completed");
    assert!(!ends.is_empty() && ends.iter().all(|end| end["outcome"] == "RouteLost"), "{} ends", ends.len());
    link.pass(100 * RECORD, |link| link.client.all("completed").iter().any(|end| end["outcome"] == "Reply"));
    assert_eq!(link.client.all("lost").len(), 1);
}

//! Two nodes joined by a slow link that large records fill. The link is a proxy on loopback. From the client
//! to the server it passes a limited number of bytes a second.

use wakeful_testkit::proxy::Proxy;

use super::process::Node;
use super::untroubled;

/// The size of a request in bytes. Linux allows 128 KiB for one flag.
const RECORD: usize = 100_000;

struct SlowLink {
    proxy: Proxy,
    server: Node,
    client: Node,
}

impl SlowLink {
    /// Connects a client to a server. The client sends a large request every `every` milliseconds.
    fn new(every: u64) -> Self {
        let (server, endpoint) = Node::server("--echo");
        let proxy = Proxy::to(&endpoint.parse().unwrap());
        proxy.throttle();
        let request = "x".repeat(RECORD);
        let flags = format!("--request {request} --every {every} --timeout 60000");
        let client = Node::client("trader", proxy.endpoint.as_str(), &flags);
        Self { proxy, server, client }
    }

    /// Lets bytes pass at this rate, until `done` or until `seconds` have passed.
    fn pass(&mut self, bytes_per_second: usize, seconds: usize, done: impl Fn(&Self) -> bool) {
        for _ in 0..20 * seconds {
            if done(self) {
                return;
            }
            self.proxy.allow(bytes_per_second / 20);
            std::thread::sleep(wakeful_testkit::ms(50));
            self.client.catch_up();
            self.server.catch_up();
        }
    }
}

#[test]
#[ignore = "takes long in real time"]
fn large_requests_that_nearly_fill_a_slow_link_end_no_connection() {
    let mut link = SlowLink::new(1_000);
    link.pass(RECORD * 3 / 2, 25, |_| false);
    assert!(untroubled(&mut link.client, "") && untroubled(&mut link.server, ""));
    let ends = link.client.all("completed");
    assert!(ends.len() >= 15 && ends.iter().all(|end| end["outcome"] == "Reply"), "{} ends", ends.len());
}

/// The server gets bytes all the time, but no whole record and no ACK. Traffic extends no deadline.
#[test]
#[ignore = "takes long in real time"]
fn a_request_that_needs_more_than_15_s_ends_its_connection_and_the_nodes_reconnect() {
    let mut link = SlowLink::new(2_000);
    link.pass(RECORD / 20, 20, |link| {
        !link.client.all("lost").is_empty() && !link.server.all("lost").is_empty()
    });
    for node in [&link.client, &link.server] {
        let at = |event: &str| node.all(event)[0]["at_ms"].as_f64().unwrap() / 1e3;
        let after = at("lost") - at("ready");
        assert!(after >= 14.9, "lost after {after} s");
    }
    let ends = link.client.all("completed");
    assert!(!ends.is_empty() && ends.iter().all(|end| end["outcome"] == "RouteLost"), "{} ends", ends.len());
    link.pass(100 * RECORD, 20, |link| {
        link.client.all("completed").iter().any(|end| end["outcome"] == "Reply")
    });
    assert_eq!(link.client.all("lost").len(), 1);
    assert!(link.client.all("completed").iter().any(|end| end["outcome"] == "Reply"));
}

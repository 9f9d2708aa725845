//! The contract holds on both transports, so one run of the tests checks it on both.

use std::process::Command;

use wakeful::Transport;
use wakeful_testkit::transport::{self, TRANSPORT};

#[test]
fn the_contract_holds_on_the_transport_that_this_run_does_not_use() {
    let other = if transport::next() == Transport::Direct { Transport::Libzmq } else { Transport::Direct };
    let mut tests = Command::new(std::env::current_exe().unwrap());
    let output = tests.arg("contract::").env(TRANSPORT, transport::name(other)).output().unwrap();
    let report = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "on {other:?}: {report}{}", String::from_utf8_lossy(&output.stderr));
    assert!(report.contains("test contract::bidirectional::"), "no test has run: {report}");
}

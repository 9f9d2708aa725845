//! Runs the example that resends the orders of a killed server.

use std::process::Command;

use wakeful_testkit::example;

#[test]
fn no_order_is_lost_when_one_of_three_servers_is_killed() {
    // If the example is held up just before the kill, the server confirms all that it has, and nothing is resent.
    assert!((0..5).any(|_| {
        let output = Command::new(example::build("resend")).output().unwrap();
        let text = String::from_utf8_lossy(&output.stdout);
        let numbers: Vec<u64> = text.split(' ').filter_map(|word| word.parse().ok()).collect();
        let [handled, sent, resent, twice] = numbers[..] else { panic!("{output:?}") };
        assert!(
            output.status.success() && (handled, sent) == (30_000, 30_000) && twice <= resent,
            "{output:?}"
        );
        resent > 0
    }));
}

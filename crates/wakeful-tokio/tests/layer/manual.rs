//! The server that the manual prints.

use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use tokio::task::JoinSet;
use wakeful::{DeclineReason, Transport};
use wakeful_tokio::RequestError;

use crate::support::*;

struct Example(Child);

impl Drop for Example {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[test]
fn the_manual_prints_the_examples() {
    for example in [include_str!("../../examples/server.rs"), include_str!("../../examples/client.rs")] {
        let (_, code) = example.split_once("\n\n").unwrap();
        assert!(include_str!("../../../../docs/tokio.md").contains(code), "{code}");
    }
}

/// The server can answer 200 requests a second, and gets 400. Without shedding, the later ones would wait for 3 s.
#[tokio::test]
async fn at_twice_its_capacity_the_server_answers_or_declines_every_request_in_time() {
    // Cargo does not promise how deep below `target/PROFILE` a test lies.
    let tests = std::env::current_exe().unwrap();
    let examples = tests.ancestors().map(|it| it.join("examples")).find(|it| it.is_dir()).unwrap();
    let program = examples.join("server");
    let child = Command::new(program).arg("tcp://127.0.0.1:0").stdout(Stdio::piped()).spawn();
    let mut server = Example(child.expect("`cargo test -p wakeful-tokio` builds the examples"));
    let endpoint = BufReader::new(server.0.stdout.take().unwrap()).lines().next().unwrap().unwrap();
    let client = wakeful_tokio::spawn(builder(Transport::Direct).build().unwrap()).unwrap();
    connect(&client, &channel("echo"), "client", endpoint.parse().unwrap());
    ready(&client).await;

    let mut calls = JoinSet::new();
    let mut pace = tokio::time::interval(Duration::from_micros(2_500));
    for _ in 0..1_200 {
        pace.tick().await;
        let client = client.clone();
        calls.spawn(async move { client.request(&channel("echo"), &[b"?"], Duration::from_secs(2)).await });
    }
    let errors: Vec<_> = calls.join_all().await.into_iter().filter_map(Result::err).collect();
    assert!(
        errors.iter().all(|error| *error == RequestError::Declined(DeclineReason::CapacityExceeded)),
        "{errors:?}"
    );
    assert!((1..900).contains(&errors.len()), "{} were declined", errors.len());
}

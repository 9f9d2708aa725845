//! The engine follows the real clock, also while that of tokio is paused.

use std::pin::pin;
use std::time::Duration;

use tokio::time::{advance, pause, resume, sleep};
use wakeful::Transport;

use crate::support::*;

const HOUR: Duration = Duration::from_secs(3600);

#[tokio::test]
async fn a_paused_clock_goes_on_advancing_beside_an_engine() {
    let (_server, client, _) = pair(Transport::Direct);
    ready(&client).await;
    pause();
    advance(HOUR).await;
    sleep(Duration::from_secs(10)).await;
    assert_eq!(client.with(|engine| engine.snapshot()).connections.len(), 1);
}

#[tokio::test]
async fn a_drain_keeps_its_deadline_after_the_clock_has_jumped() {
    let (server, client, work) = pair(Transport::Direct);
    let mut requests = server.requests(&work);
    ready(&client).await;
    let mut call = pin!(client.request(&work, &[b"open"], HOUR));
    assert!(poll_once(call.as_mut()).await.is_pending());
    let _open = requests.recv().await.unwrap();
    pause();
    advance(HOUR).await;
    resume();
    let drained = tokio::time::timeout(LONG / 2, server.drain(Duration::from_millis(1))).await;
    assert_eq!(drained.unwrap().unfinished.replies, 1);
}

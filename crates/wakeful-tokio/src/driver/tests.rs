//! The tests turn the driver themselves, and give its round so much time that no machine is too slow for it.

use wakeful::{ChannelName, Client, ConnectionId, EngineBuilder, Inbox, Rid, Server, Target, Transport};

use super::*;

const LONG: Duration = Duration::from_secs(60);
/// A record with this part uses up the smallest share of a turn.
static SHARE: [u8; 4096] = [7; 4096];

/// A client with a driver, and its server.
struct Pair {
    driver: Driver,
    handle: Handle,
    server: Engine,
    client: ConnectionId,
}

fn work() -> ChannelName {
    ChannelName::new("work").unwrap()
}

impl Pair {
    fn new() -> Self {
        let [mut server, mut engine] = [(); 2].map(|()| {
            let builder =
                EngineBuilder::new().transport(Transport::Direct).share_bytes_max(SHARE.len() as u64);
            builder.receiving_time_max(Duration::from_millis(100)).build().unwrap()
        });
        let port = "tcp://127.0.0.1:0".parse().unwrap();
        let bound = server.serve(Server::new(work(), Rid::new("server").unwrap(), port)).unwrap();
        let wanted = Client::new(work(), Rid::new("client").unwrap()).server((&bound).try_into().unwrap());
        engine.connect(wanted).unwrap();
        let (mut ready, end) = ([None; 2], clock::now() + LONG);
        while ready.contains(&None) {
            assert!(clock::now() < end, "it hangs");
            for (engine, ready) in [&mut server, &mut engine].into_iter().zip(&mut ready) {
                let _ = engine.turn(&mut host_fn(|event, _| {
                    if let Event::Ready { peer } = event {
                        *ready = Some(peer.connection());
                    }
                }));
            }
        }
        // The last answers of the handshake.
        for _ in 0..3 {
            let _ = (server.turn(&mut Inbox::default()), engine.turn(&mut Inbox::default()));
        }
        let waker = engine.waker();
        let state = Arc::new(Lock::new(State::new(engine)));
        let (handle, users) = Handle::new(Arc::clone(&state), waker);
        let driver = Driver {
            state,
            users,
            sessions: None,
            armed: clock::now(),
            round_end: None,
            is_lingering: false,
        };
        Self { driver, handle, server, client: ready[0].unwrap() }
    }

    /// On loopback, the messages have arrived when this returns.
    fn send(&mut self, count: usize) {
        (0..count).for_each(|_| self.server.send(Target::Peer(self.client), &[&SHARE]).unwrap());
    }

    /// Lets a round that has begun last as long as it has work.
    fn extend_round(&mut self) {
        self.driver.round_end = self.driver.round_end.map(|end| end + LONG);
    }

    fn turn(&mut self) {
        self.extend_round();
        let _ = self.driver.turn();
    }
}

async fn take<T>(stream: &mut crate::Incoming<T>) -> usize {
    if stream.queued() == 0 { 0 } else { stream.recv_many(&mut Vec::new(), usize::MAX).await }
}

#[tokio::test]
async fn turns_are_repeated_once_the_stream_has_taken_a_whole_share() {
    let mut pair = Pair::new();
    let (mut messages, _events) = (pair.handle.messages(&work()), pair.handle.events());
    pair.send(8);
    pair.turn();
    pair.turn();
    assert_eq!(take(&mut messages).await, 2, "the stream has not kept up");
    pair.turn();
    assert_eq!(take(&mut messages).await, 6);
}

#[tokio::test(start_paused = true)]
async fn the_driver_ends_if_the_last_handle_is_dropped_while_it_waits_for_the_lock() {
    let mut pair = Pair::new();
    pair.send(4);
    pair.turn();
    pair.extend_round();
    let Pair { mut driver, handle, server: _server, .. } = pair;
    let descriptor = driver.state.lock().engine.as_fd().try_clone_to_owned().unwrap();
    #[allow(deprecated, reason = "as in `start`")]
    let descriptor = AsyncFd::with_interest(descriptor, Interest::READABLE).unwrap();
    let (state, (locked, is_locked)) = (Arc::clone(&driver.state), std::sync::mpsc::channel());
    std::thread::spawn(move || {
        let _guard = state.lock();
        locked.send(()).unwrap();
        // If the driver takes longer to reach the lock, the test passes and shows nothing.
        std::thread::sleep(Duration::from_millis(50));
        drop(handle);
    });
    is_locked.recv().unwrap();
    let task = tokio::spawn(async move {
        driver.armed += LONG;
        let mut timer = pin!(tokio::time::sleep(LONG));
        poll_fn(|context| driver.poll(&descriptor, timer.as_mut(), context)).await
    });
    // The clock moves only while all tasks sleep. A timer of the engine would also end the driver, but later.
    let begun = tokio::time::Instant::now();
    task.await.unwrap().unwrap();
    assert!(begun.elapsed() < Duration::from_millis(10), "{:?}", begun.elapsed());
}

#[tokio::test]
async fn events_that_begin_within_a_round_are_not_discarded() {
    let mut pair = Pair::new();
    let mut messages = pair.handle.messages(&work());
    let mut events = pair.handle.events().bounded(1, usize::MAX);
    let mut tokens = Vec::new();
    for _ in 0..4 {
        pair.handle.with(|engine| engine.request(&work(), &[b"?"], LONG)).unwrap();
        let _ = pair.server.turn(&mut host_fn(|event, _| {
            if let Event::Request { token, .. } = event {
                tokens.push(token.claim());
            }
        }));
    }
    pair.send(3);
    for token in tokens {
        pair.server.reply(token, &[&SHARE]).unwrap();
    }
    let mut taken = (0, 0);
    for _ in 0..10 {
        pair.turn();
        taken = (taken.0 + take(&mut messages).await, taken.1 + take(&mut events).await);
    }
    assert_eq!((taken, events.discarded()), ((3, 4), 0));
}

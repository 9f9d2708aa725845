//! Runtimes, engines and waits that all tests share.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::Poll;
use std::time::Duration;

use tokio::runtime::Builder;
use wakeful::{
    BindEndpoint, ChannelName, Client, Endpoint, Engine, EngineBuilder, OwnedEvent, Peer, Publisher, Rid,
    Server, Subscriber, Transport,
};
use wakeful_tokio::{Handle, Incoming, Request};

/// No test takes this long unless it hangs.
pub const LONG: Duration = Duration::from_secs(60);
/// A few records of this size fill a window.
pub static LARGE: [u8; 32 << 10] = [7; 32 << 10];

/// Runs a test on each transport and on each kind of runtime.
pub fn everywhere(test: impl AsyncFn(Transport)) {
    for transport in [Transport::Direct, Transport::Libzmq] {
        for mut builder in [Builder::new_current_thread(), Builder::new_multi_thread()] {
            let runtime = builder.worker_threads(2).enable_all().build().unwrap();
            println!("{transport:?}, {:?}", runtime.handle().runtime_flavor());
            runtime
                .block_on(async { tokio::time::timeout(LONG / 2, test(transport)).await })
                .expect("it hangs");
        }
    }
}

pub fn channel(name: &str) -> ChannelName {
    ChannelName::new(name).unwrap()
}

pub fn rid(name: &str) -> Rid {
    Rid::new(name).unwrap()
}

pub fn any_port() -> BindEndpoint {
    "tcp://127.0.0.1:0".parse().unwrap()
}

/// Returns a publisher whose losses are reported to a subscriber on `transport`. Only libzmq needs a setting for that.
pub fn publisher(transport: Transport, name: &ChannelName) -> Publisher {
    let publisher = Publisher::new(name.clone(), any_port());
    if transport == Transport::Libzmq { publisher.numbered() } else { publisher }
}

/// Returns a subscriber for [`publisher`], without a filter.
pub fn subscriber(transport: Transport, name: &ChannelName) -> Subscriber {
    let subscriber = Subscriber::new(name.clone());
    if transport == Transport::Libzmq { subscriber.numbered() } else { subscriber }
}

/// Keeps a subscriber from reading far ahead. On the direct transport, it has no queue.
pub fn with_short_queue(transport: Transport, subscriber: Subscriber) -> Subscriber {
    if transport == Transport::Libzmq { subscriber.queue_records_max(2) } else { subscriber }
}

pub fn builder(transport: Transport) -> EngineBuilder {
    EngineBuilder::new().transport(transport)
}

/// Returns a builder whose queues and windows fill soon.
pub fn cramped(transport: Transport) -> EngineBuilder {
    builder(transport).queue_frames_max(4).window_bytes_max(64 << 10)
}

/// Returns an engine whose queues and windows fill soon.
pub fn engine(transport: Transport) -> Engine {
    cramped(transport).build().unwrap()
}

pub fn start(transport: Transport) -> Handle {
    wakeful_tokio::spawn(engine(transport)).unwrap()
}

pub fn serve(handle: &Handle, name: &ChannelName) -> Endpoint {
    let server = Server::new(name.clone(), rid("server"), any_port());
    Endpoint::try_from(&handle.with(|engine| engine.serve(server)).unwrap()).unwrap()
}

pub fn connect(handle: &Handle, name: &ChannelName, own: &str, server: Endpoint) {
    handle.with(|engine| engine.connect(Client::new(name.clone(), rid(own)).server(server))).unwrap();
}

/// Returns a server, its client and their channel. They are not connected yet.
pub fn pair(transport: Transport) -> (Handle, Handle, ChannelName) {
    let (server, client, name) = (start(transport), start(transport), channel("work"));
    connect(&client, &name, "client", serve(&server, &name));
    (server, client, name)
}

/// Answers each request with its parts, until the stream ends.
pub async fn echo(mut requests: Incoming<Request>) {
    while let Some(request) = requests.recv().await {
        let _ = request.responder.reply(&request.parts.slices());
    }
}

/// Returns the first event that `pick` accepts.
pub async fn event<T>(handle: &Handle, pick: impl Fn(OwnedEvent) -> Option<T>) -> T {
    let mut events = handle.events();
    loop {
        if let Some(found) = pick(events.recv().await.expect("the engine runs")) {
            return found;
        }
    }
}

pub async fn ready(handle: &Handle) -> Peer {
    event(handle, |event| if let OwnedEvent::Ready { peer } = event { Some(peer) } else { None }).await
}

/// Waits for a state of which no event tells.
pub async fn until(mut is_reached: impl FnMut() -> bool) {
    for _ in 0..2 * LONG.as_millis() {
        if is_reached() {
            return;
        }
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    panic!("it hangs");
}

/// Polls a future once, whatever is left of the task's budget.
pub async fn poll_once<F: Future>(mut future: Pin<&mut F>) -> Poll<F::Output> {
    tokio::task::coop::unconstrained(poll_fn(|context| Poll::Ready(future.as_mut().poll(context)))).await
}

/// Sends numbered large messages until `stream` holds `bound` of them and a send has to wait. Returns their number.
pub async fn fill<T>(sender: &Handle, to: &ChannelName, stream: &Incoming<T>, bound: usize) -> u32 {
    for sent in 0..100_u32 {
        let parts: [&[u8]; 2] = [&sent.to_be_bytes(), &LARGE];
        if (sent as usize) < bound {
            sender.send(to, &parts).await.unwrap();
            until(|| stream.queued() > sent as usize).await;
        } else if poll_once(std::pin::pin!(sender.send(to, &parts))).await.is_pending() {
            return sent;
        }
    }
    panic!("the sender is never slowed");
}

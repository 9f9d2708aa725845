//! omq-tokio: PUSH and PULL for messages, REQ and REP with their latency profile for requests.

use std::cell::RefCell;

use omq_tokio::{Context, Message, Options, Socket, SocketType};
use wakeful_benchkit::job::{Job, Library, Sink, Source, Traffic, Trips, announce};

pub enum Omq {
    /// The sockets' drivers run on the application's thread.
    OneThread,
    /// They run on a thread of their own, as libzmq's do.
    IoThread,
}

impl Omq {
    /// Runs `work` with a function that opens sockets.
    fn run(&self, job: Job, work: impl AsyncFnOnce(&dyn Fn(SocketType) -> Socket)) {
        let context = matches!(self, Self::IoThread).then(Context::new);
        let options =
            || Options::default().recv_batching(matches!(job.traffic, Traffic::Bursts | Traffic::Singles));
        let open = |kind| match &context {
            Some(context) => context.socket(kind, options()),
            None => Socket::new(kind, options()),
        };
        tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(work(&open));
    }
}

async fn pull(job: Job, socket: Option<&Socket>, sink: &RefCell<Sink>) {
    let Some(socket) = socket else { return };
    let is_flood = matches!(job.traffic, Traffic::Flood { .. });
    let mut messages = Vec::new();
    while socket.recv_many_into(if is_flood { 64 } else { 1_024 }, &mut messages).await.is_ok() {
        for message in messages.drain(..) {
            sink.borrow_mut().take(message.part_slice(0).unwrap());
        }
        if is_flood {
            tokio::task::yield_now().await;
        }
    }
}

impl Library for Omq {
    fn has_ipc(&self) -> bool {
        true
    }

    fn serve(&self, job: Job, sink: Sink) {
        self.run(job, async |open| {
            let kind = if job.has_requests() { SocketType::Rep } else { SocketType::Pull };
            let sockets: Vec<Socket> = (0..job.sockets()).map(|_| open(kind)).collect();
            for socket in &sockets {
                socket.bind(job.bind().as_str()).await.unwrap();
            }
            announce(sockets.iter().map(|socket| socket.last_bound_endpoint().unwrap().to_string()));
            if job.has_requests() {
                while let Ok(request) = sockets[0].recv().await {
                    sockets[0].send(request).await.unwrap();
                }
            } else {
                let sink = RefCell::new(sink);
                tokio::join!(pull(job, sockets.first(), &sink), pull(job, sockets.get(1), &sink));
            }
        });
    }

    fn stream(&self, job: Job, endpoint: &str, mut source: Source) {
        self.run(job, async |open| {
            let socket = open(SocketType::Push);
            socket.connect(endpoint).await.unwrap();
            loop {
                let (record, count) = source.burst();
                for _ in 0..count {
                    socket.send(Message::from_slice(record)).await.unwrap();
                }
                if let Some(pause) = source.pause {
                    tokio::time::sleep(pause).await;
                }
            }
        });
    }

    fn ask(&self, job: Job, endpoint: &str, trips: &mut Trips) {
        self.run(job, async |open| {
            let (socket, payload) = (open(SocketType::Req), job.payload());
            socket.connect(endpoint).await.unwrap();
            while trips.due().is_some() {
                socket.send(Message::from_slice(&payload)).await.unwrap();
                socket.recv().await.unwrap();
                trips.replied();
            }
        });
    }
}

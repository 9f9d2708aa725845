//! omq-tokio: PUSH and PULL for messages, REQ and REP with their latency profile for single requests, and DEALER and ROUTER
//! for pipelined ones.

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
        let is_bulk = job.is_pipelined() || matches!(job.traffic, Traffic::Bursts | Traffic::Singles);
        // A ROUTER would drop the replies that exceed its limit.
        let options = || {
            match job.traffic {
                Traffic::Closed(open @ 500..) => Options::default().send_hwm(2 * open as u32),
                _ => Options::default(),
            }
            .recv_batching(is_bulk)
        };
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

async fn echo_pipelined(router: &Socket) {
    let mut requests = Vec::new();
    while router.recv_many_into(1_024, &mut requests).await.is_ok() {
        for request in requests.drain(..) {
            router.send(request).await.unwrap();
        }
    }
}

async fn ask_pipelined(dealer: &Socket, payload: &[u8], trips: &mut Trips) {
    let mut replies = Vec::new();
    while let Some(count) = trips.due() {
        for _ in 0..count {
            dealer.send(Message::from_slice(payload)).await.unwrap();
        }
        dealer.recv_many_into(1_024, &mut replies).await.unwrap();
        replies.drain(..).for_each(|_| trips.replied());
    }
}

impl Library for Omq {
    fn has_ipc(&self) -> bool {
        true
    }

    fn serve(&self, job: Job, sink: Sink) {
        self.run(job, async |open| {
            let kind = match (job.has_requests(), job.is_pipelined()) {
                (true, true) => SocketType::Router,
                (true, false) => SocketType::Rep,
                (false, _) => SocketType::Pull,
            };
            let sockets: Vec<Socket> = (0..job.sockets()).map(|_| open(kind)).collect();
            for socket in &sockets {
                socket.bind(job.bind().as_str()).await.unwrap();
            }
            announce(sockets.iter().map(|socket| socket.last_bound_endpoint().unwrap().to_string()));
            if job.is_pipelined() {
                echo_pipelined(&sockets[0]).await;
            } else if job.has_requests() {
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
            let kind = if job.is_pipelined() { SocketType::Dealer } else { SocketType::Req };
            let (socket, payload) = (open(kind), job.payload());
            socket.connect(endpoint).await.unwrap();
            if job.is_pipelined() {
                return ask_pipelined(&socket, &payload, trips).await;
            }
            while trips.due().is_some() {
                socket.send(Message::from_slice(&payload)).await.unwrap();
                socket.recv().await.unwrap();
                trips.replied();
            }
        });
    }
}

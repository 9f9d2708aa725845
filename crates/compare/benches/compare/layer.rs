//! wakeful-tokio on the direct transport, with the runtime and the loops of omq-tokio's one thread.

use std::cell::RefCell;
use std::sync::{Arc, Mutex};

use tokio::runtime::Builder;
use tokio::task::JoinSet;
use wakeful::{ChannelName, Client, EngineBuilder, Server};
use wakeful_benchkit::engine::{PATIENCE, rid};
use wakeful_benchkit::job::{Job, Library, Sink, Source, Traffic, Trips, announce};
use wakeful_benchkit::system::spin;
use wakeful_tokio::{Handle, Incoming, Message};

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum WakefulTokio {
    /// With `deferred_flush` only for batches, and for a job that asks for it.
    AsTheJobSays,
    Deferred,
}

impl WakefulTokio {
    pub fn run(self, job: Job, work: impl AsyncFnOnce(Handle)) {
        let is_deferred = self == Self::Deferred
            || job.is_deferred
            || matches!(job.traffic, Traffic::Bursts | Traffic::Flood { .. });
        let engine = EngineBuilder::new().deferred_flush(is_deferred);
        let runtime = Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async { work(wakeful_tokio::spawn(engine.build().unwrap()).unwrap()).await });
    }
}

/// Makes requests from one task for each of `callers`, until the job is done.
async fn ask_concurrently(handle: Handle, job: Job, callers: usize) {
    let (trips, mut tasks) = (Arc::new(Mutex::new(Trips::new(job))), JoinSet::new());
    for _ in 0..callers {
        let (handle, trips) = (handle.clone(), trips.clone());
        tasks.spawn(async move {
            let (channel, payload) = (channel(0), job.payload());
            while trips.lock().unwrap().due().is_some() {
                handle.request(&channel, &[&payload], PATIENCE).await.unwrap();
                trips.lock().unwrap().replied();
            }
        });
    }
    tasks.join_next().await.unwrap().unwrap();
}

/// Each socket has a channel of its own.
fn channel(socket: usize) -> ChannelName {
    ChannelName::new(&format!("bench-{socket}")).unwrap()
}

fn dial(handle: &Handle, socket: usize, endpoint: &str) -> ChannelName {
    let client = Client::new(channel(socket), rid(&format!("process-{}", std::process::id())));
    handle.with(|engine| engine.connect(client.server(endpoint.parse().unwrap()))).unwrap();
    channel(socket)
}

async fn take(job: Job, messages: Option<Incoming<Message>>, sink: &RefCell<Sink>) {
    let Some(mut messages) = messages else { return };
    let (mut taken, limit) =
        (Vec::new(), if matches!(job.traffic, Traffic::Flood { .. }) { 64 } else { 1_024 });
    while messages.recv_many(&mut taken, limit).await > 0 {
        for message in taken.drain(..) {
            sink.borrow_mut().take(&message.parts[0]);
        }
    }
}

impl Library for WakefulTokio {
    fn has_ipc(&self) -> bool {
        true
    }

    fn serve(&self, job: Job, sink: Sink) {
        self.run(job, async |handle| {
            let channels: Vec<ChannelName> = (0..job.sockets()).map(channel).collect();
            announce(channels.iter().map(|channel| {
                let server = Server::new(channel.clone(), rid("server"), job.bind().parse().unwrap());
                handle.with(|engine| engine.serve(server)).unwrap().to_string()
            }));
            if job.has_requests() {
                let mut requests = handle.requests(&channels[0]);
                while let Some(request) = requests.recv().await {
                    request.responder.reply(&[&request.parts[0]]).unwrap();
                }
            } else {
                let mut streams = channels.iter().map(|channel| handle.messages(channel));
                let sink = RefCell::new(sink);
                tokio::join!(take(job, streams.next(), &sink), take(job, streams.next(), &sink));
            }
        });
    }

    fn stream(&self, job: Job, endpoint: &str, mut source: Source) {
        self.run(job, async |handle| {
            let socket = if source.pause.is_some() { job.sockets() - 1 } else { 0 };
            let channel = dial(&handle, socket, endpoint);
            loop {
                let (record, count) = source.burst();
                for _ in 0..count {
                    handle.send(&channel, &[record]).await.unwrap();
                }
                if let Some(pause) = source.pause {
                    tokio::time::sleep(pause).await;
                }
            }
        });
    }

    fn ask(&self, job: Job, endpoint: &str, trips: &mut Trips) {
        self.run(job, async |handle| {
            let (channel, payload) = (dial(&handle, 0, endpoint), job.payload());
            if let Traffic::Closed(callers @ 2..) = job.traffic {
                return ask_concurrently(handle, job, callers).await;
            }
            while trips.due().is_some() {
                handle.request(&channel, &[&payload], PATIENCE).await.unwrap();
                trips.replied();
            }
        });
    }
}

/// The tasks of a job send on a runtime with so many threads, with the default settings.
pub struct Senders(pub usize);

impl Library for Senders {
    fn serve(&self, job: Job, sink: Sink) {
        WakefulTokio::Deferred.serve(job, sink);
    }

    fn stream(&self, job: Job, endpoint: &str, _: Source) {
        let mut runtime =
            if self.0 == 1 { Builder::new_current_thread() } else { Builder::new_multi_thread() };
        runtime.worker_threads(self.0).enable_all().build().unwrap().block_on(async {
            let handle = wakeful_tokio::spawn(EngineBuilder::new().build().unwrap()).unwrap();
            let channel = dial(&handle, 0, endpoint);
            let tasks = (0..job.tasks).map(|_| send_for_ever(handle.clone(), channel.clone(), job));
            tasks.collect::<JoinSet<()>>().join_all().await;
        });
    }

    fn ask(&self, _: Job, _: &str, _: &mut Trips) {
        unreachable!("its table has no requests");
    }
}

async fn send_for_ever(handle: Handle, channel: ChannelName, job: Job) {
    let record = job.payload();
    loop {
        if !job.own_work.is_zero() {
            spin(job.own_work);
        }
        handle.send(&channel, &[&record]).await.unwrap();
    }
}

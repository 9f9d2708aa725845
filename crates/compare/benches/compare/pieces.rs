//! The records of a job as the pieces of one streamed reply. The end with the sink is the caller, so it dials.

use std::net::TcpListener;
use std::time::Duration;

use wakeful::{EngineBuilder, Event, Server, Transport, host_fn};
use wakeful_benchkit::engine::{PATIENCE, await_ready, channel, dial, offer, rid, step};
use wakeful_benchkit::job::{Job, Library, Sink, Source, Trips, announce};

use crate::layer::WakefulTokio;

pub struct Pieces(pub Transport);

/// On the direct transport.
pub struct TokioPieces;

/// Announces where the producer must listen.
fn announce_free_port() -> String {
    let free = format!("tcp://{}", TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap());
    announce([free.clone()]);
    free
}

impl Library for TokioPieces {
    fn supports(&self, job: Job) -> bool {
        !job.has_requests()
    }

    fn serve(&self, job: Job, mut sink: Sink) {
        WakefulTokio::AsTheJobSays.run(job, async |handle| {
            handle.with(|engine| dial(engine, "caller", &announce_free_port()));
            let mut pieces = handle.request_stream(&channel(), &[b"?"], Duration::MAX).await.unwrap();
            while let Ok(Some(piece)) = pieces.recv().await {
                sink.take(&piece[0]);
            }
        });
    }

    fn stream(&self, job: Job, endpoint: &str, mut source: Source) {
        WakefulTokio::AsTheJobSays.run(job, async |handle| {
            let server = Server::new(channel(), rid("server"), endpoint.parse().unwrap());
            handle.with(|engine| engine.serve(server)).unwrap();
            let request = handle.requests(&channel()).recv().await.unwrap();
            loop {
                let (record, count) = source.burst();
                for _ in 0..count {
                    request.responder.send_piece(&[record]).await.unwrap();
                }
            }
        });
    }

    fn ask(&self, _: Job, _: &str, _: &mut Trips) {
        unreachable!("it supports no job with requests");
    }
}

impl Library for Pieces {
    fn supports(&self, job: Job) -> bool {
        !job.has_requests()
    }

    fn serve(&self, _: Job, mut sink: Sink) {
        let mut engine = EngineBuilder::new().transport(self.0).build().unwrap();
        dial(&mut engine, "caller", &announce_free_port());
        await_ready(&mut engine, 1);
        engine.request_stream(&channel(), &[b"?"], Duration::MAX).unwrap();
        let mut host = host_fn(|event, _| {
            if let Event::Piece { parts, .. } = event {
                sink.take(parts.get(0).unwrap());
            }
        });
        loop {
            engine.wait(None).unwrap();
            engine.turn_for(Duration::from_millis(2), &mut host).polled().unwrap();
        }
    }

    fn stream(&self, _: Job, endpoint: &str, mut source: Source) {
        let mut engine = EngineBuilder::new().transport(self.0).build().unwrap();
        engine.serve(Server::new(channel(), rid("server"), endpoint.parse().unwrap())).unwrap();
        let mut asked = None;
        let token = loop {
            step(&mut engine, PATIENCE, |event, _| {
                if let Event::Request { token, .. } = event {
                    asked = Some(token.claim());
                }
            });
            if let Some(token) = asked.take() {
                break token;
            }
        };
        loop {
            let ((record, count), mut outbox) = (source.burst(), engine.outbox());
            let sent = offer(count, || outbox.send_piece(&token, &[record]));
            drop(outbox);
            step(&mut engine, if sent < count { PATIENCE } else { Duration::ZERO }, |_, _| {});
        }
    }

    fn ask(&self, _: Job, _: &str, _: &mut Trips) {
        unreachable!("it supports no job with requests");
    }
}

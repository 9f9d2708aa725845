//! Bare libzmq: a DEALER and a ROUTER, the sockets of ClientServer, with no header and no liveness.

use crate::job::{Job, Library, Sink, Source, Traffic, Trips, announce};

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Raw {
    /// One frame for each record, and libzmq's default queues.
    Plain,
    /// [`Job::batch`] records are copied into each frame, and the queues hold 16 frames.
    Batched,
}

impl Raw {
    fn socket(self, context: &zmq::Context, kind: zmq::SocketType) -> zmq::Socket {
        let socket = context.socket(kind).unwrap();
        socket.set_linger(0).unwrap();
        if self == Self::Batched {
            socket.set_sndhwm(16).unwrap();
            socket.set_rcvhwm(16).unwrap();
        }
        socket
    }

    fn dial(self, endpoint: &str) -> zmq::Socket {
        let dealer = self.socket(&zmq::Context::new(), zmq::DEALER);
        dealer.connect(endpoint).unwrap();
        dealer
    }
}

impl Library for Raw {
    fn supports(&self, job: Job) -> bool {
        *self == Self::Plain || job.traffic == Traffic::Bursts
    }

    fn has_ipc(&self) -> bool {
        true
    }

    fn serve(&self, job: Job, mut sink: Sink) {
        let context = zmq::Context::new();
        let routers: Vec<_> = (0..job.sockets()).map(|_| self.socket(&context, zmq::ROUTER)).collect();
        announce(routers.iter().map(|router| {
            // A ROUTER would drop the replies that exceed a limit.
            router.set_sndhwm(0).unwrap();
            router.bind(&job.bind()).unwrap();
            router.get_last_endpoint().unwrap().unwrap()
        }));
        let mut items: Vec<_> = routers.iter().map(|router| router.as_poll_item(zmq::POLLIN)).collect();
        // A single socket blocks in `recv`. Several are polled, and each is drained in turn.
        let flags = if routers.len() == 1 { 0 } else { zmq::DONTWAIT };
        let (mut route, mut frame) = (zmq::Message::new(), zmq::Message::new());
        while zmq::poll(&mut items, -1).is_ok() {
            for router in &routers {
                while router.recv(&mut route, flags).is_ok() {
                    router.recv(&mut frame, 0).unwrap();
                    if job.has_requests() {
                        router.send_multipart([&route[..], &frame[..]], 0).unwrap();
                    } else {
                        frame.chunks(job.bytes).for_each(|record| sink.take(record));
                    }
                }
            }
        }
    }

    fn stream(&self, job: Job, endpoint: &str, mut source: Source) {
        let dealer = self.dial(endpoint);
        loop {
            let (record, count) = source.burst();
            if *self == Self::Batched {
                let mut frame = Vec::with_capacity(job.batch() * job.bytes);
                (0..job.batch()).for_each(|_| frame.extend_from_slice(record));
                dealer.send(frame, 0).unwrap();
            } else {
                (0..count).for_each(|_| dealer.send(record, 0).unwrap());
            }
            source.sleep();
        }
    }

    fn ask(&self, job: Job, endpoint: &str, trips: &mut Trips) {
        let (dealer, payload, mut reply) = (self.dial(endpoint), job.payload(), zmq::Message::new());
        while let Some(count) = trips.due() {
            (0..count).for_each(|_| dealer.send(&payload[..], 0).unwrap());
            let mut flags = 0;
            while trips.in_flight() > 0 && dealer.recv(&mut reply, flags).is_ok() {
                trips.replied();
                flags = zmq::DONTWAIT;
            }
        }
    }
}

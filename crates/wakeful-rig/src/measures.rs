//! What can be measured of any stream of messages from a dialler to a listener.

use std::time::{Duration, Instant};

use wakeful::{EngineBuilder, Transport};

use crate::hosts::{Host, PORT};
use crate::plain::{Tcp, Zmq};
use crate::router::Path;
use crate::stage::{Load, Stage, ms, s};

/// What carries the messages.
pub enum Stack {
    Channel(EngineBuilder),
    /// With the seconds for which it may be silent.
    Session(EngineBuilder, u64),
    Tcp,
    Zmq,
}

pub fn on(transport: Transport) -> EngineBuilder {
    EngineBuilder::new().transport(transport)
}

impl Stack {
    /// Starts both ends, and returns the receiver.
    pub fn start(&self, stage: &mut Stage, load: Load) -> usize {
        let port = PORT + stage.players.len() as u16;
        let receiver = match self {
            Self::Channel(builder) => stage.listen(Load::Quiet, || Host::server(builder, port)),
            Self::Session(builder, time) => {
                stage.listen(Load::Quiet, || Host::session_listener(builder, port, *time))
            }
            Self::Tcp => stage.listen(Load::Quiet, || Tcp::listen(port)),
            Self::Zmq => stage.listen(Load::Quiet, || Zmq::listen(zmq::PULL, port)),
        };
        match self {
            Self::Channel(builder) => stage.dial(load, || Host::client(builder, port)),
            Self::Session(builder, time) => stage.dial(load, || Host::session_dialler(builder, port, *time)),
            Self::Tcp => stage.dial(load, || Tcp::dial(port)),
            Self::Zmq => stage.dial(load, || Zmq::dial(zmq::PUSH, port)),
        };
        receiver
    }

    /// Plays an outage for ten connections, whose probes are spread over their interval. Returns how many ends have reported a
    /// loss, and how long after the outage the last connection carried traffic again.
    pub fn outage(&self, round_trip: Duration, time: Duration) -> (usize, Duration) {
        let mut stage = Stage::new(Path { round_trip, ..Path::default() });
        let receivers = [(); 10].map(|()| {
            stage.play(ms(470));
            self.start(&mut stage, Load::Steady)
        });
        stage.until_traffic(&receivers, s(10));
        stage.play(s(2));
        stage.outage(time);
        let step = std::mem::replace(&mut stage.step, ms(5));
        let recovery = stage.until_traffic(&receivers, s(70));
        stage.step = step;
        // A verdict can still follow, if the other direction is late.
        stage.play(s(16).saturating_sub(time));
        (stage.losses().len(), recovery)
    }

    /// Returns the megabytes a second of an upload, in the 20 s after its first 20 s.
    #[expect(clippy::cast_precision_loss, reason = "it is a measurement")]
    pub fn rate(&self, path: Path) -> f64 {
        let mut stage = Stage::new(path);
        stage.step = (path.round_trip / 100).max(ms(1));
        let receiver = self.start(&mut stage, Load::Flood);
        stage.play(s(20));
        let (began, before) = (Instant::now(), stage.players[receiver].diary.bytes);
        stage.play(s(20));
        assert_eq!(stage.losses(), [""; 0]);
        (stage.players[receiver].diary.bytes - before) as f64 / 1e6 / began.elapsed().as_secs_f64()
    }
}

/// Returns a path of 40 Mbit/s.
pub fn long_path(round_trip: Duration) -> Path {
    Path { round_trip, bytes_per_second: Some(5_000_000), ..Path::default() }
}

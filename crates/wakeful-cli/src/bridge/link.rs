//! One connection to a plain ZeroMQ socket. A message stays in its input until it is taken, so a link whose messages have no
//! way on is not read, and TCP slows its peer. This module must not know the engine.

use std::collections::VecDeque;
use std::net::Shutdown;
use std::rc::Rc;
use std::time::{Duration, Instant};

use rustix::buffer::spare_capacity;
use rustix::io::Errno;
use rustix::net::SendFlags;
use smallvec::SmallVec;
use socket2::Socket;

use super::zmtp::{self, Command, Decoded, Decoder, Fault, GREETING_BYTES, Greeting, Mechanism, Metadata};

const READ_BYTES: usize = 64 << 10;
const READ_AHEAD_BYTES_MAX: usize = 1 << 20;
const MESSAGE_BYTES_MAX: u32 = 1 << 30;
/// While this much output waits, the peer is slow.
const OUTPUT_BYTES_MAX: usize = 256 << 10;
const HANDSHAKE_TIME_MAX: Duration = Duration::from_secs(20);
const MISMATCH: &str = "a plain peer has another type than --from or --to names, or wants CURVE or PLAIN";
/// With this flag, the last bytes leave in one packet with the end of the stream.
#[cfg(target_os = "linux")]
const WITH_END: SendFlags = SendFlags::MORE;
#[cfg(not(target_os = "linux"))]
const WITH_END: SendFlags = SendFlags::empty();

pub type Parts<'a> = SmallVec<[&'a [u8]; 8]>;

/// What the bridge is to its plain peers.
pub struct Own {
    pub socket_type: &'static str,
    pub peer_types: &'static [&'static str],
    /// The filters of a SUB socket.
    pub prefixes: Vec<String>,
}

/// What a direction keeps for each link.
pub trait State: Default {
    /// Takes a command that comes after the handshake.
    fn obey(&mut self, _: Command<'_>) {}
}

#[derive(Clone, Copy, PartialEq)]
enum Stage {
    Greeting,
    Ready(Greeting),
    Open { peer_type: &'static str },
    Ended,
}

#[derive(Clone, Copy, PartialEq)]
enum Writing {
    Open,
    /// The stream ends behind the output that waits.
    Ending,
    Ended,
}

#[expect(clippy::struct_excessive_bools, reason = "the poller reports each by itself")]
pub struct Link<T> {
    pub id: usize,
    /// The number of the dial that made it.
    pub dial: Option<usize>,
    pub state: T,
    /// Messages that were cut off in either direction.
    pub dropped: u64,
    /// What its peer has done wrong.
    pub fault: Option<&'static str>,
    socket: Socket,
    own: Rc<Own>,
    stage: Stage,
    begun: Instant,

    input: Vec<u8>,
    taken: usize,
    decoder: Decoder,
    /// The size of the whole message at `taken`.
    message: Option<usize>,
    /// Whether that is only the beginning of a message with over 256 parts or 1 GiB. Its rest is skipped.
    pub is_truncated: bool,
    /// A second PONG could reach a peer that has closed, whose kernel would then drop its last messages.
    pings_answered: usize,
    /// Whether the input behind that message was searched for a PING.
    is_searched: bool,
    is_readable: bool,
    has_hung_up: bool,
    /// A link is read once in a round, so that it cannot keep the others or the engine waiting.
    has_read: bool,

    output: Vec<u8>,
    written: usize,
    /// Where each message ends that is not yet written whole.
    ends: VecDeque<usize>,
    is_writable: bool,
    writing: Writing,
}

impl<T: State> Link<T> {
    pub fn new(id: usize, dial: Option<usize>, socket: Socket, own: Rc<Own>) -> Self {
        Self {
            id,
            dial,
            state: T::default(),
            dropped: 0,
            fault: None,
            socket,
            own,
            stage: Stage::Greeting,
            begun: Instant::now(),
            input: Vec::new(),
            taken: 0,
            decoder: Decoder::default(),
            message: None,
            is_truncated: false,
            pings_answered: 0,
            is_searched: false,
            is_readable: false,
            has_hung_up: false,
            has_read: false,
            output: zmtp::greeting(Mechanism::Null, dial.is_none()).into(),
            written: 0,
            ends: VecDeque::new(),
            is_writable: false,
            writing: Writing::Open,
        }
    }

    pub fn note(&mut self, event: &mio::event::Event) {
        self.has_hung_up |= event.is_read_closed() || event.is_error();
        self.is_readable |= event.is_readable() || self.has_hung_up;
        self.is_writable |= event.is_writable() || self.has_hung_up;
    }

    /// Returns whether messages can go to the peer.
    pub fn is_open(&self) -> bool {
        matches!(self.stage, Stage::Open { .. }) && self.writing == Writing::Open && !self.has_hung_up
    }

    pub fn is(&self, peer_type: &'static str) -> bool {
        self.stage == Stage::Open { peer_type }
    }

    pub fn has_ended(&self) -> bool {
        self.stage == Stage::Ended
    }

    /// Returns whether all that the peer has sent so far is taken.
    pub fn is_idle(&self) -> bool {
        !self.is_readable && self.taken == self.input.len()
    }

    /// Returns whether a whole message is there. This also runs the handshake, and notices the end.
    pub fn has_message(&mut self) -> bool {
        while self.message.is_none() && !self.has_ended() {
            match self.decode() {
                Ok(true) => {}
                Ok(false) if self.read() => {}
                Ok(false) => break,
                Err(fault) => {
                    self.fault = Some(match fault {
                        Fault::TooLarge => {
                            "a plain peer is closed, because a part has over 1 GiB, or a command over 4 KiB"
                        }
                        Fault::Mechanism | Fault::Refusal => MISMATCH,
                        _ => {
                            "a peer of the plain side does not speak ZMTP 3, which libzmq does from version 4 on"
                        }
                    });
                    self.end();
                }
            }
        }
        self.message.is_some()
    }

    /// Returns the parts of that message.
    pub fn message(&mut self) -> (Parts<'_>, &mut T) {
        (parts_of(&self.input[self.taken..][..self.message.unwrap_or(0)]), &mut self.state)
    }

    pub fn take(&mut self) {
        self.taken += self.message.take().unwrap_or(0);
    }

    /// Returns false if it needs more input.
    fn decode(&mut self) -> Result<bool, Fault> {
        let input = &self.input[self.taken..];
        if self.stage == Stage::Greeting {
            let Some(greeting) = zmtp::read_greeting(input, Mechanism::Null)? else { return Ok(false) };
            // Dialling a local port without a listener ends in this, once the kernel picks that same port as the source.
            let [own, peer] =
                [self.socket.local_addr(), self.socket.peer_addr()].map(|at| at.ok()?.as_socket());
            if own.is_some() && own == peer {
                let _ = self.socket.set_linger(Some(Duration::ZERO));
                self.end();
                return Ok(true);
            }
            (self.stage, self.taken) = (Stage::Ready(greeting), self.taken + GREETING_BYTES);
            Command::Ready(Metadata { socket_type: self.own.socket_type.as_bytes(), identity: &[] })
                .emit(&mut self.output);
            return Ok(true);
        }
        match self.decoder.next(input, MESSAGE_BYTES_MAX)? {
            Decoded::Needs(_) => return Ok(false),
            Decoded::Message(_) if matches!(self.stage, Stage::Ready(_)) => return Err(Fault::Command),
            // The decoder takes the rest of a truncated message for the next one.
            Decoded::Message(message) => {
                if std::mem::replace(&mut self.is_truncated, message.is_truncated) {
                    self.taken += message.encoded;
                } else {
                    self.message = Some(message.encoded);
                }
            }
            Decoded::Command { body, used } => {
                match (self.stage, Command::parse(&input[body])?) {
                    (Stage::Ready(greeting), Command::Ready(peer)) => {
                        let fitting = self.own.peer_types.iter().find(|it| it.as_bytes() == peer.socket_type);
                        self.stage = Stage::Open { peer_type: fitting.ok_or(Fault::Refusal)? };
                        for prefix in &self.own.prefixes {
                            zmtp::put_filter(&mut self.output, greeting, prefix.as_bytes(), true);
                        }
                    }
                    (Stage::Ready(_), _) => return Err(Fault::Refusal),
                    (_, Command::Ping { .. }) if self.pings_answered > 0 => self.pings_answered -= 1,
                    (_, Command::Ping { context }) if self.has_room() => {
                        Command::Pong { context }.emit(&mut self.output);
                    }
                    (_, command) => self.state.obey(command),
                }
                self.taken += used;
            }
        }
        Ok(true)
    }

    /// Returns whether more input has come.
    fn read(&mut self) -> bool {
        if !self.is_readable || std::mem::replace(&mut self.has_read, true) {
            return false;
        }
        self.input.drain(..std::mem::take(&mut self.taken));
        self.input.reserve(READ_BYTES / if self.input.capacity() == 0 { 1 } else { 2 });
        self.is_searched = false;
        match rustix::io::read(&self.socket, spare_capacity(&mut self.input)) {
            // A short read has emptied the socket, except for an end that no further event will report.
            Ok(1..) => self.is_readable = self.input.len() == self.input.capacity() || self.has_hung_up,
            Err(Errno::AGAIN) => self.is_readable = false,
            Err(Errno::INTR) => {}
            Ok(0) | Err(_) if self.message.is_some() => self.has_hung_up = true,
            Ok(0) | Err(_) => {
                let has_spoken = matches!(self.stage, Stage::Ready(_))
                    || self.stage == Stage::Greeting && !self.input.is_empty();
                self.fault = (has_spoken && self.writing == Writing::Open).then_some(MISMATCH);
                self.end();
            }
        }
        true
    }

    /// Ends the link now.
    pub fn end(&mut self) {
        self.dropped += u64::from(matches!(self.stage, Stage::Open { .. }) && self.taken < self.input.len());
        (self.stage, self.message, self.writing) = (Stage::Ended, None, Writing::Ended);
    }

    /// Ends the output in order. The peer then closes, and keeps its later messages for its next connection.
    pub fn end_writing(&mut self) {
        if self.stage == Stage::Greeting {
            self.end();
        } else if self.writing == Writing::Open {
            self.writing = Writing::Ending;
        }
    }

    pub fn can_answer(&self) -> bool {
        self.writing == Writing::Open
    }

    pub fn has_room(&self) -> bool {
        self.unsent_bytes() < OUTPUT_BYTES_MAX
    }

    pub fn unsent_bytes(&self) -> usize {
        self.output.len() - self.written
    }

    pub fn unsent(&self) -> usize {
        self.ends.len()
    }

    /// Queues a message of any size, behind an envelope that is encoded already. ZeroMQ has no message without a part.
    pub fn send(&mut self, envelope: &[u8], parts: &[&[u8]]) {
        self.output.extend_from_slice(envelope);
        let (head, parts) = parts.split_first().map_or((&[][..], parts), |(head, parts)| (head, parts));
        zmtp::put_message(&mut self.output, head, parts);
        self.ends.push_back(self.output.len());
    }

    /// Ends a round, and writes. Returns whether the next round has work that the poller will not report.
    pub fn flush(&mut self) -> bool {
        let had_room = self.has_room();
        while self.unsent_bytes() > 0 && self.is_writable && self.writing != Writing::Ended {
            let flags = if self.writing == Writing::Ending { WITH_END } else { SendFlags::empty() };
            match rustix::net::send(&self.socket, &self.output[self.written..], flags) {
                Ok(bytes) => self.written += bytes,
                Err(Errno::AGAIN) => self.is_writable = false,
                Err(Errno::INTR) => {}
                Err(_) => self.writing = Writing::Ended,
            }
        }
        if !self.output.is_empty() {
            self.forget_written();
        }
        if self.writing == Writing::Ending && self.output.is_empty() {
            self.writing = Writing::Ended;
            let _ = self.socket.shutdown(Shutdown::Write);
        }
        std::mem::take(&mut self.has_read) && self.is_readable || !had_room && self.has_room()
    }

    fn forget_written(&mut self) {
        self.ends.drain(..self.ends.partition_point(|end| *end <= self.written));
        if self.writing == Writing::Ended {
            self.dropped += self.ends.drain(..).len() as u64;
            self.written = self.output.len();
        }
        // So each byte is moved once at most, on average.
        if self.written >= self.unsent_bytes() {
            self.ends.iter_mut().for_each(|end| *end -= self.written);
            self.output.drain(..std::mem::take(&mut self.written));
        }
    }

    /// Reads a little beyond a message that has to wait, because a peer with heartbeats hangs up unless its PING is answered.
    fn answer_pings(&mut self) {
        while self.is_readable
            && self.is_open()
            && self.input.len() - self.taken - self.message.unwrap_or(0) < READ_AHEAD_BYTES_MAX
        {
            self.has_read = false;
            self.read();
        }
        if std::mem::replace(&mut self.is_searched, true) {
            return;
        }
        let (mut decoder, mut rest, mut pings) =
            (Decoder::default(), &self.input[self.taken + self.message.unwrap_or(0)..], 0);
        loop {
            rest = match decoder.next(rest, MESSAGE_BYTES_MAX) {
                Ok(Decoded::Message(message)) => &rest[message.encoded..],
                Ok(Decoded::Command { body, used }) => {
                    if let Ok(Command::Ping { context }) = Command::parse(&rest[body]) {
                        pings += 1;
                        if pings > self.pings_answered && self.has_room() {
                            Command::Pong { context }.emit(&mut self.output);
                        }
                    }
                    &rest[used..]
                }
                Ok(Decoded::Needs(_)) | Err(_) => break,
            };
        }
        self.pings_answered = pings;
    }

    /// Ends a handshake whose time is over, and frees what a large message has left.
    pub fn tidy(&mut self, now: Instant) {
        if matches!(self.stage, Stage::Greeting | Stage::Ready(_)) && now >= self.begun + HANDSHAKE_TIME_MAX {
            self.end();
        }
        self.input.drain(..std::mem::take(&mut self.taken));
        if self.message.is_some() && self.is_open() {
            self.answer_pings();
        }
        for buffer in [&mut self.input, &mut self.output] {
            buffer.shrink_to(2 * buffer.len() + READ_BYTES);
        }
    }
}

/// Returns the parts of an encoded message.
pub fn parts_of(mut message: &[u8]) -> Parts<'_> {
    let mut parts = Parts::new();
    while let Some((part, rest)) = zmtp::next_frame(message) {
        parts.push(part);
        message = rest;
    }
    parts
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    impl State for () {}

    #[test]
    fn a_socket_that_has_connected_to_itself_is_no_peer() {
        let socket = Socket::new(socket2::Domain::IPV4, socket2::Type::STREAM, None).unwrap();
        socket.bind(&std::net::SocketAddr::from(([127, 0, 0, 1], 0)).into()).unwrap();
        socket.connect(&socket.local_addr().unwrap()).unwrap();
        let own = Own { socket_type: "DEALER", peer_types: &["DEALER"], prefixes: Vec::new() };
        let mut link = Link::<()>::new(1, Some(0), socket, Rc::new(own));
        (link.is_readable, link.is_writable) = (true, true);
        link.flush();
        assert!(!link.has_message() && link.has_ended());
    }
}

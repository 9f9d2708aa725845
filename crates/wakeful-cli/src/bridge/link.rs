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
use wakeful::internal::handshake::{self, Awaited, Failure, Handshake};

use super::zmtp::{self, Command, Decoded, Decoder, Fault, GREETING_BYTES, Mechanism, SocketType};

const READ_BYTES: usize = 64 << 10;
const READ_AHEAD_BYTES_MAX: usize = 1 << 20;
const MESSAGE_BYTES_MAX: u32 = 1 << 30;
/// While this much output waits, the peer is slow.
const OUTPUT_BYTES_MAX: usize = 256 << 10;
const HANDSHAKE_TIME_MAX: Duration = Duration::from_secs(20);
const MISMATCH: &str = "a plain peer has another type than --from or --to names, or wants CURVE or PLAIN";
const OLD: &str = "a plain peer speaks ZMTP 2 or another protocol; the bridge needs ZMTP 3, as in libzmq 4";
const UNKNOWN: &str =
    "a plain peer hung up before it named its version: it speaks only ZMTP 2, or wants CURVE or PLAIN";
const TOO_LARGE: &str = "a plain peer is closed, because a part has over 1 GiB, or a filter over 1 MiB";
const COMMAND_BYTES_MAX: usize = 1 << 20;
/// With this flag, the last bytes leave in one packet with the end of the stream.
#[cfg(target_os = "linux")]
const WITH_END: SendFlags = SendFlags::MORE;
#[cfg(not(target_os = "linux"))]
const WITH_END: SendFlags = SendFlags::empty();

pub type Parts<'a> = SmallVec<&'a [u8], 8>;

/// What the bridge is to its plain peers.
pub struct Own {
    pub socket_type: SocketType,
    pub peer_types: &'static [&'static str],
    /// The filters of a SUB socket.
    pub prefixes: Vec<String>,
    /// The routing id by which a ROUTER can call it, or nothing.
    pub identity: Vec<u8>,
}

impl Own {
    pub fn new(socket_type: SocketType, peer_types: &'static [&'static str]) -> Self {
        Self { socket_type, peer_types, prefixes: Vec::new(), identity: Vec::new() }
    }

    fn handshake(&self, listens: bool) -> Handshake {
        let (socket_type, mechanism) = (self.socket_type, Mechanism::Null);
        // A peer sends as soon as it has our READY. So that waits for the peer's own, and a drain can still turn it away.
        let mut handshake = Handshake::new(
            handshake::Own { socket_type, mechanism, identity: None, listens, defers_ready: true },
            None,
        );
        handshake.name = self.identity[..].into();
        self.prefixes.iter().for_each(|prefix| handshake.keep_filter(prefix.as_bytes(), true));
        handshake
    }
}

/// What a direction keeps for each link.
pub trait State: Default {
    /// Takes a command that comes after the handshake.
    fn obey(&mut self, _: Command<'_>) {}
}

#[derive(Clone, Copy, PartialEq)]
enum Stage {
    Handshake,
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
    handshake: Handshake,
    begun: Instant,
    /// The routing id that its peer has chosen.
    pub identity: Option<Rc<[u8]>>,
    /// How long its peer has promised never to be silent, in its last PING.
    time_to_live: Option<Duration>,
    /// How many bytes were read in all. And that count and the time after each read that has brought waiting input.
    position: u64,
    arrivals: VecDeque<(u64, Instant)>,
    /// How many whole messages the last search has found behind the first.
    behind: usize,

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
        let (mut handshake, mut output) = (own.handshake(dial.is_none()), Vec::new());
        handshake.begin(&mut output);
        Self {
            id,
            dial,
            state: T::default(),
            dropped: 0,
            fault: None,
            socket,
            own,
            stage: Stage::Handshake,
            handshake,
            identity: None,
            time_to_live: None,
            position: 0,
            arrivals: VecDeque::new(),
            behind: 0,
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
            output,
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
                    self.fault = Some(fault);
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
        self.behind = self.behind.saturating_sub(1);
    }

    /// Returns how many messages are known to wait.
    pub fn untaken(&self) -> usize {
        self.behind + usize::from(self.message.is_some())
    }

    /// Returns when the first of them was read.
    pub fn arrived_at(&mut self) -> Instant {
        let end = self.position - (self.input.len() - self.taken - self.message.unwrap_or(0)) as u64;
        self.arrivals.drain(..self.arrivals.partition_point(|(position, _)| *position < end));
        self.arrivals.front().map_or(self.begun, |(_, at)| *at)
    }

    /// Returns false if it needs more input.
    fn decode(&mut self) -> Result<bool, &'static str> {
        let input = &self.input[self.taken..];
        if self.handshake.awaited == Awaited::Greeting {
            return if input.is_empty() { Ok(false) } else { self.greet() };
        }
        let words = |fault| if fault == Fault::TooLarge { TOO_LARGE } else { OLD };
        match self.decoder.next_within::<COMMAND_BYTES_MAX>(input, MESSAGE_BYTES_MAX).map_err(words)? {
            Decoded::Needs(_) => return Ok(false),
            Decoded::Message(_) if self.stage == Stage::Handshake => return Err(OLD),
            // The decoder takes the rest of a truncated message for the next one.
            Decoded::Message(message) => {
                if std::mem::replace(&mut self.is_truncated, message.is_truncated) {
                    self.taken += message.encoded;
                } else {
                    self.message = Some(message.encoded);
                }
            }
            Decoded::Command { body, used } => {
                match (self.stage, Command::parse(&input[body]).map_err(words)?) {
                    (Stage::Handshake, ready @ Command::Ready(peer)) => {
                        self.handshake.take(ready, false, &mut self.output).or(Err(MISMATCH))?;
                        let fitting = self.own.peer_types.iter().find(|it| it.as_bytes() == peer.socket_type);
                        self.stage = Stage::Open { peer_type: fitting.ok_or(MISMATCH)? };
                        self.identity = (!peer.identity.is_empty()).then(|| peer.identity.into());
                    }
                    (Stage::Handshake, _) => return Err(MISMATCH),
                    (_, Command::Ping { ttl, context }) => {
                        self.time_to_live = (ttl > 0).then(|| Duration::from_millis(100) * ttl.into());
                        if self.pings_answered == 0 && self.has_room() {
                            Command::Pong { context }.emit(&mut self.output);
                        }
                        self.pings_answered = self.pings_answered.saturating_sub(1);
                    }
                    (_, command) => self.state.obey(command),
                }
                self.taken += used;
            }
        }
        Ok(true)
    }

    fn greet(&mut self) -> Result<bool, &'static str> {
        // Dialling a local port without a listener ends in this, once the kernel picks that same port as the source.
        let [own, peer] = [self.socket.local_addr(), self.socket.peer_addr()].map(|at| at.ok()?.as_socket());
        if own.is_some() && own == peer {
            let _ = self.socket.set_linger(Some(Duration::ZERO));
            self.end();
            return Ok(true);
        }
        let greeted = self.handshake.greet(&self.input, &mut self.output);
        self.taken = if greeted == Ok(true) { GREETING_BYTES } else { 0 };
        greeted.map_err(|failure| if failure == Failure::Mechanism { MISMATCH } else { OLD })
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
            Ok(bytes @ 1..) => {
                self.is_readable = self.input.len() == self.input.capacity() || self.has_hung_up;
                if self.message.is_none() {
                    self.arrivals.clear();
                }
                self.position += bytes as u64;
                self.arrivals.push_back((self.position, Instant::now()));
            }
            Err(Errno::AGAIN) => self.is_readable = false,
            Err(Errno::INTR) => {}
            Ok(0) | Err(_) if self.message.is_some() => self.has_hung_up = true,
            Ok(0) | Err(_) => {
                let has_greeted = self.handshake.awaited != Awaited::Greeting;
                let has_spoken = self.stage == Stage::Handshake && (has_greeted || !self.input.is_empty());
                let has_version = has_greeted || self.input.len() >= zmtp::GREETING_BEGINNING;
                self.fault = (has_spoken && self.writing == Writing::Open).then_some(if has_version {
                    MISMATCH
                } else {
                    UNKNOWN
                });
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
        if self.handshake.awaited == Awaited::Greeting {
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
    fn read_ahead(&mut self) {
        let mut before = None;
        while self.is_readable
            && before.replace(self.position) != Some(self.position)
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
        self.behind = 0;
        loop {
            rest = match decoder.next_within::<COMMAND_BYTES_MAX>(rest, MESSAGE_BYTES_MAX) {
                Ok(Decoded::Message(message)) => {
                    self.behind += usize::from(!message.is_truncated);
                    &rest[message.encoded..]
                }
                Ok(Decoded::Command { body, used }) => {
                    if let Ok(Command::Ping { context, .. }) = Command::parse(&rest[body]) {
                        pings += 1;
                        if pings > self.pings_answered && self.has_room() && self.is_open() {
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

    /// Ends a handshake or a silence whose time is over, and frees what a large message has left.
    pub fn tidy(&mut self, now: Instant) {
        if self.stage == Stage::Handshake && now >= self.begun + HANDSHAKE_TIME_MAX {
            self.end();
        }
        self.input.drain(..std::mem::take(&mut self.taken));
        if self.message.is_some() {
            self.read_ahead();
            self.arrived_at();
        }
        let heard = self.arrivals.back().zip(self.time_to_live);
        if !self.is_readable && heard.is_some_and(|((_, at), time)| now > *at + time) {
            // The input that has come is still read to its end.
            let _ = self.socket.shutdown(Shutdown::Both);
            (self.is_readable, self.has_hung_up, self.writing) = (true, true, Writing::Ended);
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
        let own = Own::new(SocketType::Dealer, &["DEALER"]);
        let mut link = Link::<()>::new(1, Some(0), socket, Rc::new(own));
        (link.is_readable, link.is_writable) = (true, true);
        link.flush();
        assert!(!link.has_message() && link.has_ended());
    }
}

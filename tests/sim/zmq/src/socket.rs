//! Simulates the calls of a program on its sockets. The I/O thread puts commands into a socket's mailbox.
//! They take effect only when a call on that socket processes them.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use crate::world::{LinkIx, Process, Record, World, descriptor};
use crate::{Error, PollEvents, Result, SocketType};

/// After this many reads, a socket processes its mailbox even if it has more records to read.
const READS_A_LOOK: u32 = 100;
/// A send processes the mailbox only if this many nanoseconds have passed since the socket last processed it.
const SENDS_LOOK_AFTER: u64 = 1_000_000;

/// A command of the I/O thread to a socket.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Command {
    /// A connection is established.
    Attached { link: LinkIx, end: usize },
    /// A record arrived on a connection that the socket had read until it was empty.
    Readable { link: LinkIx, end: usize },
    /// The I/O thread has taken `read` records in total from the queue of outgoing records.
    Credit { link: LinkIx, end: usize, read: u64 },
    /// A connection has ended.
    Ended { link: LinkIx, end: usize },
    /// A monitor event arrived.
    Told,
    /// The program disconnected the socket.
    Disconnect { link: LinkIx },
}

/// The state of one socket.
#[derive(Debug)]
pub(crate) struct SocketState {
    pub(crate) kind: SocketType,
    pub(crate) process: Process,
    pub(crate) linger: i32,
    pub(crate) send_max: u32,
    pub(crate) receive_max: u32,
    pub(crate) frame_bytes_max: i64,
    /// The size of the system's send buffer.
    pub(crate) out_bytes: usize,
    /// The size of the system's receive buffer.
    pub(crate) in_bytes: usize,
    pub(crate) is_mandatory: bool,
    pub(crate) identity: Vec<u8>,
    pub(crate) is_closed: bool,
    /// Its process was killed.
    pub(crate) is_dead: bool,
    /// The endpoint where the socket listens, or empty.
    pub(crate) endpoint: String,
    /// The endpoint that the socket dials, or empty.
    pub(crate) dials: String,
    pub(crate) mailbox: VecDeque<Command>,
    /// The endpoint and the events of a monitor that has no reader yet.
    pub(crate) monitor_place: Option<(String, i32)>,
    /// The number of the socket that reads the monitor, and the events.
    pub(crate) monitor: Option<(u32, i32)>,
    /// The time of the last monitor event.
    pub(crate) told_at: u64,
    /// The unread monitor events, if this socket reads a monitor.
    pub(crate) told: VecDeque<Record>,
    /// Whether the reader of a monitor found no event. The next event then sends it a command.
    pub(crate) reader_sleeps: bool,
    /// The remaining frames of the record that the program reads.
    pub(crate) reading: VecDeque<Vec<u8>>,
    reading_fd: Option<i32>,
    /// The frames so far of the record that the program writes.
    writing: Record,
    /// The records that were sent before there was a connection.
    pub(crate) before: VecDeque<Record>,
    /// The connection that this socket dialled.
    pub(crate) dialled: Option<LinkIx>,
    /// The connections of a ROUTER by routing id, and the reverse.
    routes: BTreeMap<Vec<u8>, (LinkIx, usize)>,
    names: BTreeMap<LinkIx, Vec<u8>>,
    /// The connections that may have a record to read. The next one to read is the first.
    active: VecDeque<(LinkIx, usize)>,
    /// The connections that have ended and may still have records to read.
    ended: BTreeSet<LinkIx>,
    /// The prefixes of each subscriber of a publisher.
    wanted: BTreeMap<LinkIx, Vec<Vec<u8>>>,
    reads: u32,
    looked_at: u64,
}

impl SocketState {
    pub(crate) fn new(kind: SocketType, process: Process, buffer: usize) -> Self {
        Self {
            kind,
            process,
            linger: -1,
            send_max: 1_000,
            receive_max: 1_000,
            frame_bytes_max: -1,
            out_bytes: buffer,
            in_bytes: buffer,
            is_mandatory: false,
            identity: Vec::new(),
            is_closed: false,
            is_dead: false,
            endpoint: String::new(),
            dials: String::new(),
            mailbox: VecDeque::new(),
            monitor_place: None,
            monitor: None,
            told_at: 0,
            told: VecDeque::new(),
            reader_sleeps: false,
            reading: VecDeque::new(),
            reading_fd: None,
            writing: Vec::new(),
            before: VecDeque::new(),
            dialled: None,
            routes: BTreeMap::new(),
            names: BTreeMap::new(),
            active: VecDeque::new(),
            ended: BTreeSet::new(),
            wanted: BTreeMap::new(),
            reads: 0,
            looked_at: 0,
        }
    }
}

impl World {
    /// Processes all commands in a socket's mailbox. That consumes the edge of its file descriptor.
    fn look(&mut self, number: u32) {
        self.take_edge(descriptor(number));
        let now = self.now();
        self.socket(number).looked_at = now;
        while let Some(command) = self.socket(number).mailbox.pop_front() {
            self.obey(number, command);
        }
    }

    /// Processes one command of the I/O thread.
    fn obey(&mut self, number: u32, command: Command) {
        match command {
            Command::Attached { link, end } => {
                if self.socket(number).kind == SocketType::ROUTER {
                    let name = self.identity_for(link, end);
                    let state = self.socket(number);
                    if state.routes.contains_key(&name) {
                        return;
                    }
                    state.routes.insert(name.clone(), (link, end));
                    state.names.insert(link, name);
                }
                let state = self.socket(number);
                state.wanted.entry(link).or_default();
                state.active.push_back((link, end));
                self.take_subscriptions(number);
            }
            Command::Readable { link, end } => {
                let state = self.socket(number);
                if !state.active.contains(&(link, end)) {
                    state.active.push_back((link, end));
                }
                self.take_subscriptions(number);
            }
            Command::Credit { link, end, read } => {
                if let Some(link) = self.links.get_mut(&link) {
                    link.ends[end].pipe.credited = read;
                }
            }
            Command::Ended { link, end } => {
                self.socket(number).ended.insert(link);
                if self.links.get(&link).is_none_or(|link| link.ends[end].pipe.inn.is_empty()) {
                    self.end_pipe(number, link);
                }
            }
            Command::Told => {}
            Command::Disconnect { link } => self.close_end(link, 0),
        }
    }

    /// Removes an ended connection from its socket.
    fn end_pipe(&mut self, number: u32, link: LinkIx) {
        let state = self.socket(number);
        if let Some(name) = state.names.remove(&link) {
            state.routes.remove(&name);
        }
        state.wanted.remove(&link);
        state.ended.remove(&link);
        state.active.retain(|(active, _)| *active != link);
        // A socket that dialled keeps the connection. It accepts further records and loses them.
        if state.dialled != Some(link) {
            if let Some(end) = self.links.get_mut(&link).map(|this| &mut this.ends[1]) {
                end.is_done = true;
            }
            self.clear_away(link);
        }
    }

    /// If the socket is a publisher, reads the subscriptions that have arrived.
    fn take_subscriptions(&mut self, number: u32) {
        if self.socket(number).kind != SocketType::PUB {
            return;
        }
        while let Some((record, link, _)) = self.pop(number) {
            let Some((wants, prefix)) = record.first().and_then(|frame| frame.split_first()) else {
                continue;
            };
            let Some(wanted) = self.socket(number).wanted.get_mut(&link) else { continue };
            if *wants == 1 {
                wanted.push(prefix.to_vec());
            } else if let Some(at) = wanted.iter().position(|known| known == prefix) {
                wanted.swap_remove(at);
            }
        }
    }

    /// Takes the next record, with its connection and its file descriptor. The connections take turns, one
    /// record each.
    fn pop(&mut self, number: u32) -> Option<(Record, LinkIx, i32)> {
        while let Some(&(link, end)) = self.socket(number).active.front() {
            let half = u64::from(self.socket(number).receive_max.div_ceil(2));
            let mut credit = false;
            let popped = self.links.get_mut(&link).and_then(|this| {
                let fd = this.ends[end].fd;
                let pipe = &mut this.ends[end].pipe;
                let record = pipe.inn.pop_front();
                if record.is_some() {
                    pipe.read += 1;
                    credit = half != 0 && pipe.read % half == 0;
                } else {
                    pipe.is_asleep = true;
                }
                Some((record?, fd))
            });
            if credit {
                self.give_credit(link, end);
            }
            let state = self.socket(number);
            match popped {
                Some((record, fd)) => {
                    state.active.rotate_left(1);
                    let kind = state.kind;
                    self.note_read(link, end, &record, kind);
                    return Some((record, link, fd));
                }
                None => {
                    state.active.pop_front();
                    if state.ended.contains(&link) {
                        self.end_pipe(number, link);
                    }
                }
            }
        }
        None
    }

    /// Returns whether the socket knows of a record to read.
    fn is_readable(&mut self, number: u32) -> bool {
        if self.socket(number).kind == SocketType::PAIR {
            let state = self.socket(number);
            state.reader_sleeps |= state.told.is_empty() && state.reading.is_empty();
            return !state.told.is_empty() || !state.reading.is_empty();
        }
        if !self.socket(number).reading.is_empty() {
            return true;
        }
        while let Some(&(link, end)) = self.socket(number).active.front() {
            let has_input = self.links.get_mut(&link).is_some_and(|this| {
                let pipe = &mut this.ends[end].pipe;
                pipe.is_asleep |= pipe.inn.is_empty();
                !pipe.inn.is_empty()
            });
            if has_input {
                return true;
            }
            let state = self.socket(number);
            state.active.pop_front();
            if state.ended.contains(&link) {
                self.end_pipe(number, link);
            }
        }
        false
    }

    pub(crate) fn events_of(&mut self, number: u32) -> PollEvents {
        self.look(number);
        let mut events = PollEvents::empty();
        if self.is_readable(number) {
            events |= PollEvents::IN;
        }
        let can_send = match self.socket(number).kind {
            SocketType::DEALER => self.dealer_has_room(number),
            SocketType::ROUTER | SocketType::PUB => true,
            _ => false,
        };
        if can_send {
            events |= PollEvents::OUT;
        }
        events
    }

    /// Returns the next frame, whether more frames follow, and the connection's file descriptor.
    pub(crate) fn receive(&mut self, number: u32) -> Result<(Vec<u8>, bool, Option<i32>)> {
        let state = self.socket(number);
        if let Some(frame) = state.reading.pop_front() {
            return Ok((frame, !state.reading.is_empty(), state.reading_fd));
        }
        state.reads += 1;
        if state.reads % READS_A_LOOK == 0 {
            self.look(number);
        }
        if !self.begin_reading(number) {
            self.look(number);
            if !self.begin_reading(number) {
                return Err(Error::EAGAIN);
            }
        }
        let state = self.socket(number);
        let frame = state.reading.pop_front().unwrap_or_default();
        Ok((frame, !state.reading.is_empty(), state.reading_fd))
    }

    /// Takes the next record to read its frames. Returns false if there is none.
    fn begin_reading(&mut self, number: u32) -> bool {
        if self.socket(number).kind == SocketType::PAIR {
            let state = self.socket(number);
            let told = state.told.pop_front();
            state.reader_sleeps |= told.is_none();
            state.reading = told.unwrap_or_default().into();
            return !state.reading.is_empty();
        }
        let Some((record, link, fd)) = self.pop(number) else { return false };
        let state = self.socket(number);
        state.reading = record.into();
        state.reading_fd = Some(fd);
        if state.kind == SocketType::ROUTER {
            let name = state.names.get(&link).cloned().unwrap_or_default();
            state.reading.push_front(name);
        }
        true
    }

    pub(crate) fn send(&mut self, number: u32, frame: &[u8], more: bool) -> Result<()> {
        if self.socket(number).writing.is_empty() {
            let looked_at = self.socket(number).looked_at;
            if self.now() - looked_at >= SENDS_LOOK_AFTER {
                self.look(number);
            }
            self.may_begin(number, frame)?;
        }
        let state = self.socket(number);
        state.writing.push(frame.to_vec());
        if !more {
            let record = std::mem::take(&mut state.writing);
            self.put(number, record);
        }
        Ok(())
    }

    /// Checks whether the socket accepts the first frame of a record. It then accepts all other frames, too.
    fn may_begin(&mut self, number: u32, frame: &[u8]) -> Result<()> {
        let kind = self.socket(number).kind;
        match kind {
            SocketType::DEALER if !self.dealer_has_room(number) => {
                self.socket(number).dialled.into_iter().for_each(|link| self.note_full(link, 0));
                Err(Error::EAGAIN)
            }
            SocketType::ROUTER => {
                let state = self.socket(number);
                let route = state.routes.get(frame).copied();
                match route {
                    None if state.is_mandatory => Err(Error::EHOSTUNREACH),
                    Some((link, end)) if !self.has_room(number, link, end) => {
                        self.note_full(link, end);
                        Err(Error::EAGAIN)
                    }
                    _ => Ok(()),
                }
            }
            _ => Ok(()),
        }
    }

    fn has_room(&mut self, number: u32, link: LinkIx, end: usize) -> bool {
        let most = u64::from(self.socket(number).send_max);
        let Some(link) = self.links.get(&link) else { return true };
        let pipe = &link.ends[end].pipe;
        most == 0 || pipe.written - pipe.credited < most
    }

    fn dealer_has_room(&mut self, number: u32) -> bool {
        let state = self.socket(number);
        match state.dialled {
            Some(link) => self.has_room(number, link, 0),
            None => state.send_max == 0 || (state.before.len() as u64) < u64::from(state.send_max),
        }
    }

    /// Queues a complete record on the connections that it goes to.
    fn put(&mut self, number: u32, mut record: Record) {
        let SocketState { kind, .. } = *self.socket(number);
        match kind {
            SocketType::ROUTER => {
                let name = record.remove(0);
                if let Some((link, end)) = self.socket(number).routes.get(&name).copied() {
                    self.put_into(link, end, record);
                }
            }
            SocketType::PUB => {
                let topic = record[0].clone();
                let fits = |wanted: &Vec<Vec<u8>>| wanted.iter().any(|prefix| topic.starts_with(prefix));
                let state = self.socket(number);
                let to: Vec<LinkIx> =
                    state.wanted.iter().filter(|(_, wanted)| fits(wanted)).map(|(link, _)| *link).collect();
                for link in to {
                    if self.has_room(number, link, 1) {
                        self.put_into(link, 1, record.clone());
                    }
                }
            }
            SocketType::DEALER | SocketType::SUB => match self.socket(number).dialled {
                Some(link) => self.put_into(link, 0, record),
                None => self.socket(number).before.push_back(record),
            },
            _ => {}
        }
    }

    fn put_into(&mut self, link: LinkIx, end: usize, record: Record) {
        self.note_sent(link, end, &record);
        if let Some(this) = self.links.get_mut(&link) {
            this.ends[end].pipe.written += 1;
            this.ends[end].pipe.out.push_back(record);
            self.wake_io(link, end);
        }
    }

    pub(crate) fn disconnect(&mut self, number: u32) {
        if let Some(link) = self.socket(number).dialled.take() {
            self.command(number, Command::Disconnect { link });
        }
    }

    pub(crate) fn subscribe(&mut self, number: u32, prefix: &[u8], wanted: bool) {
        let frame = [&[u8::from(wanted)][..], prefix].concat();
        self.put(number, vec![frame]);
    }
}

//! A relay between two engines keeps the offered memory, or replaces it, and so plays a faulty peer. The offsets are those of WIRE.md.

use std::fs::File;
use std::io::{IoSlice, IoSliceMut};
use std::mem::MaybeUninit;
use std::os::fd::AsFd;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::fs::FileExt;
use std::os::unix::net::{SocketAddr, UnixListener, UnixStream};

use rustix::fs::{MemfdFlags, SealFlags, fcntl_add_seals, memfd_create};
use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer, SendAncillaryMessage,
    SendFlags, recvmsg, sendmsg,
};
use wakeful::{Endpoint, LostReason};
use wakeful_testkit::stream::{End, ready, run};
use wakeful_testkit::{Dice, any_path, transport};

use super::{MAPPED, RING, end, exchange, mapped, publisher, sharing, subscriber};

const LISTENER_WRITTEN: u64 = 256;
const DIALLER_WRITTEN: u64 = 384;
const LISTENER_READ: u64 = 640;
const SERVER: usize = 0;
const RELAYED: usize = 2;

struct Scene {
    /// A server, a client with a connection of its own, and the client behind the relay.
    ends: [End; 3],
    relay: Relay,
}

struct Relay {
    /// The sockets to the server and to the client.
    sockets: [UnixStream; 2],
    memory: Option<File>,
    substitute: Option<File>,
}

impl Relay {
    /// Puts a relay between the listener `at` and the end that `dial` returns.
    fn before(at: &str, dial: impl FnOnce(Endpoint) -> End) -> (Self, End) {
        let address = |endpoint: &str| SocketAddr::from_abstract_name(&endpoint["ipc://@".len()..]).unwrap();
        let front = any_path();
        let listener = UnixListener::bind_addr(&address(front.as_str())).unwrap();
        let mut relayed = dial((&front).try_into().unwrap());
        relayed.turn();
        listener.set_nonblocking(true).unwrap();
        let sockets = [UnixStream::connect_addr(&address(at)).unwrap(), listener.accept().unwrap().0];
        (Self { sockets, memory: None, substitute: None }, relayed)
    }

    fn carry(&mut self) {
        for from in 0..2 {
            let mut bytes = [0; 4_096];
            let mut space = [MaybeUninit::uninit(); 64];
            let mut control = RecvAncillaryBuffer::new(&mut space);
            let read = recvmsg(
                &self.sockets[from],
                &mut [IoSliceMut::new(&mut bytes)],
                &mut control,
                RecvFlags::DONTWAIT,
            );
            let Ok(read) = read else { continue };
            let mut attached = None;
            if let Some(RecvAncillaryMessage::ScmRights(mut files)) = control.drain().next() {
                self.memory = files.next().map(File::from);
                attached = self.substitute.as_ref().or(self.memory.as_ref()).map(AsFd::as_fd);
            }
            let mut space = [MaybeUninit::uninit(); 64];
            let mut control = SendAncillaryBuffer::new(&mut space);
            control.push(SendAncillaryMessage::ScmRights(attached.as_slice()));
            // The engine may have closed its socket.
            let _ = sendmsg(
                &self.sockets[1 - from],
                &[IoSlice::new(&bytes[..read.bytes])],
                &mut control,
                SendFlags::NOSIGNAL,
            );
        }
    }

    fn overwrite(&self, offset: u64, value: u64) {
        self.memory.as_ref().unwrap().write_all_at(&value.to_ne_bytes(), offset).unwrap();
    }
}

impl Scene {
    fn dialling(substitute: Option<File>) -> Self {
        let (server, at) = end().listening();
        let [server, neighbour] = ready([server, end().dialling(std::slice::from_ref(&at))]);
        let (relay, relayed) = Relay::before(at.as_str(), |front| end().dialling(&[front]));
        Self { ends: [server, neighbour, relayed], relay: Relay { substitute, ..relay } }
    }

    fn ready(substitute: Option<File>) -> Self {
        let mut scene = Self::dialling(substitute);
        scene.run(|ends| ends[SERVER].host.ready == 2 && ends[RELAYED].host.ready == 1);
        scene
    }

    #[track_caller]
    fn run(&mut self, mut done: impl FnMut(&mut [End; 3]) -> bool) {
        run(&mut self.ends, |ends| {
            self.relay.carry();
            done(ends)
        });
    }

    /// Ends the relayed connection as `kill -9` would. Only the neighbour's memory may remain, and its records must pass.
    fn finish(self) -> End {
        let Self { mut ends, relay } = self;
        drop(relay);
        run(&mut ends[..RELAYED], |ends| {
            mapped(&ends[SERVER]) == MAPPED && ends[SERVER].engine.snapshot().connections.len() == 1
        });
        exchange(&mut ends[..RELAYED]);
        let [server, neighbour, _] = ends;
        assert_eq!(neighbour.host.lost, []);
        server
    }
}

fn offer(bytes: u64, version: [u8; 8], seals: SealFlags) -> File {
    let file = File::from(memfd_create("offer", MemfdFlags::ALLOW_SEALING).unwrap());
    file.write_all_at(&version, 0).unwrap();
    file.set_len(bytes).unwrap();
    fcntl_add_seals(&file, seals).unwrap();
    file
}

#[test]
fn a_wrong_descriptor_leaves_the_connection_on_its_socket() {
    let of_size = |bytes| offer(bytes, *b"wakeful1", SealFlags::SHRINK);
    let mut control = Scene::dialling(Some(of_size(MAPPED)));
    control.run(|ends| mapped(&ends[RELAYED]) == MAPPED);

    let others = [
        offer(MAPPED, *b"wakeful1", SealFlags::GROW),
        offer(MAPPED, *b"wakeful1", SealFlags::SHRINK | SealFlags::WRITE),
        offer(MAPPED, *b"wakeful2", SealFlags::SHRINK),
        tempfile::tempfile().unwrap(),
        File::from(std::os::fd::OwnedFd::from(UnixStream::pair().unwrap().0)),
    ];
    for file in [0, 4_096, 12_288, MAPPED + 4_096, (1 << 40) + 4_096].map(of_size).into_iter().chain(others) {
        let mut scene = Scene::ready(Some(file));
        scene.ends[RELAYED].send(100).unwrap();
        scene.run(|ends| ends[SERVER].host.messages == 1);
        assert_eq!(scene.ends.each_ref().map(mapped), [MAPPED, MAPPED, 0]);
    }
}

#[test]
fn an_impossible_count_is_a_protocol_error_of_its_own_connection() {
    for (counter, victim) in [(DIALLER_WRITTEN, SERVER), (LISTENER_WRITTEN, RELAYED)] {
        for count in [0, 4 * u64::from(RING), u64::MAX] {
            let mut scene = Scene::ready(None);
            scene.relay.overwrite(counter, count);
            run(&mut scene.ends[victim..=victim], |ends| !ends[0].host.lost.is_empty());
            assert_eq!(scene.ends[victim].host.lost[0].0, LostReason::Protocol);
            assert_eq!(scene.ends[victim].engine.snapshot().counters.protocol_errors, 1);
            scene.finish();
        }
    }
}

#[test]
fn a_reader_that_claims_more_than_was_written_is_a_protocol_error_and_confirms_nothing() {
    let mut scene = Scene::ready(None);
    scene.ends[RELAYED].send(40_000).unwrap();
    scene.run(|ends| ends[RELAYED].status().delivery.pending == 0);
    scene.relay.overwrite(LISTENER_READ, 1 << 40);
    scene.ends[RELAYED].send(40_000).unwrap();
    run(&mut scene.ends[RELAYED..], |ends| !ends[0].host.lost.is_empty());
    let (reason, delivery) = scene.ends[RELAYED].host.lost[0];
    assert_eq!((reason, delivery.unconfirmed()), (LostReason::Protocol, 1));
    scene.finish();
}

#[test]
fn an_impossible_count_before_the_first_record_fails_the_handshake() {
    let mut scene = Scene::dialling(None);
    scene.run(|ends| mapped(&ends[RELAYED]) == MAPPED);
    scene.relay.overwrite(DIALLER_WRITTEN, 1 << 50);
    scene.run(|ends| ends[SERVER].engine.snapshot().counters.failed_handshakes == 1);
    scene.finish();
}

#[test]
fn an_impossible_count_of_a_subscriber_ends_only_its_own_subscription() {
    let (source, at) = publisher(sharing());
    let (relay, relayed) = Relay::before(at.as_str(), |front| subscriber(sharing(), front));
    let mut scene = Scene { ends: [source, subscriber(sharing(), at), relayed], relay };
    scene.run(|ends| super::subscribers_with_rings(&ends[SERVER]) == [true, true]);
    scene.relay.overwrite(DIALLER_WRITTEN, 1 << 50);
    scene.run(|ends| super::subscribers_with_rings(&ends[SERVER]) == [true]);
    assert_eq!(scene.ends[SERVER].engine.snapshot().counters.protocol_errors, 1);
    assert_eq!(mapped(&scene.ends[SERVER]), MAPPED);
}

#[test]
fn a_peer_that_dies_within_a_record_is_lost_behind_its_whole_records() {
    transport::without_deferred_flush("each record must be a frame of its own");
    let mut scene = Scene::ready(None);
    scene.ends[RELAYED].fill(3, 1_000);
    let mut count = [0; 8];
    scene.relay.memory.as_ref().unwrap().read_exact_at(&mut count, DIALLER_WRITTEN).unwrap();
    scene.relay.overwrite(DIALLER_WRITTEN, u64::from_ne_bytes(count) - 2 * 500);
    let server = scene.finish();
    assert_eq!((server.host.messages, server.host.lost[0].0), (2 + 60, LostReason::Transport));
}

#[test]
fn overwritten_rings_harm_no_neighbour() {
    for seed in 1..=20 {
        let mut dice = Dice(seed);
        let mut scene = Scene::ready(None);
        scene.ends[RELAYED].ask(20);
        for _ in 0..20 {
            let offset = if dice.roll(10) == 0 {
                128 * dice.roll(6)
            } else {
                4_096 + u64::from(RING) + dice.roll(1_000)
            };
            scene.relay.overwrite(offset, dice.roll(4_000));
        }
        scene.finish();
    }
}

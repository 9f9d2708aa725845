//! Several broadcasts in one frame of a game.

use std::io::Read;
use std::net::TcpStream;

use wakeful::{Packet, SessionListener};
use wakeful_benchkit::engine::{PATIENCE, any_port, channel, engine};
use wakeful_benchkit::session::await_opened;
use wakeful_benchkit::table::whole;

use crate::{RECORD, compare, nanos_each, settle};

const BROADCASTS: usize = 20;

pub fn print(count: usize) {
    let mut server = engine();
    // The players only read, so they answer no ping.
    let listener = SessionListener::new(channel(), any_port()).heartbeat(PATIENCE / 4, PATIENCE);
    let address = server.listen_sessions(listener).unwrap().socket_addr().unwrap();
    let (mut players, mut sessions) = (Vec::new(), Vec::new());
    for _ in 0..count {
        players.push(TcpStream::connect(address).unwrap());
        sessions.extend(await_opened(&mut server, 1));
    }
    let (packet, mut read) = (Packet::new("state", RECORD), vec![0; 64 << 10]);
    let label = format!("{BROADCASTS} packets to {} sessions: `push_many`; session by session", whole(count));
    compare(&label, |is_broadcast| {
        let nanos = nanos_each(BROADCASTS * count, || {
            if is_broadcast {
                for _ in 0..BROADCASTS {
                    assert_eq!(server.push_many(sessions.iter().copied(), packet), Ok(count));
                }
            } else {
                let mut outbox = server.outbox();
                for &session in &sessions {
                    (0..BROADCASTS).for_each(|_| outbox.push(session, packet).unwrap());
                }
            }
            server.flush();
        });
        settle(&mut server, |_, _| {});
        for player in &mut players {
            let mut bytes = 0;
            while bytes < BROADCASTS * RECORD.len() {
                bytes += Some(player.read(&mut read).unwrap())
                    .filter(|bytes| *bytes > 0)
                    .expect("no session ends");
            }
        }
        nanos
    });
}

//! The players and their places. This knows no engine.

use std::collections::BTreeMap;

use wakeful::SessionId;

pub const PLAYERS_MAX: u32 = 1_000;
pub const ACCOUNTS_MAX: usize = 100_000;
pub const NAME_BYTES_MAX: usize = 32;
/// The most names in one answer. All names would not fit a packet, so the state has only numbers.
const NAMES_MAX: usize = 100;

/// What the engine and the clients take by default.
const PAYLOAD_BYTES_MAX: usize = 64 << 10;
const _: () = {
    let player = ACCOUNTS_MAX.ilog10() as usize + 1 + "[,-32768,-32768],".len();
    assert!(64 + PLAYERS_MAX as usize * player <= PAYLOAD_BYTES_MAX, "a state must fit one packet");
    // JSON needs up to six bytes for one.
    assert!(2 + NAMES_MAX * (6 * NAME_BYTES_MAX + 3) <= PAYLOAD_BYTES_MAX, "an answer must fit one packet");
};

#[derive(Default)]
struct Player {
    name: String,
    x: i16,
    y: i16,
    sessions: u32,
}

/// Sessions that join with the same name steer the same player.
#[derive(Default)]
pub struct Game {
    numbers: BTreeMap<SessionId, u32>,
    players: BTreeMap<u32, Player>,
    pub moves: u64,
}

impl Game {
    pub fn join(&mut self, session: SessionId, number: u32, name: &[u8]) {
        self.leave(session);
        self.numbers.insert(session, number);
        let player = self.players.entry(number).or_default();
        player.name = String::from_utf8_lossy(name).into();
        player.sessions += 1;
    }

    pub fn leave(&mut self, session: SessionId) {
        let Some(number) = self.numbers.remove(&session) else { return };
        let Some(player) = self.players.get_mut(&number) else { return };
        player.sessions -= 1;
        if player.sessions == 0 {
            self.players.remove(&number);
        }
    }

    /// Returns whether the move is allowed.
    pub fn take_move(&mut self, session: SessionId, direction: &[u8]) -> bool {
        match (self.numbers.get(&session).and_then(|number| self.players.get_mut(number)), direction) {
            (Some(player), b"north") => player.y = player.y.wrapping_add(1),
            (Some(player), b"south") => player.y = player.y.wrapping_sub(1),
            (Some(player), b"east") => player.x = player.x.wrapping_add(1),
            (Some(player), b"west") => player.x = player.x.wrapping_sub(1),
            _ => return false,
        }
        self.moves += 1;
        true
    }

    pub fn sessions(&self) -> impl Iterator<Item = SessionId> {
        self.numbers.keys().copied()
    }

    pub fn state(&self, tick: u64) -> String {
        let players: Vec<_> = self.players.iter().map(|(number, it)| (number, it.x, it.y)).collect();
        serde_json::json!({ "tick": tick, "players": players }).to_string()
    }

    /// Answers a list of numbers. Returns `None` if the list is not valid, or the session has not joined.
    pub fn names(&self, session: SessionId, numbers: &[u8]) -> Option<String> {
        self.numbers.get(&session)?;
        let numbers = serde_json::from_slice::<Vec<u32>>(numbers).ok().filter(|it| it.len() <= NAMES_MAX)?;
        let names: Vec<_> = numbers.iter().map(|number| Some(&self.players.get(number)?.name)).collect();
        serde_json::to_string(&names).ok()
    }
}

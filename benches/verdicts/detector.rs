//! The ways to detect a dead peer.

use std::str::FromStr;

use wakeful::Transport;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Detector {
    Wakeful(Transport),
    Libzmq,
    LastSeen,
    Phi,
}

pub const DETECTORS: [Detector; 5] = [
    Detector::Wakeful(Transport::Direct),
    Detector::Wakeful(Transport::Libzmq),
    Detector::Libzmq,
    Detector::LastSeen,
    Detector::Phi,
];

impl Detector {
    pub fn name(self) -> &'static str {
        match self {
            Self::Wakeful(Transport::Direct) => "wakeful-direct",
            Self::Wakeful(_) => "wakeful-libzmq",
            Self::Libzmq => "libzmq",
            Self::LastSeen => "last-seen",
            Self::Phi => "phi",
        }
    }
}

impl FromStr for Detector {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, String> {
        let found = DETECTORS.into_iter().find(|detector| detector.name() == name);
        found.ok_or_else(|| format!("no such detector: {name}"))
    }
}

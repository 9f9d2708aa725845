//! The flags that take the place of the agreement on numbering.

use clap::Args;

#[derive(Args)]
pub struct NumberingFlags {
    /// Number the records even where the ends cannot agree on that: on libzmq, behind a ZeroMQ proxy, or with an older peer. Give it at both ends. A plain SUB socket cannot read such a feed.
    #[arg(long)]
    pub numbered: bool,
    /// Use only the format of plain PUB and SUB sockets. It takes no memory for each topic, but shows neither gaps nor a wrong channel.
    #[arg(long, conflicts_with = "numbered")]
    pub classic: bool,
}

impl NumberingFlags {
    /// Gives a publisher or a subscriber the setting that the flags choose.
    pub fn apply<T>(&self, end: T, numbered: fn(T) -> T, classic: fn(T) -> T) -> T {
        match self {
            Self { numbered: true, .. } => numbered(end),
            Self { classic: true, .. } => classic(end),
            _ => end,
        }
    }
}

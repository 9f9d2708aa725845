//! Discovery through host names for [`wakeful`]. Threads look the names up again and again, and keep the last good
//! answer of each. A change ends [`Engine::wait`](wakeful::Engine::wait). The host's loop calls [`Follower::apply`], which
//! never waits for the resolver.
//!
//! ```no_run
//! use wakeful::{ChannelName, Client, Engine, EngineBuilder, Rid, host_fn};
//! use wakeful_dns::{Follower, Names};
//!
//! let (mut engine, orders) = (EngineBuilder::new().build()?, ChannelName::new("orders")?);
//! engine.connect(Client::new(orders.clone(), Rid::new("trader")?).servers_later())?;
//! let mut follower = Follower::client(&engine, orders, Names::new(["tcp://orders.internal:5555".parse()?]))?;
//! loop {
//!     engine.wait(None)?;
//!     for notice in follower.apply(&mut engine) {
//!         eprintln!("{notice}");
//!     }
//!     engine.turn(&mut host_fn(|event, _| println!("{event:?}"))).polled()?;
//! }
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
#![deny(missing_docs, unreachable_pub)]

mod follower;
mod name;
mod names;
mod notice;

pub use follower::Follower;
pub use name::{Name, ParseError};
pub use names::Names;
pub use notice::Notice;

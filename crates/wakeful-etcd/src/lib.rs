//! Discovery through etcd for [`wakeful`]. A thread keeps this host's entry alive under a lease, and watches the
//! entries of its peers. The host's loop calls [`Discovery::apply`], which never waits for etcd.
//!
//! ```no_run
//! use std::time::Duration;
//! use wakeful::{ChannelName, Client, Config, Engine, Rid, host_fn};
//! use wakeful_etcd::Discovery;
//!
//! let (mut engine, orders) = (Engine::new(Config::default())?, ChannelName::new("orders")?);
//! engine.connect(Client::new(orders.clone(), Rid::new("trader")?).described([]))?;
//! let mut discovery = Discovery::client(&"etcd://127.0.0.1:2379/shop".parse()?, orders)?;
//! loop {
//!     // A change in etcd does not end the wait.
//!     engine.wait(Some(Duration::from_millis(100)))?;
//!     engine.turn(&mut host_fn(|event, _| println!("{event:?}"))).polled()?;
//!     for notice in discovery.apply(&mut engine) {
//!         eprintln!("{notice}");
//!     }
//! }
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
#![deny(missing_docs, unreachable_pub)]

mod discovery;
mod entry;
mod mailbox;
mod options;
mod table;
mod worker;

pub use discovery::Discovery;
pub use entry::{EntryError, read_entry};
pub use mailbox::Notice;
pub use options::{Options, UrlError};

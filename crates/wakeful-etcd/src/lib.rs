//! Discovery through etcd for [`wakeful`]. A thread keeps this host's entry alive under a lease, and watches the
//! entries of its peers. A change ends [`Engine::wait`](wakeful::Engine::wait). The host's loop calls
//! [`Discovery::apply`], which never waits for etcd.
//!
//! ```no_run
//! use wakeful::{ChannelName, Client, Engine, EngineBuilder, Rid, host_fn};
//! use wakeful_etcd::Discovery;
//!
//! let (mut engine, orders) = (EngineBuilder::new().build()?, ChannelName::new("orders")?);
//! engine.connect(Client::new(orders.clone(), Rid::new("trader")?).described([]))?;
//! let mut discovery = Discovery::client(&"etcd://127.0.0.1:2379/shop".parse()?, orders)?;
//! loop {
//!     // This comes first: only after the first call can a change end the wait.
//!     for notice in discovery.apply(&mut engine) {
//!         eprintln!("{notice}");
//!     }
//!     engine.wait(None)?;
//!     engine.turn(&mut host_fn(|event, _| println!("{event:?}"))).polled()?;
//! }
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
#![deny(missing_docs, unreachable_pub)]

mod client;
mod discovery;
mod doubt;
mod entry;
mod fault;
mod grpc;
mod mailbox;
mod members;
mod messages;
mod options;
mod own;
mod table;
mod tls;
mod worker;

pub use discovery::Discovery;
pub use entry::{EntryError, read_entry};
pub use mailbox::Notice;
pub use options::{Options, UrlError};
pub use tls::{Pem, TlsError};

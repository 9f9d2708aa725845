//! Runs a server and a client in one process, over TCP. The client sends one message and one request, and
//! gets the reply.
//!
//! `cargo run --example in_one_process`

use std::error::Error;
use std::time::Duration;

use wakeful::{ChannelName, Client, Endpoint, EngineBuilder, Event, Inbox, Outbox, OwnedEvent, Rid, Server};

fn main() -> Result<(), Box<dyn Error>> {
    // Shows the engine's advice if the program makes a mistake. `RUST_LOG=info` shows more.
    env_logger::init_from_env(env_logger::Env::new().default_filter_or("wakeful::hint"));
    let orders = ChannelName::new("orders")?;

    // The server listens on a port that the system chooses. It prints its events and answers requests.
    let mut server = EngineBuilder::new().build()?;
    let listening =
        server.serve(Server::new(orders.clone(), Rid::new("gateway")?, "tcp://127.0.0.1:0".parse()?))?;
    let mut gateway = |event: Event<'_>, outbox: &mut Outbox<'_>| match event {
        Event::Ready { peer } => println!("gateway: {} is ready", peer.rid()),
        Event::Message { peer, parts, .. } => println!("gateway: {} says {}", peer.rid(), text(parts)),
        Event::Request { peer, parts, token, .. } => {
            println!("gateway: {} asks {}", peer.rid(), text(parts));
            outbox.reply(token, &[b"101.25"]).expect("the client is still connected");
        }
        _ => {}
    };

    // The client collects its events and reads them between its turns.
    let mut client = EngineBuilder::new().build()?;
    client.connect(
        Client::new(orders.clone(), Rid::unique("trader")?).server(Endpoint::try_from(&listening)?),
    )?;
    let mut inbox = Inbox::default();

    // This loop drives both engines. A real host has one engine, and does its other work in this loop too.
    loop {
        server.turn(&mut gateway).polled()?;
        client.wait(Some(Duration::from_millis(1)))?;
        client.turn(&mut inbox).polled()?;
        match inbox.pop() {
            Some(OwnedEvent::Ready { peer }) => {
                println!("trader:  {} is ready", peer.rid());
                client.send(&orders, &[b"hello"])?;
                client.request(&orders, &[b"price of", b"XYZ"], Duration::from_secs(2))?;
            }
            Some(OwnedEvent::Replied { parts, .. }) => {
                println!("trader:  the answer is {}", String::from_utf8_lossy(&parts.concat()));
                return Ok(());
            }
            Some(OwnedEvent::Failed { failure, .. }) => {
                return Err(format!("no connection: {failure}").into());
            }
            _ => {}
        }
    }
}

/// Joins the parts of a record into one line.
fn text<'a>(parts: impl IntoIterator<Item = &'a [u8]>) -> String {
    String::from_utf8_lossy(&parts.into_iter().collect::<Vec<_>>().join(&b' ')).into_owned()
}

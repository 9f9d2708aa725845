//! Asks the example `server`, and prints its reply: `cargo run -p wakeful-tokio --example client [ENDPOINT]`

use std::time::Duration;

use wakeful::{ChannelName, Client, EngineBuilder, Rid};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let endpoint = std::env::args().nth(1).unwrap_or("tcp://127.0.0.1:5555".into());
    let (mut engine, echo) = (EngineBuilder::new().build()?, ChannelName::new("echo")?);
    engine.connect(Client::new(echo.clone(), Rid::new("client")?).server(endpoint.parse()?))?;
    let handle = wakeful_tokio::spawn(engine)?;
    let reply = handle.request(&echo, &[b"hello"], Duration::from_secs(10)).await?;
    println!("{reply:?}");
    Ok(())
}

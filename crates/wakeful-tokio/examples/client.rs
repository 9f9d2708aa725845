//! Asks the example `server`, and prints its reply: `cargo run -p wakeful-tokio --example client [ENDPOINT]`

use std::time::Duration;

use wakeful::{ChannelName, Client, EngineBuilder, Rid};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    env_logger::init_from_env(env_logger::Env::new().default_filter_or("wakeful=info"));
    let endpoint = std::env::args().nth(1).unwrap_or("tcp://127.0.0.1:5555".into());
    let echo = ChannelName::new("echo")?;
    let mut engine = EngineBuilder::new().build()?;
    let server = endpoint.parse().map_err(|error| format!("{endpoint}: {error}"))?;
    engine.connect(Client::new(echo.clone(), Rid::unique("client")?).server(server))?;
    let handle = wakeful_tokio::spawn(engine)?;

    let result = handle.request(&echo, &[b"hello"], Duration::from_secs(10)).await;
    println!("{:?}", result.map_err(|error| handle.explain(&echo, error))?);
    Ok(())
}

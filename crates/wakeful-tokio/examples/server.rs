//! Answers each request with its own parts: `cargo run -p wakeful-tokio --example server [ENDPOINT]`

use wakeful::{ChannelName, EngineBuilder, Rid, Server};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let endpoint = std::env::args().nth(1).unwrap_or("tcp://127.0.0.1:5555".into());
    let (mut engine, echo) = (EngineBuilder::new().build()?, ChannelName::new("echo")?);
    println!("{}", engine.serve(Server::new(echo.clone(), Rid::new("server")?, endpoint.parse()?))?);
    let mut requests = wakeful_tokio::spawn(engine)?.requests(&echo);
    while let Some(request) = requests.recv().await {
        if let Err(error) = request.responder.reply(&request.parts.slices()) {
            eprintln!("no reply to {}: {error}", request.peer);
        }
    }
    Ok(())
}

//! Answers each request with its own parts: `cargo run -p wakeful-tokio --example server [ENDPOINT]`

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Semaphore;
use wakeful::{ChannelName, EngineBuilder, Rid, Server};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    env_logger::init_from_env(env_logger::Env::new().default_filter_or("wakeful=info"));
    let endpoint = std::env::args().nth(1).unwrap_or("tcp://127.0.0.1:5555".into());
    let echo = ChannelName::new("echo")?;
    let server = Server::new(echo.clone(), Rid::unique("server")?, endpoint.parse()?);
    let mut engine = EngineBuilder::new().build()?;
    println!("{}", engine.serve(server)?);

    let mut requests = wakeful_tokio::spawn(engine)?.requests(&echo);
    let workers = Arc::new(Semaphore::new(4));
    loop {
        // Take the permit first. A request can be declined only while it is still in the stream.
        let permit = Arc::clone(&workers).acquire_owned().await?;
        let Some(request) = requests.recv().await else { return Ok(()) };
        tokio::spawn(async move {
            tokio::time::sleep(Duration::from_millis(20)).await; // stands for the real work
            if let Err(error) = request.responder.reply(&request.parts.slices()) {
                eprintln!("no reply to {}: {error}", request.peer);
            }
            drop(permit);
        });
    }
}

//! A service with several methods, serde types and error replies: `cargo run -p wakeful-tokio --example service`
//!
//! A request is one `Call` in JSON, and its reply a `Result`. So an error of the application is an ordinary reply, and
//! a `RequestError` always means that the service gave no answer. Both ends share this process only to keep the example short.

use std::collections::HashMap;
use std::error::Error;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use wakeful::{ChannelName, Client, Endpoint, EngineBuilder, Rid, Server};
use wakeful_tokio::{Handle, Incoming, Request};

const TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug, Serialize, Deserialize)]
#[serde(tag = "method", rename_all = "lowercase")]
enum Call {
    Add { item: String, count: u32 },
    Take { item: String, count: u32 },
    Count { item: String },
}

#[derive(Debug, Serialize, Deserialize)]
enum StockError {
    BadRequest(String),
    UnknownItem,
    TooFew { left: u32 },
    TooMany,
}

/// How many of the item are in stock after the call.
type Answer = Result<u32, StockError>;

fn execute(stock: &mut HashMap<String, u32>, request: &[u8]) -> Answer {
    match serde_json::from_slice(request).map_err(|error| StockError::BadRequest(error.to_string()))? {
        Call::Add { item, count } => {
            let left = stock.entry(item).or_default();
            *left = left.checked_add(count).ok_or(StockError::TooMany)?;
            Ok(*left)
        }
        Call::Take { item, count } => {
            let left = stock.get_mut(&item).ok_or(StockError::UnknownItem)?;
            *left = left.checked_sub(count).ok_or(StockError::TooFew { left: *left })?;
            Ok(*left)
        }
        Call::Count { item } => stock.get(&item).copied().ok_or(StockError::UnknownItem),
    }
}

async fn serve(mut requests: Incoming<Request>) {
    let mut stock = HashMap::new();
    while let Some(request) = requests.recv().await {
        let answer = execute(&mut stock, request.parts.get(0).unwrap_or_default());
        let json = serde_json::to_vec(&answer).expect("an answer has only numbers and text");
        if let Err(error) = request.responder.reply(&[&json]) {
            eprintln!("no reply to {}: {error}", request.peer);
        }
    }
}

async fn ask(client: &Handle, stock: &ChannelName, call: &Call) -> Result<Answer, Box<dyn Error>> {
    let result = client.request(stock, &[&serde_json::to_vec(call)?], TIMEOUT).await;
    let reply = result.map_err(|error| client.explain(stock, error))?;
    Ok(serde_json::from_slice(reply.get(0).unwrap_or_default())?)
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    env_logger::init_from_env(env_logger::Env::new().default_filter_or("wakeful=info"));
    let stock = ChannelName::new("stock")?;

    let mut engine = EngineBuilder::new().build()?;
    let server = Server::new(stock.clone(), Rid::unique("warehouse")?, "tcp://127.0.0.1:0".parse()?);
    let bound = engine.serve(server)?;
    let server = wakeful_tokio::spawn(engine)?;
    tokio::spawn(serve(server.requests(&stock)));

    let mut engine = EngineBuilder::new().build()?;
    engine.connect(Client::new(stock.clone(), Rid::unique("shop")?).server(Endpoint::try_from(&bound)?))?;
    let client = wakeful_tokio::spawn(engine)?;
    for call in [
        Call::Add { item: "bolt".into(), count: 10 },
        Call::Take { item: "bolt".into(), count: 4 },
        Call::Take { item: "bolt".into(), count: 7 },
        Call::Count { item: "nut".into() },
    ] {
        println!("{call:?} -> {:?}", ask(&client, &stock, &call).await?);
    }
    client.drain(TIMEOUT).await;
    server.drain(TIMEOUT).await;
    Ok(())
}

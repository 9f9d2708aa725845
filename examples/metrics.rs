//! Serves the engine's metrics to a collector such as Prometheus, from a host that has other work.
//!
//! Start it with `cargo run --release --example metrics`, then run `curl http://127.0.0.1:9464/metrics`.
//! `--listen ADDRESS` sets another address. `--for SECONDS` stops the example after this time.
//!
//! The answer is OpenMetrics text if `Accept` names it, or is absent. Every other client, such as `curl`, gets
//! Prometheus's text format.
//!
//! Once a second, the loop writes the metrics into a page. A separate thread serves that page. So a scrape
//! that hangs never delays the loop, and neither do a hundred scrapes.
//!
//! The host answers the requests of three clients that run on other threads. It also does a step of other
//! work 60 times a second.
#![allow(clippy::disallowed_methods, reason = "a host has its own clock")]
// ci: --listen 127.0.0.1:0 --for 3

use std::convert::Infallible;
use std::error::Error;
use std::future::ready;
use std::io::Write;
use std::net::{SocketAddr, TcpListener};
use std::process::ExitCode;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};
use std::{fmt, thread};

use clap::Parser;
use hyper::body::Incoming;
use hyper::header::{ACCEPT, ALLOW, CONTENT_TYPE};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use tokio::sync::Semaphore;
use wakeful::{ChannelName, Client, Endpoint, Engine, EngineBuilder, Event, Metrics, Outbox, Rid, Server};

/// The time between two updates of the page.
const PAGE_EVERY: Duration = Duration::from_secs(1);
/// The time between two steps of the host's own work.
const STEP: Duration = Duration::from_nanos(1_000_000_000 / 60);
/// The most scrapes at the same time, and the longest time for each. Further scrapes wait to be accepted.
const SCRAPES_MAX: usize = 16;
const SCRAPE_TIME_MAX: Duration = Duration::from_secs(2);
const OPEN_METRICS: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";
const PROMETHEUS: &str = "text/plain; version=0.0.4; charset=utf-8";

/// Serves an engine's metrics over HTTP.
#[derive(Parser)]
struct Arguments {
    /// The address to serve the metrics at.
    #[arg(long, default_value = "127.0.0.1:9464")]
    listen: SocketAddr,
    /// Stop after this number of seconds.
    #[arg(long = "for")]
    seconds: Option<u64>,
}

/// The text to serve, as OpenMetrics and in Prometheus's format.
/// The loop writes it, and the thread of the HTTP server copies it.
type Page = Arc<Mutex<[String; 2]>>;

fn main() -> ExitCode {
    // Shows the engine's advice if the program makes a mistake. `RUST_LOG=info` shows more.
    env_logger::init_from_env(env_logger::Env::new().default_filter_or("wakeful::hint"));
    match run(&Arguments::parse()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("metrics: {error}");
            ExitCode::from(2)
        }
    }
}

fn run(arguments: &Arguments) -> Result<(), Box<dyn Error>> {
    let listener = TcpListener::bind(arguments.listen)
        .map_err(|error| format!("cannot listen at {}: {error}", arguments.listen))?;
    let mut engine = EngineBuilder::new().build()?;
    let (channel, rid) = (ChannelName::new("prices")?, Rid::new("gateway")?);
    let bound = engine.serve(Server::new(channel, rid, "tcp://127.0.0.1:0".parse()?))?;

    let page = Page::default();
    write_page(&page, &engine.metrics());
    println!("metrics at http://{}/metrics", listener.local_addr()?);
    std::io::stdout().flush()?;
    let served = page.clone();
    thread::spawn(move || {
        if let Err(error) = serve(listener, &served) {
            eprintln!("metrics: {error}");
        }
    });

    let over = AtomicBool::new(false);
    let end = arguments.seconds.map(|seconds| Instant::now() + Duration::from_secs(seconds));
    thread::scope(|scope| {
        let endpoint = Endpoint::try_from(&bound)?;
        let over = &over;
        for number in 0..3 {
            let endpoint = endpoint.clone();
            scope.spawn(move || {
                if let Err(error) = ask(number, endpoint, over) {
                    eprintln!("client: {error}");
                }
            });
        }
        let ran = live(&mut engine, &page, end);
        over.store(true, Ordering::Relaxed);
        ran
    })
}

/// Runs the host's loop: turns when they are due, a step of work 60 times a second, and the page once a
/// second.
fn live(engine: &mut Engine, page: &Page, end: Option<Instant>) -> Result<(), Box<dyn Error>> {
    let mut price = 10_125_u64;
    let mut metrics = Metrics::default();
    let (mut next_step, mut next_page) = (Instant::now(), Instant::now());
    while end.is_none_or(|end| Instant::now() < end) {
        engine.wait(Some(next_step.saturating_duration_since(Instant::now())))?;
        let quote = price.to_string();
        let mut host = |event: Event<'_>, outbox: &mut Outbox<'_>| {
            if let Event::Request { token, .. } = event {
                let _ = outbox.reply(token, &[quote.as_bytes()]);
            }
        };
        engine.turn(&mut host).polled()?;
        let now = Instant::now();
        if now >= next_step {
            price = price * 31 % 20_011; // stands for the host's real work
            next_step = now + STEP;
        }
        if now >= next_page {
            engine.metrics_into(&mut metrics);
            write_page(page, &metrics);
            next_page = now + PAGE_EVERY;
        }
    }
    println!("the longest gap between two turns was {:?}", engine.snapshot().longest_gap);
    Ok(())
}

/// Replaces the text of the page. The memory is reused, so a page that has reached its full size needs no
/// allocation. The loop does not wait while a scrape copies the page: the next text replaces it a second later.
fn write_page(page: &Page, metrics: &Metrics) {
    let Ok(mut page) = page.try_lock() else { return };
    for (text, form) in page.iter_mut().zip([metrics as &dyn fmt::Display, &metrics.prometheus()]) {
        text.clear();
        fmt::write(text, format_args!("{form}")).expect("writing to a string does not fail");
    }
}

/// Serves the page on one thread until the process ends.
fn serve(listener: TcpListener, page: &Page) -> std::io::Result<()> {
    listener.set_nonblocking(true)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async {
        let listener = tokio::net::TcpListener::from_std(listener)?;
        let places = Arc::new(Semaphore::new(SCRAPES_MAX));
        loop {
            let Ok(place) = places.clone().acquire_owned().await else { return Ok(()) };
            let Ok((stream, _)) = listener.accept().await else {
                // The process may be out of file descriptors. The scrape waits until `accept` works again.
                tokio::time::sleep(Duration::from_millis(100)).await;
                continue;
            };
            let page = page.clone();
            tokio::spawn(async move {
                let answer = service_fn(|request| ready(Ok::<_, Infallible>(answer(&request, &page))));
                let connection =
                    http1::Builder::new().keep_alive(false).serve_connection(TokioIo::new(stream), answer);
                // A scrape that takes too long is cut off.
                let _ = tokio::time::timeout(SCRAPE_TIME_MAX, connection).await;
                drop(place);
            });
        }
    })
}

fn answer(request: &Request<Incoming>, page: &Page) -> Response<String> {
    let mut response = Response::new(String::new());
    if request.uri().path() != "/metrics" {
        *response.status_mut() = StatusCode::NOT_FOUND;
        response.body_mut().push_str("the only path is /metrics\n");
    } else if request.method() == Method::GET {
        let accepted = request.headers().get(ACCEPT).and_then(|kinds| kinds.to_str().ok());
        let is_open = accepted.is_none_or(|kinds| kinds.contains("application/openmetrics-text"));
        let (form, kind) = if is_open { (0, OPEN_METRICS) } else { (1, PROMETHEUS) };
        response.headers_mut().insert(CONTENT_TYPE, kind.parse().expect("a valid header"));
        response.body_mut().clone_from(&page.lock().unwrap_or_else(PoisonError::into_inner)[form]);
    } else {
        *response.status_mut() = StatusCode::METHOD_NOT_ALLOWED;
        response.headers_mut().insert(ALLOW, "GET".parse().expect("a valid header"));
    }
    response
}

/// Runs a client that requests the price a hundred times a second.
fn ask(number: usize, server: Endpoint, over: &AtomicBool) -> Result<(), Box<dyn Error + Send + Sync>> {
    let prices = ChannelName::new("prices")?;
    let mut engine = EngineBuilder::new().build()?;
    engine.connect(Client::new(prices.clone(), Rid::new(format!("client-{number}"))?).server(server))?;
    let mut next = Instant::now();
    while !over.load(Ordering::Relaxed) {
        engine.wait(Some(next.saturating_duration_since(Instant::now())))?;
        engine.turn(&mut |_: Event<'_>, _: &mut Outbox<'_>| ()).polled()?;
        if Instant::now() >= next {
            let _ = engine.request(&prices, &[b"XYZ"], Duration::from_secs(1));
            next += Duration::from_millis(10);
        }
    }
    Ok(())
}

//! Runs the emulator until it is interrupted.

use std::net::SocketAddr;
use std::time::Duration;

use clap::Parser;
use turbopuffer_sim::{Indexing, Options, Server};

/// An emulator of the turbopuffer HTTP API, in memory.
#[derive(Parser)]
struct Arguments {
    /// Address to listen on. Port 0 takes a free one.
    #[arg(long, default_value = "127.0.0.1:0")]
    listen: SocketAddr,
    /// Require this API key.
    #[arg(long)]
    api_key: Option<String>,
    /// Index as slowly as the real service, and respond with 429 when the backlog is full.
    #[arg(long)]
    backlog: bool,
    /// Take as long as the real service: 165 ms for a write, and 10 ms for a query.
    #[arg(long)]
    latency: bool,
    /// The least time between two log entries of a namespace. The real service documents 1000.
    #[arg(long, default_value_t = 0, requires = "latency")]
    log_interval_ms: u64,
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let arguments = Arguments::parse();
    let server = Server::start(Options {
        address: arguments.listen,
        api_key: arguments.api_key,
        ..Options::default()
    })
    .await?;
    if arguments.backlog {
        server.set_indexing(Indexing::default());
    }
    if arguments.latency {
        server.set_latency(Duration::from_millis(arguments.log_interval_ms));
    }
    println!("listening on {}", server.url());
    tokio::signal::ctrl_c().await?;
    server.shutdown().await;
    Ok(())
}

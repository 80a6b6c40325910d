//! Runs the store until it is interrupted.

use std::net::SocketAddr;

use clap::Parser;
use kv_sim::{Options, Server};

/// A key-value store over HTTP with compare-and-set, in memory.
#[derive(Parser)]
struct Arguments {
    /// Address to listen on. Port 0 takes a free one.
    #[arg(long, default_value = "127.0.0.1:7070")]
    listen: SocketAddr,
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let arguments = Arguments::parse();
    let server = Server::start(Options {
        address: arguments.listen,
        ..Options::default()
    })
    .await?;
    println!("listening on {}", server.url());
    tokio::signal::ctrl_c().await?;
    Ok(())
}

//! Runs the emulator until it is interrupted.

use std::net::SocketAddr;

use clap::Parser;
use opensearch_sim::{Options, Product, Server};

/// An emulator of the HTTP API of OpenSearch and Elasticsearch, in memory.
#[derive(Parser)]
struct Arguments {
    /// Address to listen on. Port 0 takes a free one.
    #[arg(long, default_value = "127.0.0.1:0")]
    listen: SocketAddr,
    /// Which server it is.
    #[arg(long, value_enum, default_value_t = Product::OpenSearch)]
    product: Product,
    /// Require this `authorization` header, such as `Basic YWRtaW46YWRtaW4=`.
    #[arg(long)]
    authorization: Option<String>,
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let arguments = Arguments::parse();
    let server = Server::start(Options {
        address: arguments.listen,
        product: arguments.product,
        authorization: arguments.authorization,
        ..Options::default()
    })
    .await?;
    println!("listening on {}", server.url());
    tokio::signal::ctrl_c().await?;
    server.shutdown().await;
    Ok(())
}

//! Runs the simulator.

use std::num::NonZeroU32;
use std::path::PathBuf;

use clap::Parser;
use materialize_sim::{BenchOptions, Options, ReplayOptions, Server, Speed};

/// A simulated Materialize on real pgwire.
#[derive(Parser)]
#[command(version)]
struct Arguments {
    /// Address to listen on. Port 0 takes a free one.
    #[arg(long, default_value = "127.0.0.1:0")]
    listen: String,
    /// A recorded stream (.jsonl or .jsonl.gz) to serve as the object it was recorded from.
    #[arg(long, value_name = "FILE")]
    replay: Vec<PathBuf>,
    /// Grow each recording to at least this many rows.
    #[arg(long)]
    rows: Option<u64>,
    /// Recorded seconds per second, or "max".
    #[arg(long, default_value = "1")]
    speed: Speed,
    /// Also serve a generated table `bench` with this many rows.
    #[arg(long, value_name = "ROWS")]
    bench: Option<u64>,
    /// Give each row of this table two texts and a vector with this many numbers.
    #[arg(long, default_value_t = 0)]
    bench_dimensions: usize,
    /// Give column `a` of this table so many values, and make it part of the key.
    #[arg(long, default_value_t = 0, conflicts_with = "bench_dimensions")]
    bench_tenants: u64,
    /// Behave like a server with default feature flags, which refuses RETAIN HISTORY.
    #[arg(long)]
    stock: bool,
    /// Give each error of a SELECT its own SQLSTATE, as releases after v26.40 do.
    #[arg(long)]
    specific_sqlstates: bool,
    /// Print intervals and arrays as v26.40 does, instead of v26.23.
    #[arg(long)]
    new_spellings: bool,
    /// Require this password.
    #[arg(long, env = "MZ_SIM_PASSWORD", hide_env_values = true)]
    password: Option<String>,
    /// Ask for the password with SCRAM and this many iterations. Materialize uses 600000.
    #[arg(long, value_name = "N", requires = "password")]
    scram_iterations: Option<NonZeroU32>,
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let arguments = Arguments::parse();
    let options = Options {
        listen: arguments.listen,
        password: arguments.password,
        stock: arguments.stock,
        ..Options::default()
    };
    let server = Server::start(options).await?;
    let control = server.control();
    control.set_specific_sqlstates(arguments.specific_sqlstates);
    if let Some(iterations) = arguments.scram_iterations {
        control.use_scram(iterations);
    }
    control.set_new_spellings(arguments.new_spellings);
    for file in &arguments.replay {
        let options = ReplayOptions {
            speed: arguments.speed,
            rows: arguments.rows,
        };
        let name = control.replay(file, options)?;
        println!("replaying {name}");
    }
    if let Some(rows) = arguments.bench {
        control.create_tenant_bench(
            "bench",
            BenchOptions {
                rows,
                dimensions: arguments.bench_dimensions,
                ..BenchOptions::default()
            },
            arguments.bench_tenants,
        )?;
        control.set_proved_key("bench", &[0])?;
        println!("generating materialize.public.bench");
    }
    println!("listening on {}", server.url());
    tokio::signal::ctrl_c().await?;
    server.shutdown().await;
    Ok(())
}

//! The load that many idle sinks put on a stock Materialize, apart from their subscriptions.

use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use e2e::{Directory, Kv, World};

/// What to measure.
#[derive(clap::Args)]
pub struct Arguments {
    /// Sinks in the process.
    #[arg(long, default_value_t = 1000)]
    sinks: usize,
    /// How long to count. The default is one renewal period of the holds.
    #[arg(long, default_value_t = 180)]
    seconds: u64,
}

const TENANTS: usize = 10;
const TABLES: usize = 50;

/// Measures, and prints the result.
pub async fn measure(arguments: &Arguments) -> anyhow::Result<()> {
    let options = materialize_sim::Options {
        tick: Duration::from_secs(1),
        ..materialize_sim::Options::default()
    };
    let kv = Kv::with(World::ticking(options).await?, "kv-rust").await?;
    let directory = Directory {
        kv,
        sinks: Vec::new(),
    };
    let kv = &directory.kv;
    let control = kv
        .world
        .control()
        .context("only the simulator counts statements")?;
    // Without RETAIN HISTORY, so that the holds are counted, too.
    for table in 0..TABLES {
        kv.world
            .sql(&[&format!("CREATE TABLE t{table} (k int, v text)")])
            .await?;
    }
    for sink in 0..arguments.sinks {
        let tenant = format!("tenant{}", sink % TENANTS);
        directory.add_tenant(&tenant, "")?;
        let config = format!(
            "source = {{ object = 'materialize.public.t{}', key = ['k'] }}\n\
             sink = {{ url = '{}', store = 's{sink}' }}\n",
            sink % TABLES,
            kv.server.url()
        );
        let name = format!("sinks/{tenant}/s{sink}");
        directory.write(&format!("{name}.toml"), &config)?;
        std::fs::copy(kv.component(), directory.path(&format!("{name}.wasm")))?;
    }
    let started = Instant::now();
    let mut host = directory.serve(&[])?;
    for sink in 0..arguments.sinks {
        kv.other(&format!("s{sink}"))
            .committed(0, &mut host)
            .await?;
    }
    println!(
        "{} sinks of {TENANTS} tenants have committed after {:.1?}",
        arguments.sinks,
        started.elapsed()
    );
    let skipped = control.statements().len();
    let logins = control.logins();
    tokio::time::sleep(Duration::from_secs(arguments.seconds)).await;
    ensure!(host.runs()?, "{}", host.output());
    let statements = control.statements();
    let rate = |counts: fn(&&String) -> bool| {
        statements[skipped..].iter().filter(counts).count() as f64 / arguments.seconds as f64
    };
    println!(
        "idle: {:.2} statements/s other than FETCH, {:.2} of them catalog queries; {} logins; {} holds",
        rate(|sql| !sql.starts_with("FETCH")),
        rate(|sql| sql.contains("mz_internal.") || sql.contains("mz_catalog.")),
        control.logins() - logins,
        control.holds(),
    );
    Ok(())
}

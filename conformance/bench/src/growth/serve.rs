//! The commands for a process with many sinks.

use std::time::Duration;

use anyhow::{Context, Result};

use super::site::{Contents, Site};
use crate::postgres::TABLE;

const TIMEOUT: Duration = Duration::from_secs(600);

/// Plans, starts and operates `sinks` webhook sinks, each of which sends one event.
pub async fn commands(site: &mut Site, sinks: u64) -> Result<()> {
    site.insert(0..1, Contents::default())?;
    let url = site.target.url();
    let tenant = format!(
        "sinks = {}\nobjects = ['materialize.public.*']\nmaterialize.url = '{}'\n\
         grants.http = ['{url}']",
        sinks + 1,
        site.materialize.url()
    );
    let settings = |path: &str| {
        format!(
            "version = 2\ncomponent.file = 'webhook'\nsink.url = '{url}/{path}'\n\
             source = {{ object = 'materialize.public.{TABLE}', key = ['id'] }}\n"
        )
    };
    for directory in ["live", "staged"] {
        site.write(&format!("{directory}/tenants/acme.toml"), &tenant)?;
    }
    site.write("live/sinks/acme/s0.toml", &settings("s0"))?;
    for sink in 0..sinks {
        let name = format!("s{sink}");
        site.write(&format!("staged/sinks/acme/{name}.toml"), &settings(&name))?;
    }
    let plan = "plan --config-dir live --from staged --out saved.plan";
    site.measure("plan", plan).await?;
    site.measure("apply", "apply saved.plan").await?;

    let before = site.requests().await?;
    let mut server = site.spawn("serve --config-dir live", "serve")?;
    let delivered = async {
        while site.target.requests().await? < before.target + sinks {
            server.check_running()?;
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        anyhow::Ok(())
    };
    let delivered = tokio::time::timeout(TIMEOUT, delivered).await;
    let log = site.last_lines("serve")?;
    delivered.context(log.clone())?.context(log)?;
    // Each sink has its own instance and buffers, so the memory is that for one of them.
    let mut usage = server.usage()?;
    usage.peak_bytes /= sinks;
    site.record("serve (memory for each sink)", usage, before)
        .await?;

    // A deployment ends at the sink's next commit.
    let deployed = settings("deployed") + "commit.idle_interval = '1s'\n";
    site.write("first.toml", &deployed)?;
    site.write("second.toml", &(deployed + "sink.in_flight = 2"))?;
    site.run("deploy --config first.toml --name acme/deployed")
        .await?;
    for (name, line) in [
        ("sinks", "sinks"),
        ("status", "status acme/s0"),
        ("logs", "logs"),
        ("pause", "pause acme/s0"),
        ("resume", "resume acme/s0"),
        ("restart", "restart acme/s0"),
        ("deploy", "deploy --config second.toml --name acme/deployed"),
        ("rollback", "rollback acme/deployed"),
        ("remove", "remove acme/deployed"),
    ] {
        site.measure_with(&server, name, line).await?;
    }
    server.stop().await
}

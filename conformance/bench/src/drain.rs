//! Measures how fast the host reads a snapshot when nothing is done with it, and compares this with
//! reading only the bytes.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::Command;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use anyhow::{Context, ensure};
use mz_sink_connect::{ConnectOptions, Names};
use mz_sink_core::batch::{BatchRows, Failure, PullError, SinkError};
use mz_sink_core::types::View;
use tokio::sync::mpsc;

use crate::blind_store::BlindStore;
use crate::contender::OBJECT;
use crate::process::Process;
use crate::program::{Entrant, Lineup, Program};
use crate::spread::Spread;
use crate::{Built, native};

enum Baseline {
    /// The host's libraries in this process, with a native sink.
    Libraries,
    Copy,
}

/// Reads `rows` rows in each way, and prints a table. The builds run the fixture `probe`, so their time
/// includes their start and the copy into the sandbox.
pub async fn measure(built: &Built, lineup: &Lineup, rows: u64) -> anyhow::Result<()> {
    let mut server = Command::new(built.binaries.join("materialize-sim"));
    let (_server, url) = Process::server(server.args(["--bench", &rows.to_string()]))?;
    let probe = built.component.with_file_name("probe.wasm");
    let programs = lineup.programs(Program::own(&built.binaries, &probe), &probe);
    let baselines = [
        (Baseline::Libraries, "this build, without a sandbox"),
        (Baseline::Copy, "a bare COPY"),
    ];
    let entrants = Entrant::all(&programs, baselines);
    let rates = lineup.take_turns(&entrants, async |entrant| {
        let started = Instant::now();
        match entrant {
            Entrant::Sink(program) => through_program(program, &url).await?,
            Entrant::Baseline(Baseline::Libraries, _) => through_libraries(&url, rows).await?,
            Entrant::Baseline(Baseline::Copy, _) => copy_snapshot(&url, rows).await?,
        }
        Ok(rows as f64 / started.elapsed().as_secs_f64())
    });
    let rates = rates.await?;
    println!(
        "\n{:<32} {:>27} {:>18}",
        "reading alone (aim 0.8)", "rows/s", "ratio"
    );
    for (entrant, own) in entrants.iter().zip(&rates) {
        println!(
            "{:<32} {:27} {:18.2}",
            entrant.name(),
            Spread::of(own, |rate| *rate),
            Spread::of_ratio(own, &rates[rates.len() - 1], |rate| *rate),
        );
    }
    Ok(())
}

/// Runs the program until it has committed the snapshot to a store that discards it.
async fn through_program(program: &Program, url: &str) -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let store = BlindStore::start().await?;
    let config = folder.path().join("bench.toml");
    let settings = format!(
        "version = 2\nsink_id = 'bench'\nmaterialize.url = '{url}'\ngrants.http = ['{store}']\n\
         source = {{ object = '{OBJECT}', key = ['id'] }}\n\
         secrets.probe = {{ env = 'API_KEY', hosts = ['{store}'] }}\n\
         sink = {{ behaviour = 'ok', store = '{store}' }}",
        store = store.url()
    );
    std::fs::write(&config, settings)?;
    let mut process = Process::start(&mut program.run(&config))?;
    while store.committed().is_none() {
        process.check_running()?;
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
    Ok(())
}

async fn through_libraries(url: &str, rows: u64) -> anyhow::Result<()> {
    let connect = ConnectOptions::parse(Names::materialize(), url, None)?;
    let (_ask, options) = native::options()?;
    let sources = native::sources(&connect, &options);
    let (pulled, mut counts) = mpsc::unbounded_channel();
    let sink = Nothing {
        stored: None,
        pulled,
    };
    let spec = native::spec(&options);
    let running = tokio::spawn(mz_sink_driver::run(
        sources,
        sink,
        options,
        spec,
        Default::default(),
    ));
    let mut left = rows;
    while left > 0 {
        let count = counts.recv().await.context("the host has ended")?;
        left = left.saturating_sub(count);
    }
    running.abort();
    Ok(())
}

/// Reads the snapshot with `COPY (SUBSCRIBE ...)`, and discards its bytes.
pub async fn copy_snapshot(url: &str, rows: u64) -> anyhow::Result<()> {
    let address = url
        .rsplit('@')
        .next()
        .and_then(|rest| rest.split('/').next());
    let address = address.context("the server has no address")?.to_owned();
    tokio::task::spawn_blocking(move || copy(&address, rows)).await?
}

/// The end of a response: the server waits for the next statement.
const READY: &[u8] = b"Z\0\0\0\x05I";

fn copy(address: &str, rows: u64) -> anyhow::Result<()> {
    let mut server = TcpStream::connect(address)?;
    let user = b"user\0materialize\0\0";
    let protocol = 196_608_u32;
    server.write_all(&(user.len() as u32 + 8).to_be_bytes())?;
    server.write_all(&protocol.to_be_bytes())?;
    server.write_all(user)?;
    until_ready(&mut server)?;
    // The snapshot is at least a moment older than this, and no changes follow it.
    let end = SystemTime::now().duration_since(UNIX_EPOCH)?.as_millis() + 1;
    let sql = format!("COPY (SUBSCRIBE bench UP TO {end}) TO STDOUT\0");
    server.write_all(b"Q")?;
    server.write_all(&(sql.len() as u32 + 4).to_be_bytes())?;
    server.write_all(sql.as_bytes())?;
    let end = until_ready(&mut server)?;
    let tag = format!("COPY {rows}\0");
    let end = String::from_utf8_lossy(&end);
    ensure!(end.contains(&tag), "the copy ended with {end:?}");
    Ok(())
}

/// Discards everything up to the end of a response, and returns the last bytes.
fn until_ready(server: &mut TcpStream) -> anyhow::Result<Vec<u8>> {
    const LAST: usize = 64;
    let mut buffer = vec![0; 1 << 20];
    let mut last = Vec::new();
    while !last.ends_with(READY) {
        let read = server.read(&mut buffer)?;
        ensure!(read > 0, "the server has closed the connection");
        last.extend_from_slice(&buffer[read.saturating_sub(LAST)..read]);
        last.drain(..last.len().saturating_sub(LAST));
    }
    Ok(last)
}

/// A sink that stores only the checkpoint.
struct Nothing {
    stored: Option<String>,
    pulled: mpsc::UnboundedSender<u64>,
}

impl mz_sink_driver::Sink for Nothing {
    async fn open(&mut self, _: &[View]) -> Result<Option<String>, SinkError> {
        Ok(self.stored.clone())
    }

    async fn checkpoint(&mut self) -> Result<Option<String>, SinkError> {
        Ok(self.stored.clone())
    }

    async fn write(
        &mut self,
        mut rows: Box<dyn BatchRows>,
        _: Option<String>,
        next: String,
    ) -> Result<(), SinkError> {
        while let Some((_, chunk)) = rows.next(4 << 20).map_err(lost)? {
            // Nobody receives the count after all rows have arrived.
            let _ = self.pulled.send(chunk.rows() as u64);
        }
        self.stored = Some(next);
        Ok(())
    }

    async fn close(&mut self) {}
}

fn lost(error: PullError) -> SinkError {
    SinkError::Permanent(Failure {
        code: "rows-lost".into(),
        message: error.to_string().into(),
        retry_after_ms: None,
    })
}

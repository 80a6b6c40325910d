//! Writes many batches with one instance of a sink, and checks whether its memory keeps growing.
//!
//! The component runs in this process, as in the real program, and writes to a real store. Its
//! instance is never replaced here, so memory that it does not free becomes visible.

use std::sync::Arc;
use std::time::Instant;

use anyhow::{Result, anyhow, ensure};
use kv_sim::Server;
use mz_sink_core::batch::{BatchInfo, BatchRows, PullError};
use mz_sink_core::chunk::{Chunk, Packed, Values};
use mz_sink_core::types::{Column, ColumnType, View};
use mz_sink_http::{HttpClient, HttpGrant, HttpOptions, HttpPolicy};
use mz_sink_runtime::capabilities::CAPABILITIES;
use mz_sink_sandbox::{
    Capabilities, Engine, EngineOptions, Limit, Limits, PluginOptions, PluginSink, SinkComponent,
};
use serde_json::json;

/// One sink for each runtime, and the memory that it may have at the end, in MiB. TypeScript has
/// the same runtime as JavaScript, whose garbage collector runs late.
const SINKS: [(&str, f64); 5] = [
    ("kv-rust", 8.0),
    ("kv-javascript", 256.0),
    ("kv-python", 32.0),
    ("kv-c", 8.0),
    ("kv-go", 32.0),
];

/// The maximum number of rows in a batch.
const ROWS: u64 = 40;

/// The number of different keys, so that the store stays small.
const KEYS: u64 = 1000;

/// How much to run.
#[derive(clap::Args)]
pub struct Options {
    /// Batches for each sink.
    #[arg(long, default_value_t = 100_000)]
    batches: u64,
    /// Only this one, by component name.
    #[arg(long, value_parser = SINKS.map(|(sink, _)| sink))]
    sink: Option<String>,
    /// Length of the longest values.
    #[arg(long, default_value_t = 500)]
    longest: u64,
}

/// The measurements of one sink.
struct Grown {
    /// Bytes after the first batch, after a tenth of all batches, after half of them, and after
    /// all.
    memory: [u64; 4],
    seconds: f64,
}

/// Runs all sinks, and fails when the memory of one has grown too much.
pub async fn run(options: &Options) -> Result<()> {
    let batches = options.batches;
    ensure!(batches >= 10, "--batches: at least 10");
    println!(
        "{:<14} {:>9} {:>9} {:>9} {:>9} {:>9} {:>9}",
        "MiB after", "1 batch", "a tenth", "half", batches, "seconds", "batches/s"
    );
    let mut growing = Vec::new();
    // They run one after another, because their calls would wait for each other.
    let is_wanted = |sink: &str| options.sink.as_ref().is_none_or(|wanted| wanted == sink);
    for (sink, most) in SINKS.into_iter().filter(|(sink, _)| is_wanted(sink)) {
        let grown = one(sink, options).await?;
        let [first, tenth, half, all] = grown.memory.map(|b| b as f64 / f64::from(1 << 20));
        println!(
            "{sink:<14} {first:>9.1} {tenth:>9.1} {half:>9.1} {all:>9.1} {:>9.1} {:>9.0}",
            grown.seconds,
            batches as f64 / grown.seconds,
        );
        if all > most {
            growing.push(format!("{sink} has more than {most} MiB"));
        }
    }
    ensure!(growing.is_empty(), "{}", growing.join(", "));
    Ok(())
}

async fn one(name: &str, options: &Options) -> Result<Grown> {
    let batches = options.batches;
    let store = Server::start(kv_sim::Options::default()).await?;
    let mut sink = open(name, &store)?;
    let view = view();
    let failed = |error| anyhow!("{name}: {error:?}");
    let started = Instant::now();
    let mut checkpoint = sink.open(std::slice::from_ref(&view)).await;
    let mut memory = [0; 4];
    for batch in 0..batches {
        let expected = checkpoint.map_err(failed)?;
        let next = format!("after {batch}");
        let written = sink.write(
            Box::new(Rows::new(batch, options.longest, &view)),
            expected,
            next.clone(),
        );
        checkpoint = written.await.map(|()| Some(next));
        // WebAssembly memory never shrinks, so the peak is the current size.
        let now = sink.usage().most(Limit::Memory);
        let until = [1, batches / 10, batches / 2, batches];
        for (memory, until) in memory.iter_mut().zip(until) {
            if batch < until {
                *memory = now;
            }
        }
    }
    let stored = sink.checkpoint().await.map_err(failed)?;
    ensure!(
        stored == checkpoint.map_err(failed)?,
        "{name}: {stored:?} is stored"
    );
    Ok(Grown {
        memory,
        seconds: started.elapsed().as_secs_f64(),
    })
}

fn open(name: &str, store: &Server) -> Result<PluginSink> {
    let component = e2e::guest(name)?;
    let engine = Engine::new(EngineOptions {
        cache_dir: Some(e2e::cache(&component)?),
        ..EngineOptions::default()
    })?;
    // The cache has optimised code only in a full run.
    let engine = engine
        .with_capabilities(CAPABILITIES)
        .with_baseline_compiler();
    let url = store.url();
    let http = HttpClient::new(HttpOptions {
        policy: HttpPolicy::parse(&[HttpGrant::to(&url)], &[])?,
        ..HttpOptions::default()
    });
    let mut capabilities = Capabilities::default();
    capabilities.insert(http?);
    let options = PluginOptions {
        limits: Limits {
            renew_above: usize::MAX,
            ..Limits::default()
        },
        capabilities,
        sink_id: "soak".into(),
        config_json: json!({ "url": url, "store": "soak" }).to_string(),
    };
    let component = SinkComponent::load(&engine, &component)?;
    Ok(PluginSink::new(component, options))
}

fn view() -> View {
    let column = |name: &str, ty| Column {
        name: name.into(),
        ty,
        nullable: false,
    };
    View {
        name: "items".into(),
        columns: vec![
            column("id", ColumnType::Int64),
            column("name", ColumnType::Text),
        ],
        key: vec![0],
        joined: 0,
        keeps_history: false,
    }
}

/// Rows of many different lengths. If a runtime keeps parts of them, this shows it.
struct Rows {
    info: BatchInfo,
    chunk: Arc<Chunk>,
    is_taken: bool,
}

impl Rows {
    fn new(batch: u64, longest: u64, view: &View) -> Self {
        let rows = 1 + batch % ROWS;
        let mut chunk = Chunk::new(0, view.columns.iter().map(|column| &column.ty));
        chunk.timestamps = vec![batch; rows as usize];
        chunk.ops = vec![0; rows as usize];
        chunk.ordinals = (0..rows as u32).collect();
        let ids = (0..rows).map(|row| ((batch * 7 + row) % KEYS) as i64);
        let mut names = Packed::default();
        for row in 0..rows {
            let length = (batch * 31 + row * 17) % longest;
            names.push("é".repeat(length as usize).as_bytes());
        }
        chunk.columns[0].values = Values::Ints(ids.collect());
        chunk.columns[1].values = Values::Texts(names);
        Self {
            info: BatchInfo {
                lower: batch,
                upper: batch + 1,
                committed: Some(batch),
                generation: 1,
                epoch: 1,
                rows,
                bytes: chunk.byte_len() as u64,
                snapshot_of: Vec::new(),
            },
            chunk: Arc::new(chunk),
            is_taken: false,
        }
    }
}

impl BatchRows for Rows {
    fn info(&self) -> &BatchInfo {
        &self.info
    }

    fn next(&mut self, _max_bytes: usize) -> Result<Option<(u64, Arc<Chunk>)>, PullError> {
        let is_taken = std::mem::replace(&mut self.is_taken, true);
        Ok((!is_taken).then(|| (0, self.chunk.clone())))
    }

    fn rewind(&mut self) {
        self.is_taken = false;
    }

    fn reject(&mut self, row: u64, category: &str, _: &str) -> Result<u64, PullError> {
        Err(PullError::Limit(format!(
            "row {row} is refused: {category}"
        )))
    }
}

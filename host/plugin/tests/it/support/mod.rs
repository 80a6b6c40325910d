//! Sinks written by hand in WebAssembly text, and rows to feed them.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use mz_sink_core::batch::{BatchInfo, BatchRows, PullError};
use mz_sink_core::chunk::{Chunk, Values};
use mz_sink_core::types::{Column, ColumnType, View};
use mz_sink_http::HttpClient;
use mz_sink_postgres::PostgresClient;
use mz_sink_redis::RedisClient;
use mz_sink_sandbox::{
    Capabilities, CapabilityRegistry, Engine, EngineOptions, Limits, LoadError, PluginOptions,
    PluginSink, Registration, SinkComponent,
};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;
use wit_component::{ComponentEncoder, StringEncoding, embed_component_metadata};
use wit_parser::Resolve;

const REGISTRY: CapabilityRegistry = CapabilityRegistry(&[
    Registration::of::<HttpClient>(),
    Registration::of::<PostgresClient>(),
    Registration::of::<RedisClient>(),
]);

/// An engine that offers the product's capabilities.
pub fn new_engine(options: EngineOptions) -> Result<Engine, LoadError> {
    Engine::new(options).map(|engine| engine.with_capabilities(REGISTRY))
}

/// [`new_engine`] with the default options.
pub fn default_engine() -> Engine {
    new_engine(EngineOptions::default()).expect("an engine")
}

/// The grants of a sink.
pub fn capabilities(http: HttpClient, postgres: PostgresClient) -> Capabilities {
    let mut capabilities = Capabilities::default();
    capabilities.insert(http);
    capabilities.insert(postgres);
    capabilities
}

/// What a guest of the tests does; instructions in WebAssembly text.
pub struct Guest<'a> {
    /// More imports than `core` has.
    pub imports: &'a str,
    /// Instructions that `describe` runs before it returns.
    pub describe: &'a str,
    /// Body of `open`: leaves the address of its result.
    pub open: &'a str,
    /// Body of `checkpoint`, likewise.
    pub checkpoint: &'a str,
    /// Body of `write`, with the batch's handle in `$batch`.
    pub write: &'a str,
}

/// The address of an all-zero result: success, nothing found.
pub const OK: &str = "(i32.const 512)";

impl Default for Guest<'_> {
    fn default() -> Self {
        Self {
            imports: "",
            describe: "",
            open: OK,
            checkpoint: OK,
            write: OK,
        }
    }
}

impl Guest<'_> {
    /// The guest as a component.
    pub fn build(&self) -> Vec<u8> {
        self.build_for("http-plugin", &wit())
    }

    /// The guest as a component of another world.
    pub fn build_for(&self, world: &str, wit: &[(String, String)]) -> Vec<u8> {
        let Self {
            imports,
            describe,
            open,
            checkpoint,
            write,
        } = self;
        let module = format!(
            r#"(module
  (import "materialize:sink/changes@0.1.0" "[method]batch.next-json"
    (func $next_json (param i32 i32 i32)))
  (import "materialize:sink/changes@0.1.0" "[method]batch.next"
    (func $next (param i32 i32 i32)))
  (import "materialize:sink/changes@0.1.0" "[method]batch.rewind" (func $rewind (param i32)))
  (import "materialize:sink/changes@0.1.0" "[method]batch.reject"
    (func $reject (param i32 i64 i32 i32 i32 i32 i32)))
  (import "materialize:sink/changes@0.1.0" "[method]batch.info"
    (func $info (param i32 i32)))
  (import "materialize:sink/random@0.1.0" "bytes" (func $random (param i32 i32)))
  (import "materialize:sink/clock@0.1.0" "now" (func $now (result i64)))
  (import "materialize:sink/clock@0.1.0" "monotonic" (func $monotonic (result i64)))
  (import "materialize:sink/log@0.1.0" "emit" (func $emit (param i32 i32 i32 i32 i32)))
  {imports}
  (memory (export "memory") 1)
  (global $heap (mut i32) (i32.const 4096))
  (global $kept (mut i32) (i32.const 0))
  (data (i32.const 16) "hand-made")
  (data (i32.const 32) "1.2.3")
  (data (i32.const 48) "{{}}")
  (data (i32.const 64) "\10\00\00\00\09\00\00\00\20\00\00\00\05\00\00\00\01\00\01\00\30\00\00\00\02\00\00\00")
  (data (i32.const 96) "echo")
  (func (export "cabi_realloc") (param i32 i32 i32 i32) (result i32)
    (local $at i32)
    (local.set $at (i32.and (i32.add (global.get $heap) (i32.const 7)) (i32.const -8)))
    (global.set $heap (i32.add (local.get $at) (local.get 3)))
    (block $enough
      (loop $more
        (br_if $enough (i32.le_u (global.get $heap)
          (i32.mul (memory.size) (i32.const 65536))))
        (drop (memory.grow (i32.const 16)))
        (br $more)))
    (local.get $at))
  ;; Permanent failure "echo" with this message.
  (func $echo (param $text i32) (param $len i32) (result i32)
    (i32.store8 (i32.const 640) (i32.const 1))
    (i32.store8 (i32.const 644) (i32.const 1))
    (i32.store (i32.const 648) (i32.const 96))
    (i32.store (i32.const 652) (i32.const 4))
    (i32.store (i32.const 656) (local.get $text))
    (i32.store (i32.const 660) (local.get $len))
    (i32.const 640))
  ;; The next rows as JSON, or the text of the failed pull, as a failure; success at the end.
  (func $echo_rows (param $batch i32) (result i32)
    (call $next_json (local.get $batch) (i32.const 65536) (i32.const 768))
    (if (i32.load8_u (i32.const 768))
      (then (return (call $echo (i32.load (i32.const 776)) (i32.load (i32.const 780))))))
    (if (i32.load8_u (i32.const 772))
      (then (return (call $echo (i32.load (i32.const 776)) (i32.load (i32.const 780))))))
    (i32.const 512))
  (func (export "materialize:sink/sink@0.1.0#describe") (result i32) {describe} (i32.const 64))
  (func (export "materialize:sink/sink@0.1.0#open")
    (param i32 i32 i32 i32 i32 i32) (result i32) {open})
  (func (export "materialize:sink/sink@0.1.0#checkpoint") (result i32) {checkpoint})
  (func (export "materialize:sink/sink@0.1.0#write")
    (param $batch i32) (param i32 i32 i32 i32 i32) (result i32) {write})
  (func (export "materialize:sink/sink@0.1.0#close")))"#
        );
        // The module must export the version that the files declare.
        let version = wit.iter().find_map(|(_, text)| {
            let (version, _) = text
                .strip_prefix("package materialize:sink")?
                .split_once(';')?;
            Some(version)
        });
        let module = module.replace("@0.1.0", version.unwrap_or("@0.1.0"));
        component(&module, world, wit)
    }

    /// A sink of this guest that is allowed `limits`.
    pub fn sink(&self, limits: Limits) -> PluginSink {
        let engine = default_engine();
        self.sink_in(&engine, limits)
    }

    /// The same in a certain engine.
    pub fn sink_in(&self, engine: &Engine, limits: Limits) -> PluginSink {
        Self::load(&self.build(), engine, limits)
    }

    /// A sink of this guest, built for the contract in a folder of `wit`.
    pub fn sink_for(&self, folder: &str) -> PluginSink {
        let engine = default_engine();
        let bytes = self.build_for("http-plugin", &wit_of(folder));
        Self::load(&bytes, &engine, Limits::default())
    }

    /// A sink of this component.
    pub fn load(bytes: &[u8], engine: &Engine, limits: Limits) -> PluginSink {
        let dir = tempfile::tempdir().expect("a directory");
        let file = save(dir.path(), bytes);
        let component = SinkComponent::load(engine, &file).expect("a sink");
        PluginSink::new(
            component,
            PluginOptions {
                limits,
                capabilities: capabilities(HttpClient::deny_all(), PostgresClient::deny_all()),
                sink_id: "test".to_owned(),
                config_json: "{}".to_owned(),
            },
        )
    }
}

/// Makes a component of a core module and a world.
pub fn component(module: &str, world: &str, wit: &[(String, String)]) -> Vec<u8> {
    let mut resolve = Resolve::default();
    let dir = tempfile::tempdir().expect("a directory");
    for (name, text) in wit {
        std::fs::write(dir.path().join(name), text).expect("a file");
    }
    let (package, _) = resolve.push_dir(dir.path()).expect("valid WIT");
    let world = resolve
        .select_world(&[package], Some(world))
        .expect("a world");
    let mut module = wat::parse_str(module).expect("valid WAT");
    embed_component_metadata(&mut module, &resolve, world, StringEncoding::UTF8).expect("metadata");
    ComponentEncoder::default()
        .module(&module)
        .expect("a module that fits")
        .encode()
        .expect("a component")
}

/// The files of contract 0.1.0.
pub fn wit() -> Vec<(String, String)> {
    wit_of("v0.1")
}

/// The files in a folder of `wit`.
pub fn wit_of(folder: &str) -> Vec<(String, String)> {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../wit");
    std::fs::read_dir(dir.join(folder))
        .expect("the contract")
        .map(|entry| entry.expect("an entry").path())
        .filter(|path| path.extension().is_some_and(|ext| ext == "wit"))
        .map(|path| {
            let name = path.file_name().expect("a name").to_string_lossy();
            (
                name.into_owned(),
                std::fs::read_to_string(&path).expect("text"),
            )
        })
        .collect()
}

/// Puts bytes into a file `sink.wasm`.
pub fn save(dir: &Path, bytes: &[u8]) -> PathBuf {
    let path = dir.join("sink.wasm");
    std::fs::write(&path, bytes).expect("a file");
    path
}

/// One view with one column.
pub fn view() -> View {
    View {
        name: "orders".to_owned(),
        columns: vec![Column {
            name: "id".to_owned(),
            ty: ColumnType::Int64,
            nullable: false,
        }],
        key: vec![0],
        joined: 0,
        keeps_history: false,
    }
}

/// Rows with these ids, one chunk each.
pub struct Rows {
    info: BatchInfo,
    ids: Vec<i64>,
    resync_of: Vec<u32>,
    next: usize,
}

impl Rows {
    /// A batch of these rows.
    pub fn of(ids: &[i64]) -> Box<dyn BatchRows> {
        Self::resyncing(ids, &[])
    }

    /// The same, as a resync of these views.
    pub fn resyncing(ids: &[i64], views: &[u32]) -> Box<dyn BatchRows> {
        Box::new(Self {
            info: BatchInfo {
                lower: 1,
                upper: 2,
                committed: None,
                generation: 1,
                epoch: 1,
                rows: ids.len() as u64,
                bytes: 0,
                snapshot_of: Vec::new(),
            },
            ids: ids.to_vec(),
            resync_of: views.to_vec(),
            next: 0,
        })
    }
}

impl BatchRows for Rows {
    fn info(&self) -> &BatchInfo {
        &self.info
    }

    fn resync_of(&self) -> &[u32] {
        &self.resync_of
    }

    fn next(&mut self, _max_bytes: usize) -> Result<Option<(u64, Arc<Chunk>)>, PullError> {
        let Some(&id) = self.ids.get(self.next) else {
            return Ok(None);
        };
        let mut chunk = Chunk::new(0, [&ColumnType::Int64]);
        chunk.timestamps.push(1);
        chunk.ops.push(0);
        chunk.ordinals.push(0);
        chunk.columns[0].values = Values::Ints(vec![id]);
        self.next += 1;
        Ok(Some((self.next as u64 - 1, Arc::new(chunk))))
    }

    fn rewind(&mut self) {
        self.next = 0;
    }

    fn reject(&mut self, row: u64, category: &str, message: &str) -> Result<u64, PullError> {
        if row < self.info.rows {
            return Ok(message.len() as u64);
        }
        Err(PullError::Limit(format!("{row} {category} {message}")))
    }
}

/// Takes one request, answers with its head or nothing, and gives its head and body back.
pub async fn receive(listener: &TcpListener, echo: bool) -> (String, Vec<u8>) {
    let (mut socket, _) = listener.accept().await.expect("a connection");
    let mut bytes = Vec::new();
    let mut buffer = vec![0; 65536];
    loop {
        let n = socket.read(&mut buffer).await.expect("a request");
        bytes.extend_from_slice(&buffer[..n]);
        let Some(end) = bytes.windows(4).position(|w| w == b"\r\n\r\n") else {
            continue;
        };
        let head = String::from_utf8(bytes[..end].to_vec()).expect("a head");
        let length = head
            .lines()
            .find_map(|line| line.strip_prefix("content-length: "))
            .map_or(0, |n| n.parse().expect("a length"));
        if bytes.len() >= end + 4 + length {
            let text = if echo { &*head } else { "" };
            let answer = format!(
                "HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{text}",
                text.len()
            );
            socket
                .write_all(answer.as_bytes())
                .await
                .expect("an answer");
            return (head, bytes[end + 4..].to_vec());
        }
    }
}

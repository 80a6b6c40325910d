//! The deployment shared by the upgrade tests and the generator of `fixtures/releases`.
//!
//! The clock of the simulated Materialize advances only with statements, so the same statements
//! always produce the catalog ids, shards and timestamps that the stored checkpoints refer to.

use std::ffi::OsStr;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use emulator::{Answer, Api, Call};
use materialize_sim::Control;
use postgres_server::Database;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use crate::indexes::{Indexes, NOTE, Quirks};
use crate::{CANARY, Host, PATIENCE, Wait, World};

/// The table that every case reads.
pub const AUCTIONS: &str = "materialize.market.auction_board";

/// The statements before a release starts. The fixtures depend on them: do not change them.
const SNAPSHOT: &[&str] = &[
    "CREATE TABLE market.auction_board (auction_id bigint NOT NULL, item text, price numeric, \
     score double precision, sold boolean, ends timestamptz, details jsonb, tags text[]) \
     WITH (RETAIN HISTORY FOR '1 day')",
    "CREATE TABLE market.bids (auction_id bigint NOT NULL, buyer text NOT NULL, amount int) \
     WITH (RETAIN HISTORY FOR '1 day')",
    "INSERT INTO market.bids VALUES (1, 'ann', 10), (1, 'zoë/b c', 11), (2, 'ann', 12)",
    r#"INSERT INTO market.auction_board VALUES
     (1, 'café "table"', 12.5, 0.25, true, '2024-01-02 03:04:05.678+00', '{"a":[1,null]}', '{x,y}'),
     (2, 'lamp', 3, 1, false, NULL, NULL, NULL),
     (3, 'rug', 4, 2, false, NULL, NULL, NULL),
     (4, 'vase', 5, 3, false, NULL, NULL, NULL),
     (9007199254740993, NULL, NULL, NULL, NULL, NULL, NULL, NULL)"#,
];

/// The statements while a release runs, equally frozen. They leave a dead letter and a tombstone.
pub const BEFORE_UPGRADE: &[&str] = &[
    "INSERT INTO market.bids VALUES (4, 'duplicate', 1), (4, 'duplicate', 2)",
    "DELETE FROM market.auction_board WHERE auction_id = 3",
    "UPDATE market.auction_board SET price = 6 WHERE auction_id = 2",
];

/// Follows [`BEFORE_UPGRADE`] in the case `postgres-total`, and is equally frozen.
pub const CREATE_TOTAL: &str = "CREATE MATERIALIZED VIEW market.total WITH (RETAIN HISTORY FOR '1 day') \
     AS SELECT sum(amount) AS amounts FROM market.bids";

/// Follows [`BEFORE_UPGRADE`] in the case `meilisearch-held`, and is equally frozen.
pub const INSERT_HELD: &str =
    "INSERT INTO market.auction_board VALUES (0, 'held', 1, 1, true, NULL, NULL, NULL)";

/// The fixture folder of a release.
#[must_use]
pub fn fixtures(commit: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../../fixtures/releases")
        .join(commit)
}

/// The relative paths of all files below `folder`, if it exists.
///
/// # Errors
/// When a folder cannot be read.
pub fn files(folder: &Path) -> Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    if folder.exists() {
        for entry in fs::read_dir(folder)? {
            let name = PathBuf::from(entry?.file_name());
            let path = folder.join(&name);
            if path.is_dir() {
                found.extend(files(&path)?.iter().map(|file| name.join(file)));
            } else {
                found.push(name);
            }
        }
    }
    Ok(found)
}

/// The contents of a file that can have placeholders, which a ledger cannot.
#[must_use]
pub fn as_text(bytes: &[u8]) -> Option<&str> {
    str::from_utf8(bytes)
        .ok()
        .filter(|text| !text.contains('\0'))
}

/// The placeholders for the digests in a case's files, each with its value for a deployment's servers.
pub struct Digests(Vec<(String, String)>);

impl Digests {
    /// Replaces the placeholders by their values.
    #[must_use]
    pub fn expand(&self, bytes: &[u8]) -> Vec<u8> {
        self.replace(bytes, |name, value| (name, value))
    }

    /// Replaces the values by their placeholders.
    #[must_use]
    pub fn generalize(&self, bytes: &[u8]) -> Vec<u8> {
        self.replace(bytes, |name, value| (value, name))
    }

    fn replace(&self, bytes: &[u8], order: fn(String, String) -> (String, String)) -> Vec<u8> {
        // Nothing may move in a ledger, which is an SQLite file.
        let width = if as_text(bytes).is_some() { 0 } else { 16 };
        let mut bytes = bytes.to_vec();
        for (name, value) in &self.0 {
            let (from, to) = order(format!("{name:_<width$}"), value.clone());
            while let Some(at) =
                (bytes.windows(from.len())).position(|window| window == from.as_bytes())
            {
                bytes.splice(at..at + from.len(), to.bytes());
            }
        }
        bytes
    }
}

/// Corrects the checksum of a checkpoint file whose placeholders were expanded.
fn with_checksum(text: String) -> String {
    const HEAD: &str = "mz-wasm-sink checkpoint 1 sha256:";
    match text.strip_prefix(HEAD).and_then(|rest| rest.lines().nth(1)) {
        Some(body) => format!("{HEAD}{}\n{body}\n", hex::encode(Sha256::digest(body))),
        None => text,
    }
}

/// An embeddings service whose vectors hold the length of the text.
struct Embeddings;

impl Api for Embeddings {
    fn route(&self, _: &str, _: &str) -> &'static str {
        "POST /"
    }

    fn max_body_bytes(&self) -> usize {
        1 << 20
    }

    fn answer(&self, call: &Call<'_>) -> Answer {
        let request: Value = serde_json::from_slice(call.body).unwrap_or_default();
        let Some(texts) = request["input"].as_array() else {
            return self.refusal(400, "no input");
        };
        let lengths = texts.iter().map(|text| text.as_str().map(str::len));
        let item = |(index, length)| json!({ "index": index, "embedding": [length, 1] });
        let data: Vec<_> = lengths.enumerate().map(item).collect();
        Answer::json(200, &json!({ "data": data }))
    }

    fn refusal(&self, status: u16, text: &str) -> Answer {
        Answer::json(status, &json!({ "error": { "message": text } }))
    }
}

/// A URL without its scheme, credentials and options.
fn address(url: &str) -> &str {
    let rest = url.rsplit_once('@').map_or(url, |(_, rest)| rest);
    rest.split_once('?').map_or(rest, |(address, _)| address)
}

/// One build of the program, with a component, a working folder and every kind of target.
pub struct Deployment {
    /// Materialize and turbopuffer.
    pub world: World,
    /// The control of Materialize.
    pub control: Control,
    /// The PostgreSQL target or checkpoint store.
    pub database: Database<'static>,
    /// The target of the Redis sinks.
    pub redis: redis_server::Server,
    /// The target of event sinks.
    pub receiver: event_receiver::Server,
    /// The embeddings service.
    pub embeddings: emulator::Server,
    /// The folder with the configuration and local state.
    pub folder: String,
    /// The target of the leased sink, which refuses to delete documents with notes.
    pub indexes: Arc<Indexes>,
    index_server: emulator::Server,
    opensearch: opensearch_sim::Server,
    program: PathBuf,
    component: String,
    clock_ms: u64,
}

impl Deployment {
    /// Starts empty targets, and Materialize with the initial rows.
    ///
    /// # Errors
    /// When a server cannot be started.
    pub async fn start(program: &Path, component: &Path) -> Result<Self> {
        let world = World::simulated(materialize_sim::Options::default()).await?;
        let (indexes, index_server) = Indexes::start(Quirks {
            protects_notes: true,
            ..Quirks::default()
        })
        .await?;
        let mut deployment = Self {
            indexes,
            index_server,
            control: world.control().context("not simulated")?,
            database: postgres_server::database().await?,
            redis: redis_server::Server::start(&[]).await?,
            receiver: event_receiver::Server::start().await?,
            embeddings: emulator::Server::start(([127, 0, 0, 1], 0).into(), Arc::new(Embeddings))
                .await?,
            folder: world.file("deployment").display().to_string(),
            opensearch: opensearch_sim::Server::start(opensearch_sim::Options::default()).await?,
            program: program.into(),
            component: component.display().to_string(),
            clock_ms: 1_700_000_000_000,
            world,
        };
        fs::create_dir(&deployment.folder)?;
        deployment.control.set_clock(Some(deployment.clock_ms));
        deployment.control.create_schema("market");
        deployment.execute(SNAPSHOT).await?;
        Ok(deployment)
    }

    /// The HTTP targets, each with the file name of its recording.
    #[must_use]
    pub fn emulators(&self) -> [(&str, &emulator::Server); 3] {
        [
            ("turbopuffer.jsonl", &self.world.turbopuffer),
            ("opensearch.jsonl", &self.opensearch),
            ("meilisearch.jsonl", &self.index_server),
        ]
    }

    /// Adds a document of another writer to the leased sink's index.
    pub fn add_foreign_document(&self) {
        let document = json!({ "auction_id": 77, NOTE: "mine" });
        self.indexes
            .insert("main", "auction_board", "auction_id", document);
    }

    /// The path of a file in the working folder.
    #[must_use]
    pub fn path(&self, name: &str) -> String {
        format!("{}/{name}", self.folder)
    }

    fn expand(&self, text: &str) -> String {
        text.replace("$MATERIALIZE", self.world.url())
            .replace("$SOURCE_ADDRESS", address(self.world.url()))
            .replace("$TURBOPUFFER", &self.world.turbopuffer.url())
            .replace("$OPENSEARCH", &self.opensearch.url())
            .replace("$MEILISEARCH", &self.index_server.url())
            .replace("$POSTGRES", &self.database.url())
            .replace("$DATABASE_ADDRESS", address(&self.database.url()))
            .replace("$REDIS", &self.redis.url())
            .replace("$RECEIVER", &self.receiver.url())
            .replace("$EMBEDDINGS", &self.embeddings.url())
            .replace("$FOLDER", &self.folder)
    }

    /// The digests of a case, for these servers.
    #[must_use]
    pub fn digests(&self, case: &Path) -> Digests {
        let lines = fs::read_to_string(case.join("digests.jsonl")).unwrap_or_default();
        let mut digests = Digests(Vec::new());
        for (number, line) in (1..).zip(lines.lines()) {
            // A line may contain the digests of earlier ones.
            let hashed = digests.expand(self.expand(line).as_bytes());
            let digest = hex::encode(&Sha256::digest(hashed)[..8]);
            digests.0.push((format!("$DIGEST{number}"), digest));
        }
        digests
    }

    /// Copies fixtures into the working folder and expands their placeholders. Each sink of a
    /// tenant gets the component.
    ///
    /// # Errors
    /// When a file cannot be copied.
    pub fn install(&self, from: &Path) -> Result<()> {
        let digests = self.digests(from.parent().context("no case")?);
        for file in files(from)? {
            let stored = fs::read(from.join(&file))?;
            let bytes = digests.expand(&stored);
            let contents = match as_text(&bytes) {
                Some(text) if bytes != stored => with_checksum(self.expand(text)).into_bytes(),
                Some(text) => self.expand(text).into_bytes(),
                None => bytes,
            };
            let name = String::from_utf8(digests.expand(file.as_os_str().as_encoded_bytes()))?;
            let to = Path::new(&self.folder).join(name);
            fs::create_dir_all(to.parent().context("no folder")?)?;
            fs::write(&to, contents)?;
            if file.ends_with("sinks/acme/auctions.toml") {
                fs::copy(&self.component, to.with_extension("wasm"))?;
            }
        }
        Ok(())
    }

    /// Runs statements in Materialize, one per simulated second.
    ///
    /// # Errors
    /// When one is rejected.
    pub async fn execute(&mut self, statements: &[&str]) -> Result<()> {
        for statement in statements {
            self.world.sql(&[statement]).await?;
            self.clock_ms += 1000;
            self.control.set_clock(Some(self.clock_ms));
        }
        Ok(())
    }

    /// Starts the installed sink with `run` or `serve`.
    ///
    /// # Errors
    /// When the program cannot be started.
    pub fn run(&self) -> Result<Host> {
        let sink = self.single_sink();
        let command = match &sink {
            Some(sink) => ["run"]
                .into_iter()
                .chain(sink.iter().map(String::as_str))
                .collect(),
            None => vec!["serve", "--config-dir", &self.folder],
        };
        self.spawn(&command, "info,mz_=debug")
    }

    /// The arguments that name the installed sink, unless it belongs to a tenant.
    fn single_sink(&self) -> Option<Vec<String>> {
        let config = self.path("mz-wasm-sink.toml");
        if Path::new(&config).exists() {
            return Some(vec![self.component.clone(), "--config".into(), config]);
        }
        let arguments = fs::read_to_string(self.path("arguments")).ok()?;
        Some(arguments.split_whitespace().map(String::from).collect())
    }

    /// Waits until the last statement is committed. The log is the one source of commits that all
    /// releases and targets have in common.
    ///
    /// # Errors
    /// When that takes too long, or the program ends.
    pub async fn caught_up(&self, host: &mut Host) -> Result<()> {
        // A write lands just after the time that the clock has closed.
        let written = self.clock_ms - 1000 + 1;
        let frontier = |line: &str| -> Option<u64> {
            let fields = line.split_once(" committed ")?.1;
            fields
                .split(' ')
                .find_map(|field| field.strip_prefix("frontier="))?
                .parse()
                .ok()
        };
        let committed = |host: &Host| host.output().lines().filter_map(frontier).max();
        let mut wait = Wait::new(format!("the commit of {written}"));
        while committed(host) <= Some(written) {
            wait.pending_on(host, committed(host)).await?;
        }
        Ok(())
    }

    /// Runs a command and returns its output.
    ///
    /// # Errors
    /// When it fails.
    pub async fn command(&self, arguments: &[&str]) -> Result<String> {
        let ended = self.spawn(arguments, "info")?.end(PATIENCE).await?;
        ensure!(ended.code == Some(0), "{arguments:?}:\n{}", ended.output);
        Ok(ended.output)
    }

    /// Runs a command on the installed sink and returns its output.
    ///
    /// # Errors
    /// When it fails.
    pub async fn sink_command(&self, arguments: &[&str]) -> Result<String> {
        let single = self.single_sink();
        let sink = match &single {
            Some(sink) => sink.iter().map(String::as_str).collect(),
            None => vec!["--config-dir", &self.folder, "--sink", "acme/auctions"],
        };
        self.command(&[arguments, &sink].concat()).await
    }

    /// Runs `tail` in the format `parts-v1` up to the present, and returns its output.
    ///
    /// # Errors
    /// When it fails.
    pub async fn tail(&self, arguments: &[&str]) -> Result<Vec<u8>> {
        let mut tail = tokio::process::Command::new(&self.program);
        tail.args(["tail", AUCTIONS, "--key=auction_id", "--format=parts-v1"]);
        tail.args(arguments)
            .arg(format!("--up-to={}", self.clock_ms));
        let output = tail
            .env("MATERIALIZE_URL", self.world.url())
            .kill_on_drop(true);
        let output = tokio::time::timeout(PATIENCE, output.output()).await??;
        ensure!(output.status.success(), "{output:?}");
        Ok(output.stdout)
    }

    /// Starts a command with `log` as its log filter.
    ///
    /// # Errors
    /// When the program cannot be started.
    pub fn spawn(&self, arguments: &[&str], log: &str) -> Result<Host> {
        let arguments: Vec<_> = arguments.iter().map(OsStr::new).collect();
        let variables = [
            ("MATERIALIZE_URL", self.world.url()),
            ("MATERIALIZE_PASSWORD", CANARY),
            ("RUST_LOG", log),
            ("XDG_STATE_HOME", &self.folder),
        ];
        Host::start_program(&self.program, &arguments, &self.world.file(""), &variables)
    }
}

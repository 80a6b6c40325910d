//! Commands through a second, slower address, beside a busy webhook with its state in PostgreSQL.
//!
//! ```text
//!  worker ───> proxy that cuts connections ───────┬─> checkpoint, ledger, dead letters
//!  commands ─> proxy that cuts and delays them ───┘
//! ```
//!
//! **Every committed row is delivered, listed as a dead letter, or was discarded by its id.** In every
//! fourth seed, the checkpoint has a database of its own, so commands must refuse to change dead letters.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use e2e::{Ended, Host, Random, Wait};
use event_receiver::Server;
use pg_proxy::{Action, Cut, Proxy, Target};
use postgres_server::Database;
use serde_json::Value;
use tokio::time::sleep;
use tokio_postgres::Client;

use super::row::{KEY, Row, VALUE};
use super::scenario::{RunOptions, tail};
use super::source::{Source, VIEW};

/// More round trips than a command makes.
const DELAYED_RESPONSES: usize = 500;

/// Substrings that identify the statements of each store.
const STATEMENTS: [&str; 4] = ["mz_wasm_sink ", "_ledgers", "_dead_letters", "_owners"];

#[derive(Default)]
struct Model {
    /// For each key, a frontier beyond its only change.
    written: BTreeMap<i64, u64>,
    /// The odd keys that the receiver accepts. It accepts all even ones.
    fixed: BTreeSet<i64>,
    delivered: BTreeSet<i64>,
    /// The keys that a discard has named, whatever its outcome.
    given_up: BTreeSet<i64>,
    /// The keys whose dead letters a command has removed.
    removed: BTreeSet<i64>,
}

fn lock(model: &Mutex<Model>) -> MutexGuard<'_, Model> {
    model.lock().unwrap_or_else(PoisonError::into_inner)
}

struct Deployment {
    seed: u64,
    options: RunOptions,
    folder: std::path::PathBuf,
    /// Each machine has a state directory and an address of the database.
    machines: [Proxy; 2],
    worker_machine: usize,
    has_one_database: bool,
    state: Client,
    checkpoints: Client,
    model: Arc<Mutex<Model>>,
}

/// Plays `length` random steps during traffic.
pub async fn play(seed: u64, length: usize, options: RunOptions) -> Result<()> {
    let mut source = Source::start(true).await?;
    let receiver = Server::start().await?;
    source.recreate().await?;
    let state = postgres_server::database().await?;
    let separate = if seed % 4 == 3 {
        Some(postgres_server::database().await?)
    } else {
        None
    };
    let checkpoints = separate.as_ref().unwrap_or(&state);
    let server = state.cluster().address();
    let mut deployment = Deployment {
        seed,
        options,
        folder: source.folder(),
        machines: [Proxy::start(server).await?, Proxy::start(server).await?],
        worker_machine: 0,
        has_one_database: separate.is_none(),
        state: state.connect().await?,
        checkpoints: checkpoints.connect().await?,
        model: Arc::default(),
    };
    deployment.configure(&source, &receiver, [&state, checkpoints])?;
    let model = deployment.model.clone();
    receiver.refuse(move |request| {
        let event: Value = serde_json::from_slice(&request.body).ok()?;
        let key = Row::from_json(&event["row"], VALUE).ok()?.key;
        let mut model = lock(&model);
        let is_accepted = key % 2 == 0 || model.fixed.contains(&key);
        model.delivered.extend(is_accepted.then_some(key));
        (!is_accepted).then_some(413)
    });

    let mut random = Random::seeded(seed);
    let model = deployment.model.clone();
    let traffic = write_rows(&mut source, &model, random.fork());
    tokio::select! {
        biased;
        failed = traffic => failed,
        played = deployment.run(length, &mut random) => played,
    }
}

/// Keeps inserting pairs of an accepted and a rejected row.
async fn write_rows(source: &mut Source, model: &Mutex<Model>, mut random: Random) -> Result<()> {
    loop {
        let first = i64::try_from(lock(model).written.len())?;
        let keys = [first, first + 1];
        for key in keys {
            source.put(key, false);
        }
        source.update_input()?;
        let frontier = source.frontier()? + 1;
        lock(model).written.extend(keys.map(|key| (key, frontier)));
        sleep(Duration::from_millis(50 + random.below(1200))).await;
    }
}

impl Deployment {
    fn configure(
        &self,
        source: &Source,
        receiver: &Server,
        databases: [&Database<'_>; 2],
    ) -> Result<()> {
        let materialize = source.url();
        let hook = receiver.url();
        for (machine, proxy) in self.machines.iter().enumerate() {
            let [state, checkpoints] = databases.map(|database| {
                let server = database.cluster().address().to_string();
                database
                    .url()
                    .replace(&server, &proxy.address().to_string())
            });
            let config = format!(
                "version = 2
sink_id = 'hook'
component.file = 'builtin:webhook'
materialize.url = '{materialize}'
source = {{ object = 'materialize.{VIEW}', key = '{KEY}', key_check = 'trust' }}
retry = {{ min_backoff = '20ms', max_backoff = '300ms' }}
grants.http = ['{hook}']
sink.url = '{hook}/hook'
checkpoint.store = 'postgres:checkpoints'
ledger.store = 'postgres:state'
dead_letter.store = 'postgres:state'
postgres.checkpoints.url = '{checkpoints}'
postgres.state.url = '{state}'"
            );
            std::fs::write(self.folder.join(format!("{machine}.toml")), config)?;
        }
        Ok(())
    }

    fn spawn(&self, machine: usize, command: &str) -> Result<Host> {
        let line = format!("{command} --config {machine}.toml");
        let arguments: Vec<_> = line.split(' ').map(OsStr::new).collect();
        let state = self.folder.join(format!("machine-{machine}"));
        let variables = [("XDG_STATE_HOME", &*state.to_string_lossy())];
        Host::start_from(&self.folder, &arguments, &self.folder, &variables)
    }

    async fn run(&mut self, length: usize, random: &mut Random) -> Result<()> {
        let mut worker = self.spawn(self.worker_machine, "run")?;
        for _ in 0..length {
            self.await_commit(&mut worker).await?;
            let other = 1 - self.worker_machine;
            self.machines.iter().for_each(Proxy::clear_faults);
            self.plan_failure(self.worker_machine, random);
            let may_fail = self.plan_failure(other, random);
            let step = random.below(6);
            if step == 0 {
                worker.kill_9()?;
                self.worker_machine = other;
                worker = self.spawn(other, "run")?;
                // A failure during a move back can restore what was removed at the other address.
                lock(&self.model).removed.retain(|_| self.has_one_database);
                continue;
            }
            let delay = Action::Delay(Duration::from_millis(10 + random.below(71)));
            for _ in 0..DELAYED_RESPONSES {
                self.machines[other].on(Target::backend('Z'), delay);
            }
            match step {
                1 => self.check_list(other, may_fail).await?,
                2 | 3 => self.remove("discard", may_fail, random).await?,
                _ => self.remove("replay", may_fail, random).await?,
            }
        }
        self.machines.iter().for_each(Proxy::clear_faults);
        self.await_commit(&mut worker).await?;
        self.check_list(0, false).await?;
        self.check_list(1, false).await
    }

    /// Sometimes cuts the next few statements of one store, and returns whether it will.
    fn plan_failure(&self, machine: usize, random: &mut Random) -> bool {
        let statement = STATEMENTS[random.below(4) as usize];
        let count = random.below(7).saturating_sub(3);
        let nth = 1 + random.below(3) as usize;
        for _ in 0..count {
            let (target, action) = if random.below(3) == 0 {
                // The statement succeeds, but its response is lost.
                (Target::backend('C'), Action::CutBefore(Cut::Close))
            } else {
                (
                    Target::frontend('P').with(statement),
                    Action::CutBefore(Cut::Reset),
                )
            };
            self.machines[machine].on(target.nth(nth), action);
        }
        count > 0
    }

    async fn committed_keys(&self) -> BTreeSet<i64> {
        // The table is missing until the first claim.
        let row = self
            .checkpoints
            .query_one("SELECT frontier::int8 FROM mz_wasm_sink", &[])
            .await;
        let frontier = row
            .and_then(|row| row.try_get(0))
            .map_or(0, i64::unsigned_abs);
        let model = lock(&self.model);
        let committed = model.written.iter().filter(|(_, time)| **time <= frontier);
        committed.map(|(key, _)| *key).collect()
    }

    /// Waits until the worker has committed a rejected row that is not written yet.
    async fn await_commit(&self, worker: &mut Host) -> Result<()> {
        let written = lock(&self.model).written.len();
        let mut wait = Wait::new("a commit").within(self.options.timeout);
        while self.committed_keys().await.len() <= written {
            wait.pending_on(worker, ()).await?;
        }
        Ok(())
    }

    /// The committed keys that must have a dead letter.
    async fn expected_letters(&self) -> BTreeSet<i64> {
        let mut keys = self.committed_keys().await;
        let model = lock(&self.model);
        keys.retain(|key| !model.delivered.contains(key) && !model.given_up.contains(key));
        keys
    }

    async fn command(&self, machine: usize, command: &str) -> Result<Ended> {
        let ended = self
            .spawn(machine, command)?
            .end(self.options.timeout)
            .await?;
        if self.options.is_verbose {
            println!(
                "seed {}: `{command}` -> {:?}: {}",
                self.seed,
                ended.code,
                ended.error()
            );
        }
        ensure!(
            matches!(ended.code, Some(0..=3)),
            "`{command}` crashed\n{}",
            tail(&ended.output)
        );
        Ok(ended)
    }

    async fn check_list(&self, machine: usize, may_fail: bool) -> Result<()> {
        let expected = self.expected_letters().await;
        let ended = self.command(machine, "dlq list --json").await?;
        if ended.code != Some(0) {
            ensure!(may_fail, "`dlq list` failed\n{}", tail(&ended.output));
            return Ok(());
        }
        let key = |line: &str| Ok(Row::from_json(&line.parse::<Value>()?["row_key"], VALUE)?.key);
        let lines = ended.output.lines().filter(|line| line.starts_with('{'));
        let listed: BTreeSet<_> = lines.map(key).collect::<Result<_>>()?;
        let lost = &expected - &listed;
        let restored = &lock(&self.model).removed & &listed;
        ensure!(
            lost.is_empty(),
            "dead letters are lost\n{lost:?} on machine {machine}"
        );
        ensure!(
            restored.is_empty(),
            "removed dead letters are back\n{restored:?} on machine {machine}"
        );
        Ok(())
    }

    /// Replays or discards one dead letter through the address that the worker does not use.
    async fn remove(&self, verb: &str, may_fail: bool, random: &mut Random) -> Result<()> {
        let keys = Vec::from_iter(self.expected_letters().await);
        let key = keys[random.below(keys.len() as u64) as usize];
        let select = format!(
            "SELECT id FROM mz_wasm_sink_dead_letters WHERE letter::json->'text'->>'{KEY}' = '{key}' \
             ORDER BY position DESC LIMIT 1"
        );
        let row = self.state.query_opt(&select, &[]).await?;
        let id: String = row
            .with_context(|| format!("dead letters are lost\n{key}"))?
            .get(0);
        if verb == "replay" {
            lock(&self.model).fixed.insert(key);
        } else {
            lock(&self.model).given_up.insert(key);
        }
        let ended = self
            .command(1 - self.worker_machine, &format!("dlq {verb} {id} --yes"))
            .await?;
        let has_error = |code: &str| ended.output.contains(&format!("error[{code}]"));
        let has_succeeded = ended.code == Some(0);
        lock(&self.model)
            .removed
            .extend(has_succeeded.then_some(key));
        let is_expected = if self.has_one_database {
            // A replay has to claim the sink between two commits.
            has_succeeded || (verb == "replay" && has_error("conflict"))
        } else {
            has_error("foreign-state")
        };
        ensure!(
            is_expected || may_fail,
            "`dlq {verb}` has an unexpected result\n{}",
            tail(&ended.output)
        );
        Ok(())
    }
}

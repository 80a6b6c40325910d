//! Runs the real worker and commands of one sink, each as a process of its own. Only this module and
//! `process` depend on the driver.

use std::sync::{Arc, LazyLock};
use std::time::Duration;

use mz_sink_core::admission::bind_component;
use mz_sink_core::checkpoint::Checkpoint;
use mz_sink_core::dead_letter::{Entry, Letters};
use mz_sink_core::declaration::Declaration;
use mz_sink_core::delivery::DeliveryMode;
use mz_sink_core::evolution::{OnSchemaChange, SchemaPolicy};
use mz_sink_core::other_rows::OtherRows;
use mz_sink_core::recovery::SinkSpec;
use mz_sink_core::session::{Outcome, SessionConfig, SessionError};
use mz_sink_core::types::{Envelope, Guarantee};
use mz_sink_driver::ledger::{LedgerOptions, MemoryLedger};
use mz_sink_driver::{
    Checkpointed, DeadLetters, Keeper, LeaseTerms, RepairHooks, Services, rewrite,
};
use mz_sink_replay::read::ReplayOptions;
use serde_json::json;
use tokio::sync::watch;

use super::api::{Api, Change};
use super::letters::{Deliveries, change_of};
use super::process::{Environment, Log, Process, SINK_ID, Stop};
use super::scenario::{Key, Rows, Scenario, Shape, changed_keys};
use crate::livelock::livelock;
use crate::run::paused_runtime;
use crate::sink_state::ModelState;
use crate::target::Letter;
use crate::world::{self, Layout, Row, World};
use crate::{options, proof};

/// The webhook's schema decides what an edit of its `statuses` affects.
const WEBHOOK_SCHEMA: &str = include_str!("../../../../../sinks/webhook/src/schema.json");

/// A process that has not ended after this much simulated time hangs.
const TIMEOUT: Duration = Duration::from_secs(600);

/// The time between two transactions or processes, in milliseconds.
const TICK: u64 = 10;

/// How a process has ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum End {
    Finished,
    /// Its [`Stop`] has ended it.
    Stopped,
    /// The process failed with this error.
    Failed(String),
}

/// A sink with its source, its target and its state. A clone continues independently.
pub(super) struct Deployment {
    pub(super) scenario: Arc<Scenario>,
    pub(super) environment: Environment,
    /// Whether the next worker can resume.
    pub(super) retains_history: bool,
    ledger: MemoryLedger,
}

impl Clone for Deployment {
    fn clone(&self) -> Self {
        Self {
            scenario: self.scenario.clone(),
            environment: self.environment.clone(),
            retains_history: self.retains_history,
            ledger: self.ledger.backup(),
        }
    }
}

impl Deployment {
    pub(super) fn new(scenario: Arc<Scenario>) -> Self {
        Self {
            environment: Environment {
                world: World::steady(scenario.views()),
                api: Api::new(scenario.clone()),
                checkpoint: None,
                letters: String::new(),
                deliveries: Deliveries::default(),
                rejects: scenario.rejects,
            },
            retains_history: scenario.retains_history,
            ledger: MemoryLedger::default(),
            scenario,
        }
    }

    /// Lets time pass, and returns the server's new time.
    fn tick(&mut self) -> u64 {
        let world = &mut self.environment.world;
        world.holds.clear();
        world.leap(TICK);
        world.advance(0);
        world.clock
    }

    /// Changes the views from `before` to `after` in one transaction, and returns its time.
    pub(super) fn commit(&mut self, before: &Rows, after: &Rows) -> u64 {
        let time = self.tick();
        for key in changed_keys(before, after) {
            let Letter { view, key: id, .. } = self.locate(key);
            for (value, diff) in [(before[key], -1), (after[key], 1)] {
                if let Some(value) = value {
                    let key = id.clone();
                    let value = Some(value.to_string().into());
                    self.environment.world.shards[view].change(time, &Row { key, value }, diff);
                }
            }
        }
        time
    }

    /// Returns the view of `key`, and the values of its key columns there.
    fn locate(&self, key: Key) -> Letter {
        let view = self.scenario.view_of(key);
        let id = key as i64;
        let tag = Layout(view).has_tag().then(|| "tag".into());
        let key = world::Key { id, tag };
        Letter { view, time: 0, key }
    }

    /// Returns the committed frontier, if there is one.
    pub(super) fn frontier(&self) -> Option<u64> {
        let text = self.environment.checkpoint.as_ref()?;
        Checkpoint::parse(text, SINK_ID).ok()?.frontier
    }

    /// Returns the change of each dead letter that `dlq list` would show.
    pub(super) fn letters(&self) -> Vec<Change> {
        self.letter_file()
            .entries
            .iter()
            .filter_map(change_of)
            .collect()
    }

    /// Returns the change of each dead letter that no reported delivery has closed.
    pub(super) fn open_letters(&self) -> Vec<Change> {
        let mut entries = self.letter_file().entries;
        entries.retain(|letter| self.environment.deliveries.is_open(letter));
        entries.iter().filter_map(change_of).collect()
    }

    /// An unreadable file has no dead letters, so that the checks miss them.
    fn letter_file(&self) -> Letters {
        Letters::parse(&self.environment.letters).unwrap_or_default()
    }

    /// Runs `run --once`.
    pub(super) fn run(&mut self, stop: Option<Stop>) -> (End, Log) {
        let seed = self.tick();
        if !self.retains_history {
            // A command that follows reads just below the new frontier, which a hold would protect.
            for shard in &mut self.environment.world.shards {
                shard.since = seed - TICK / 2;
            }
        }
        let (process, sink, config, spec) = self.start(stop);
        let mut ledger = LedgerOptions::new(self.ledger.clone());
        let store = process.clone();
        ledger.dead_letters = Box::new(move |visit| {
            let letters = Letters::parse(&store.lock().0.letters);
            let letters = letters.map_err(|error| error.to_string())?;
            letters.entries.into_iter().for_each(visit);
            Ok(())
        });
        let services = Services {
            ledger: Some(ledger),
            open_letters: Some(Arc::new(process.clone())),
            is_once: true,
            ..Services::default()
        };
        let sources = (0..spec.peak_connections(&config)).map(|_| process.connection());
        let (_keep_running, shutdown) = watch::channel(false);
        let letters = Arc::new(process.clone());
        let options = options::options(config, seed, letters, Box::new(|_| {}), shutdown);
        self.execute(&process, async {
            match mz_sink_driver::run(sources, sink, options, spec, services).await {
                Outcome::Finished => Ok(()),
                Outcome::ShutDown => Err("shut-down".into()),
                Outcome::Failed(SessionError::SinkPermanent(call)) => Err(call.failure.code),
                Outcome::Failed(error) => Err(error.code().into()),
            }
        })
    }

    /// Runs `dlq replay` for the dead letters of committed rows.
    pub(super) fn replay(&mut self, stop: Option<Stop>) -> (End, Log) {
        let mut entries = self.letter_file().entries;
        let frontier = self.frontier();
        entries.retain(|entry| Some(entry.change.time) < frontier);
        let (end, log, resolved) = self.rewrite(entries, false, stop);
        let is_kept = |entry: &Entry| !resolved.contains(&entry.id);
        self.environment.letters = self.letter_file().text(is_kept);
        (end, log)
    }

    /// Runs `verify --repair`, which has found these `keys` missing.
    pub(super) fn repair(&mut self, keys: &[Key], stop: Option<Stop>) -> (End, Log) {
        let entry = |key: &Key| proof::entry(SINK_ID, &self.locate(*key));
        let mut entries: Vec<_> = keys.iter().filter_map(entry).collect();
        for entry in &mut entries {
            entry.change.op = "put".into();
        }
        let (end, log, _) = self.rewrite(entries, true, stop);
        (end, log)
    }

    /// Rewrites the rows of `entries`, and also returns the ids of those that are resolved.
    fn rewrite(
        &mut self,
        entries: Vec<Entry>,
        is_repair: bool,
        stop: Option<Stop>,
    ) -> (End, Log, Vec<String>) {
        let seed = self.tick();
        let (process, mut sink, config, _) = self.start(stop);
        let mut source = process.connection();
        let mut replayed = Vec::new();
        let letters: Arc<dyn DeadLetters> = Arc::new(process.clone());
        let (end, log) = self.execute(&process, async {
            let hooks = RepairHooks {
                dead_letters: is_repair.then_some(letters),
                delivered: Some(&mut replayed),
                ..RepairHooks::default()
            };
            let options = ReplayOptions::default();
            let written = rewrite(
                &mut source,
                &mut sink,
                &config,
                seed,
                entries,
                options,
                hooks,
            );
            replayed = written.await.map_err(|error| error.to_string())?;
            Ok(())
        });
        let resolved = replayed.iter().flat_map(|group| {
            let entries = group.entries.iter();
            entries.filter(|entry| group.stays(entry).is_none())
        });
        (end, log, resolved.map(|entry| entry.id.clone()).collect())
    }

    /// Assembles a process as the host does.
    fn start(
        &self,
        stop: Option<Stop>,
    ) -> (
        Process,
        Checkpointed<Process, Process>,
        SessionConfig,
        SinkSpec,
    ) {
        let process = Process::new(self.scenario.clone(), self.environment.clone(), stop);
        let sink = process.clone();
        let store = process.clone();
        let shape = self.scenario.shape;
        let rejects = self.environment.rejects;
        let is_leased = !shape.sends_events();
        let (mut sink, guarantee, mut schema) = if is_leased {
            let sink = Checkpointed::leased(sink, store, LeaseTerms::default());
            (sink, Guarantee::Convergent, leased_policy(shape))
        } else {
            let sink = Checkpointed::new(sink, Keeper::Host(store));
            (sink, Guarantee::AtLeastOnce, webhook_policy(rejects))
        };
        bind_component(&mut schema, "model", guarantee, is_leased);
        // A leased sink learns to reject in a new version of its component.
        let digest = format!("sha256:0{}", u8::from(is_leased && rejects));
        let views = options::views(self.scenario.views());
        let config = SessionConfig {
            guarantee,
            netted: is_leased,
            ..SessionConfig::new(SINK_ID.into(), digest, views, Envelope::Upsert)
        };
        let mode = if is_leased {
            DeliveryMode::Leased {
                shares_target: schema.shares_target(),
            }
        } else {
            DeliveryMode::Events {
                tracks_progress: shape == Shape::TrackedEvents,
            }
        };
        let spec = SinkSpec {
            mode,
            on_history_loss: None,
            schema,
            ..SinkSpec::of(&config)
        };
        let ledger = self.ledger.clone();
        sink.state = Some(Arc::new(ModelState {
            sink_id: SINK_ID.into(),
            spec: spec.clone(),
            open_ledger: Box::new(move || Some(LedgerOptions::new(ledger.clone()))),
        }));
        (process, sink, config, spec)
    }

    /// Runs `work` to its end, and keeps what it has changed. All of its tasks end with it.
    fn execute(
        &mut self,
        process: &Process,
        work: impl Future<Output = Result<(), String>>,
    ) -> (End, Log) {
        let end = paused_runtime().block_on(async {
            tokio::select! {
                biased;
                () = livelock() => End::Failed("busy-loop".into()),
                () = process.killed.notified() => End::Stopped,
                () = tokio::time::sleep(TIMEOUT) => End::Failed("hang".into()),
                result = work => match (result, process.lock().1.error) {
                    (Ok(()), _) => End::Finished,
                    // The host can report a conflict that the sink has met before its quota ended.
                    (Err(error), _) if error.contains("status-409") => End::Failed("status-409".into()),
                    (Err(_), Some("status-429")) => End::Stopped,
                    (Err(error), code) => End::Failed(code.map_or(error, Into::into)),
                },
            }
        });
        let log;
        (self.environment, log) = process.lock().clone();
        self.environment.deliveries = self.environment.deliveries.reopened();
        (end, log)
    }
}

fn leased_policy(shape: Shape) -> SchemaPolicy {
    let mut policy = SchemaPolicy::following();
    policy.settings.bind_to_target(Default::default());
    policy.other_rows = shape.is_shared().then_some(OtherRows::Keep);
    policy
}

fn webhook_policy(rejects: bool) -> SchemaPolicy {
    static POLICIES: LazyLock<[SchemaPolicy; 2]> = LazyLock::new(|| {
        let statuses = json!({ "409": "reject", "422": "reject" });
        [json!({}), json!({ "statuses": statuses })].map(|settings| {
            SchemaPolicy::declared(
                OnSchemaChange::Follow,
                &Declaration::parse(WEBHOOK_SCHEMA),
                &settings,
            )
        })
    });
    POLICIES[usize::from(rejects)].clone()
}

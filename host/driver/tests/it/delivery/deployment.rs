//! Runs the workers and commands of one sink, each in a process of its own.

use std::io;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use mz_sink_core::checkpoint::Checkpoint;
use mz_sink_core::dead_letter::{Entry, Letters, Refused};
use mz_sink_core::declaration::Declaration;
use mz_sink_core::delivery::DeliveryMode;
use mz_sink_core::evolution::SchemaPolicy;
use mz_sink_core::ledger::Manifest;
use mz_sink_core::other_rows::OtherRows;
use mz_sink_core::owner::{Binding, Claim, Hex, Owner, Stamp};
use mz_sink_core::recovery::SinkSpec;
use mz_sink_core::session::OnHistoryLoss;
use mz_sink_core::session::{Outcome, SessionConfig, SessionError, ViewConfig};
use mz_sink_core::types::{Envelope, Guarantee, View};
use mz_sink_driver::ledger::{LedgerOptions, LedgerStore as _, MemoryLedger, Update};
use mz_sink_driver::state::{IdentifyFuture, Identity, Intent, Opening, SinkState};
use mz_sink_driver::{
    Checkpointed, DeadLetters, Keeper, LeaseTerms, Options, Progress, RepairHooks, Services,
    SpillFiles, rewrite,
};
use mz_sink_replay::read::ReplayOptions;
use mz_sink_replay::wrong_row;
use serde_json::{Value, json};

use super::source::{Change, Connection, History, Rows};
use super::target::{Model, Service, Stop};

/// More requests than any test makes.
pub const PLENTY: u64 = 1 << 32;

/// What the host stores for the sink.
#[derive(Debug)]
struct State {
    spec: SinkSpec,
    ledger: MemoryLedger,
    views: Arc<Mutex<Vec<View>>>,
    renewal: Arc<Mutex<Option<(u64, u64)>>>,
}

impl SinkState for State {
    fn renew_claim(&self, epoch: u64) {
        let last = &mut *self.renewal.lock().unwrap();
        *last = Some((epoch, last.map_or(0, |(_, count)| count + 1)));
    }

    fn last_renewal(&self) -> Option<(u64, u64)> {
        *self.renewal.lock().unwrap()
    }

    fn spec(&self) -> &SinkSpec {
        &self.spec
    }

    fn identify<'a>(&'a self, _: Opening<'a>) -> IdentifyFuture<'a> {
        let identity = Hex([1; 16]);
        let address = Hex([2; 8]);
        let owner = Owner { identity, address };
        Box::pin(std::future::ready(Ok(Identity {
            stamp: Stamp {
                sink_id: "s".into(),
                owner,
                target: Hex([3; 8]),
                environment: None,
                component: None,
            },
            claim: Claim {
                owner,
                binding: Binding::default(),
                routing: None,
                needs_snapshot: false,
            },
            replaces_component: false,
        })))
    }

    fn reserve(&self) -> Result<(), SessionError> {
        Ok(())
    }

    fn adopt(&self, views: &[View], _: Intent) -> Result<(), SessionError> {
        *self.views.lock().unwrap() = views.to_vec();
        Ok(())
    }

    fn snapshot_requested(&self) {}

    fn views(&self) -> Vec<View> {
        Vec::new()
    }

    fn ledger(&self) -> Option<LedgerOptions> {
        Some(LedgerOptions::new(self.ledger.clone()))
    }
}

#[derive(Default)]
struct LetterFile(Mutex<String>);

impl DeadLetters for LetterFile {
    fn keep(&self, refused: &Refused<'_>) -> io::Result<u64> {
        *self.0.lock().unwrap() += str::from_utf8(&refused.line("s")).unwrap();
        Ok(1)
    }
}

pub struct Deployment {
    pub component: &'static str,
    pub settings: Value,
    /// Whether the sink asks for only the last change of each key.
    pub is_netted: bool,
    /// Whether the workers keep a ledger.
    pub keeps_ledger: bool,
    /// Whether all workers have the same state directory, and so see each other's renewals.
    pub shares_renewals: bool,
    pub progress: Arc<Progress>,
    model: Model,
    history: Arc<Mutex<History>>,
    ledger: MemoryLedger,
    letters: Arc<LetterFile>,
    views: Arc<Mutex<Vec<View>>>,
    renewal: Arc<Mutex<Option<(u64, u64)>>>,
}

impl Deployment {
    pub fn new(mode: DeliveryMode) -> Self {
        Self {
            component: "sha256:00",
            settings: json!({}),
            is_netted: !mode.sends_events(),
            keeps_ledger: true,
            shares_renewals: true,
            progress: Arc::default(),
            model: Model {
                mode,
                service: Arc::default(),
            },
            history: Arc::default(),
            ledger: MemoryLedger::default(),
            letters: Arc::default(),
            views: Arc::default(),
            renewal: Arc::default(),
        }
    }

    pub fn service(&self) -> MutexGuard<'_, Service> {
        self.model.service()
    }

    pub fn commit(&self, changes: impl IntoIterator<Item = Change>) {
        self.history.lock().unwrap().commit(changes);
    }

    /// Returns the view's rows, by the ids that they have in the service.
    pub fn view(&self) -> Rows {
        let rows = self.history.lock().unwrap().rows_at(u64::MAX);
        let service = self.service();
        rows.into_iter()
            .map(|(id, value)| (service.record_of(id), value))
            .collect()
    }

    pub fn letters(&self) -> Vec<Entry> {
        Letters::parse(&self.letters.0.lock().unwrap())
            .unwrap()
            .entries
    }

    pub fn manifest(&self) -> Manifest {
        Manifest::parse(&self.ledger.manifest().unwrap().json).unwrap()
    }

    /// Removes what release 0.1.7 does not store in the ledger.
    pub async fn downgrade_ledger(&self) {
        let mut stored = self.ledger.manifest().unwrap();
        let mut manifest = self.manifest();
        manifest
            .load
            .iter_mut()
            .for_each(|load| (load.writer, load.settings) = (None, None));
        manifest.batch_start = None;
        stored.json = manifest.encode();
        let update = Update {
            expected: Some(stored.version.clone()),
            manifest: stored,
            delete: Vec::new(),
            pages: Vec::new(),
            is_durable: true,
        };
        assert!(self.ledger.clone().commit(update).await.unwrap());
    }

    /// Removes what release 0.1.9 does not store in the checkpoint.
    pub fn downgrade_checkpoint(&self) {
        let checkpoint = &mut self.service().checkpoint;
        let mut found = Checkpoint::parse(checkpoint.as_ref().unwrap(), "s").unwrap();
        let member = r#""has_put_all_keys":true,"#;
        assert!(found.nonce.as_str().contains(member), "{}", found.nonce);
        found.nonce = found.nonce.as_str().replace(member, "").into();
        *checkpoint = found.encode().ok();
    }

    /// Removes the ledger and the dead letters.
    pub fn lose_local_state(&mut self) {
        self.ledger = MemoryLedger::default();
        self.letters = Arc::default();
    }

    /// Records a gap in the checkpoint, which the next worker closes with a resync.
    pub fn announce_resync(&self) {
        let checkpoint = &mut self.service().checkpoint;
        let mut found = Checkpoint::parse(checkpoint.as_ref().unwrap(), "s").unwrap();
        if !found.nonce.as_str().contains(r#""resync":["#) {
            let nonce = found.nonce.as_str();
            found.nonce = nonce.replacen(" {", r#" {"resync":["t"],"#, 1).into();
        }
        *checkpoint = found.encode().ok();
    }

    fn start(
        &self,
        requests: u64,
        stop: Stop,
    ) -> (Checkpointed<Model, Model>, SessionConfig, SinkSpec) {
        let mut service = self.service();
        service.requests_left = requests;
        service.stop = stop;
        service.is_stopped = false;
        self.commit([]);
        let model = self.model.clone();
        let mode = self.model.mode;
        let keywords = r#"{ "mz:embeddings": "transforms" }"#;
        let mut schema = SchemaPolicy::declared(
            Default::default(),
            &Declaration::parse(keywords),
            &self.settings,
        );
        let (mut sink, guarantee) = match mode {
            DeliveryMode::Transactional => (
                Checkpointed::new(model, Keeper::Sink),
                Guarantee::Transactional,
            ),
            DeliveryMode::Convergent => (
                Checkpointed::new(model, Keeper::Sink),
                Guarantee::Convergent,
            ),
            DeliveryMode::Leased { shares_target } => {
                schema.settings.bind_to_target(Default::default());
                schema.other_rows = Some(if shares_target {
                    OtherRows::Keep
                } else {
                    OtherRows::Replace
                });
                (
                    Checkpointed::leased(model.clone(), model, LeaseTerms::default()),
                    Guarantee::Convergent,
                )
            }
            DeliveryMode::Events { .. } => (
                Checkpointed::new(model.clone(), Keeper::Host(model)),
                Guarantee::AtLeastOnce,
            ),
        };
        let view = ViewConfig {
            object: "db.s.t".into(),
            name: None,
            key: vec!["id".into()],
        };
        let config = SessionConfig {
            guarantee,
            netted: self.is_netted,
            ..SessionConfig::new(
                "s".into(),
                self.component.into(),
                vec![view],
                Envelope::Upsert,
            )
        };
        let spec = SinkSpec {
            mode,
            on_history_loss: Some(if self.keeps_ledger {
                OnHistoryLoss::Resync
            } else {
                OnHistoryLoss::Stop
            }),
            schema,
            ..SinkSpec::of(&config)
        };
        let ledger = self.ledger.clone();
        let views = self.views.clone();
        sink.state = Some(Arc::new(State {
            spec: spec.clone(),
            ledger,
            views,
            renewal: if self.shares_renewals {
                self.renewal.clone()
            } else {
                Arc::default()
            },
        }));
        (sink, config, spec)
    }

    fn now(&self) -> u64 {
        self.history.lock().unwrap().now
    }

    pub fn has_caught_up(&self) -> bool {
        let stored = self.service().checkpoint.clone();
        stored.and_then(|text| Checkpoint::parse(&text, "s").unwrap().frontier) > Some(self.now())
    }

    async fn until(&self, is_done: impl Fn() -> bool) {
        for _ in 0..600 {
            let is_done = is_done();
            // The host gets the time to handle the last response.
            tokio::time::sleep(Duration::from_secs(1)).await;
            if is_done {
                return;
            }
        }
        panic!("the run neither ends nor stops");
    }

    /// Runs a worker until it has caught up, or `stop` ends it after `requests` requests. Returns
    /// whether it has caught up, or how it has ended.
    pub async fn try_run(&self, requests: u64, stop: Stop) -> Result<bool, String> {
        tokio::select! {
            biased;
            outcome = self.worker(requests, stop, None) => Err(format!("{outcome:?}")),
            () = self.until(|| self.has_caught_up() || self.service().is_stopped) => Ok(self.has_caught_up()),
        }
    }

    /// Runs a worker until it ends by itself. With `take_over_after`, it begins as a standby.
    pub async fn worker(
        &self,
        requests: u64,
        stop: Stop,
        take_over_after: Option<Duration>,
    ) -> Outcome {
        let (sink, mut session, spec) = self.start(requests, stop);
        session.take_over_after = take_over_after;
        let sources = (0..spec.peak_connections(&session)).map(|_| Connection::new(&self.history));
        let mut ledger = LedgerOptions::new(self.ledger.clone());
        let letters = self.letters.clone();
        ledger.dead_letters = Box::new(move |visit| {
            let letters = Letters::parse(&letters.0.lock().unwrap()).unwrap();
            letters.entries.into_iter().for_each(visit);
            Ok(())
        });
        let services = Services {
            ledger: self.keeps_ledger.then_some(ledger),
            ..Services::default()
        };
        let (_shutdown, shutdown) = tokio::sync::watch::channel(false);
        let options = Options {
            session,
            seed: self.now(),
            spill: Arc::new(SpillFiles::open(std::env::temp_dir()).unwrap()),
            dead_letters: self.letters.clone(),
            progress: self.progress.clone(),
            tell: Box::new(|_| {}),
            shutdown,
            sink_threads: None,
        };
        mz_sink_driver::run(sources, sink, options, spec, services).await
    }

    pub async fn run(&self, requests: u64, stop: Stop) -> bool {
        self.try_run(requests, stop).await.unwrap()
    }

    pub async fn catch_up(&self) {
        assert!(self.run(PLENTY, Stop::Quota).await);
    }

    /// Replays all dead letters, and removes the resolved ones. Returns whether the replay has ended
    /// without an error.
    pub async fn replay(&self, requests: u64, stop: Stop) -> bool {
        self.rewrite(self.letters(), None, requests, stop).await
    }

    /// Like [`Self::replay`], for the rows that the service lacks.
    pub async fn repair(&self, requests: u64, stop: Stop) -> bool {
        let view = self.views.lock().unwrap()[0].clone();
        let rows = self.service().rows.clone();
        let missing = self.view().into_keys().filter(|id| !rows.contains_key(id));
        let wrong =
            missing.map(|id| wrong_row("s", &view, [("id".into(), Some(id.to_string()))].into()));
        let wrong = wrong.flatten().collect();
        let letters = self.letters.clone();
        self.rewrite(wrong, Some(letters), requests, stop).await
    }

    async fn rewrite(
        &self,
        entries: Vec<Entry>,
        dead_letters: Option<Arc<dyn DeadLetters>>,
        requests: u64,
        stop: Stop,
    ) -> bool {
        let (mut sink, config, _) = self.start(requests, stop);
        let mut source = Connection::new(&self.history);
        let mut delivered = Vec::new();
        let hooks = RepairHooks {
            dead_letters,
            delivered: Some(&mut delivered),
            ..RepairHooks::default()
        };
        let options = ReplayOptions::default();
        let outcome = tokio::select! {
            biased;
            outcome = rewrite(&mut source, &mut sink, &config, self.now(), entries, options, hooks) => outcome,
            () = self.until(|| stop == Stop::Kill && self.service().is_stopped) => return false,
        };
        let is_done = |entry: &Entry| {
            outcome.as_ref().unwrap_or(&delivered).iter().any(|group| {
                group.entries.iter().any(|own| own.id == entry.id) && group.stays(entry).is_none()
            })
        };
        let file = &mut *self.letters.0.lock().unwrap();
        *file = Letters::parse(file).unwrap().text(|entry| !is_done(entry));
        let error = outcome.err().map(|error| error.to_string());
        assert!(
            error.as_ref().is_none_or(|error| error.contains("24 h")),
            "{error:?}"
        );
        error.is_none()
    }
}

//! Plays a scenario: runs successive workers with faults, and then checks the target.

mod blame;
mod cleanup;
mod intrude;
mod judge;
mod play;
mod seed;
mod stale;
#[cfg(test)]
mod tests;
mod worker;

use std::sync::Arc;
use std::time::Duration;

use mz_sink_core::catalog::IdentityPolicy;
use mz_sink_core::delivery::DeliveryMode;
use mz_sink_core::evolution::OnSchemaChange;
use mz_sink_core::other_rows::OtherRows;
use mz_sink_core::recovery::SinkSpec;
use mz_sink_core::retry::RetryPolicy;
use mz_sink_core::session::{OnHistoryLoss, Outcome, SessionConfig, ViewConfig};
use mz_sink_core::statements::identifier;
use mz_sink_core::types::Guarantee;
use mz_sink_driver::ledger::MemoryLedger;
use mz_sink_driver::{Checkpointed, Keeper, LeaseTerms};
use mz_sink_message::plural::counted;

use crate::activity::LONGEST_CALL;
use crate::events::{DeliveryCheck, Sent};
use crate::keep::{HostCheckpoint, HostLetters};
use crate::materialize::World;
use crate::problem::{Problem, When};
use crate::record::{Record, Strike};
use crate::scenario::{Scenario, Step, ViewSpec};
use crate::tap::Tap;
use crate::target::Target;
use crate::watched::Watched;
pub(crate) use play::{Played, play};
use stale::Stale;
use worker::{Strikes, Worker};

/// An instance of the sink with its checkpoint.
type Instance<T> = Checkpointed<Watched<<T as Target>::Sink>, HostCheckpoint>;

fn view_config<T: Target>(target: &T, place: &T::Place, view: &ViewSpec) -> ViewConfig {
    ViewConfig {
        object: format!("materialize.public.{}", identifier(&view.name)),
        name: Some(target.view_name(place, &view.name)),
        key: view
            .key
            .iter()
            .map(|at| view.columns[*at].name.clone())
            .collect(),
    }
}

struct Run<'a, T: Target> {
    target: &'a T,
    place: T::Place,
    scenario: &'a Scenario,
    world: World,
    config: SessionConfig,
    record: Record,
    strikes: Strikes,
    letters: Arc<HostLetters>,
    checkpoint: HostCheckpoint,
    ledger: MemoryLedger,
    /// Whether the next commit closes a gap, before which the views cannot be read.
    has_gap: bool,
    worker: Option<Worker>,
    workers: usize,
    /// Frozen workers that others have taken over from.
    stale: Vec<Stale>,
    /// An instance beside the worker.
    bystander: Option<Instance<T>>,
    /// Views whose history is to be dropped after the next batch is applied.
    lost: Vec<String>,
    /// Views that await a new snapshot, and cannot be compared until it is committed.
    anew: Vec<String>,
    /// The batches after the snapshot, for a sink that sends events.
    batches: Vec<Sent>,
    /// The number of deliveries before the frozen workers resumed.
    delivered: usize,
    delivery_check: DeliveryCheck,
    notes: Vec<String>,
    /// Without faults, the target is checked after each batch. With faults, late requests may be in
    /// flight, so that check is skipped.
    has_no_faults: bool,
    /// Whether the place was free, so that everything in it is from this run.
    is_claimed: bool,
    removed_views: Vec<ViewConfig>,
}

impl<'a, T: Target> Run<'a, T> {
    fn new(
        target: &'a T,
        place: T::Place,
        scenario: &'a Scenario,
        record: Record,
        strikes: Strikes,
    ) -> Self {
        let has_no_faults = record.log().points.is_empty();
        let world = World::new();
        for view in &scenario.views {
            world.create(&view.name, &view.columns, &view.key);
        }
        let sink_id = target.sink_id(&place);
        let views = scenario
            .views
            .iter()
            .map(|view| view_config(target, &place, view));
        let facts = target.facts();
        let config = SessionConfig {
            netted: facts.netted,
            allow_short_retention: true,
            identity: IdentityPolicy {
                refollow: !scenario.resyncs(),
                ignore_new_columns: !scenario.changes_schema(),
            },
            idle_commit_interval: Duration::ZERO,
            retry: RetryPolicy {
                attempts: 8,
                min_backoff: Duration::from_millis(1),
                max_backoff: Duration::from_millis(20),
                reset_after: Duration::from_secs(1),
            },
            // A slow write that is abandoned would look like a late request.
            stop_within: LONGEST_CALL,
            guarantee: facts.guarantee,
            ..SessionConfig::new(
                sink_id.clone(),
                facts.digest.clone(),
                views.collect(),
                facts.envelope,
            )
        };
        Self {
            target,
            place,
            scenario,
            world,
            config,
            record,
            strikes,
            letters: Arc::new(HostLetters::new(sink_id)),
            checkpoint: HostCheckpoint::default(),
            ledger: MemoryLedger::default(),
            has_gap: false,
            worker: None,
            workers: 0,
            stale: Vec::new(),
            bystander: None,
            lost: Vec::new(),
            anew: Vec::new(),
            batches: Vec::new(),
            delivered: 0,
            delivery_check: DeliveryCheck::default(),
            notes: Vec::new(),
            has_no_faults,
            is_claimed: false,
            removed_views: Vec::new(),
        }
    }

    async fn whole(&mut self) -> Result<(), Problem> {
        self.is_free().await?;
        self.is_claimed = true;
        let seeded = self.seed().await?;
        for step in &self.scenario.steps {
            Box::pin(self.step(step)).await?;
        }
        self.stop().await?;
        self.delivered = self.record.log().deliveries.len();
        self.resume_stale().await?;
        self.land_late().await?;
        while let Ok(strike) = self.strikes.try_recv() {
            self.struck(strike).await?;
        }
        self.judge(When::AtEnd).await?;
        self.check_seeded(seeded).await
    }

    async fn step(&mut self, step: &Step) -> Result<(), Problem> {
        match step {
            Step::Batch(times) => {
                let before = self.world.frontier() - 1;
                let from = self.record.log().deliveries.len();
                self.world.advance(times);
                // A snapshot need not be sent as events.
                if self.workers > 0 {
                    let mut moves = self.world.moves(before);
                    moves.retain(|change| !self.anew.contains(&change.view));
                    self.batches.push(Sent { from, moves });
                }
                for view in std::mem::take(&mut self.lost) {
                    self.world.lose_history(&view);
                }
                let rows: usize = times.iter().map(Vec::len).sum();
                let changes = if rows == 1 { "change" } else { "changes" };
                self.record
                    .note(format!("-- a batch with {rows} {changes}"));
                self.caught_up().await?;
                self.anew.clear();
                self.has_gap = false;
                if self.has_no_faults {
                    self.judge(When::AfterBatch).await?;
                }
            }
            Step::Restart => {
                self.record.note("-- the worker is restarted");
                self.stop().await?;
                self.start()?;
                self.caught_up().await?;
            }
            Step::Reread(view) => {
                self.stop().await?;
                self.record
                    .note(format!("-- the history of {view} is lost"));
                self.lost.push(view.clone());
                self.anew.push(view.clone());
            }
            Step::Gap(view) => {
                self.stop().await?;
                self.record
                    .note(format!("-- {view} has a gap, and is resynced"));
                self.lost.push(view.clone());
                self.has_gap = true;
            }
            Step::Replace(view) => {
                self.record
                    .note(format!("-- {view} is replaced by a different view"));
                self.world.replace(view);
                self.anew.push(view.clone());
            }
            Step::AddColumn(view, column) => {
                self.stop().await?;
                self.record
                    .note(format!("-- {view} gets the column {}", column.name));
                self.world.add_column(view, column.clone());
            }
            Step::Swap(view) => {
                self.record.note(format!("-- swapped in: {view}"));
                self.world.create(&view.name, &view.columns, &view.key);
                self.anew.push(view.name.clone());
            }
            Step::AddView(view) => {
                self.stop().await?;
                self.record.note(format!("-- added: {view}"));
                self.world.create(&view.name, &view.columns, &view.key);
                let added = view_config(self.target, &self.place, view);
                self.removed_views.retain(|view| view.name != added.name);
                self.config.views.push(added);
                self.anew.push(view.name.clone());
            }
            Step::RemoveView(view) => {
                self.stop().await?;
                self.record.note(format!("-- removed: {view}"));
                let name = Some(self.target.view_name(&self.place, view));
                let removed = self.config.views.extract_if(.., |view| view.name == name);
                self.removed_views.extend(removed);
                self.anew.push(view.clone());
            }
            Step::Maintain => {
                self.stop().await?;
                if self.target.facts().has_maintenance {
                    self.config.maintenance_interval = Some(Duration::from_millis(1));
                }
            }
            Step::Replay => Box::pin(self.replay()).await?,
            Step::Bystander => self.open_bystander().await?,
            Step::Intrude => self.intrude().await?,
        }
        Ok(())
    }

    /// A new instance of the sink. Without a worker, its calls are not counted.
    fn instance(&self, worker: Option<usize>) -> Result<Instance<T>, Problem> {
        let tap = Tap::new(self.record.clone(), worker.unwrap_or(0));
        let sink = self.target.sink(&self.place, tap.clone());
        let keeper = match self.target.facts().guarantee {
            Guarantee::AtLeastOnce => Keeper::HostIfNeeded(self.checkpoint.clone()),
            _ => Keeper::Sink,
        };
        let sink = Watched {
            sink: sink.map_err(|reason| Problem::Unusable(reason.into()))?,
            tap,
            sink_id: self.config.sink_id.clone(),
            views: Vec::new(),
        };
        // The scenarios decide when a worker continues, so a lease must neither delay nor stop one.
        let terms = LeaseTerms {
            duration: Duration::ZERO,
            validity: Duration::from_hours(2),
            renewal_interval: Duration::from_hours(1),
        };
        if self.target.is_leased() {
            return Ok(Checkpointed::leased(sink, self.checkpoint.clone(), terms));
        }
        Ok(Checkpointed::new(sink, keeper).with_terms(terms))
    }

    fn start(&mut self) -> Result<(), Problem> {
        self.workers += 1;
        if self.has_gap {
            // A resync waits for a time after that of any earlier attempt.
            self.world.advance(&[Vec::new()]);
        }
        let sink = self.instance(Some(self.workers))?;
        let tap = sink.sink.tap.clone();
        tap.note("starts");
        self.worker = Some(Worker::start(self, sink, tap));
        Ok(())
    }

    fn spec(&self) -> SinkSpec {
        let mut spec = SinkSpec {
            on_history_loss: Some(OnHistoryLoss::Resnapshot),
            pairs_rows: self.target.facts().pairs_rows,
            ..SinkSpec::of(&self.config)
        };
        if self.scenario.changes_schema() {
            spec.schema = self.target.schema_policy();
            spec.schema.on_change = OnSchemaChange::Follow;
        }
        if self.scenario.resyncs() {
            spec.on_history_loss = Some(OnHistoryLoss::Resync);
            spec.schema.on_change = OnSchemaChange::Follow;
        }
        spec.schema
            .set_value_form(self.target.schema_policy().value_form());
        let is_shared = self.scenario.is_shared || self.target.schema_policy().shares_target();
        spec.schema.other_rows = Some(if is_shared {
            OtherRows::Keep
        } else {
            OtherRows::Replace
        });
        if self.target.is_leased() {
            spec.mode = DeliveryMode::Leased {
                shares_target: is_shared,
            };
        }
        spec
    }

    /// Runs workers until everything is committed.
    async fn caught_up(&mut self) -> Result<(), Problem> {
        loop {
            if self.worker.is_none() {
                self.start()?;
            }
            let frontier = self.world.frontier();
            let Some(worker) = &mut self.worker else {
                return Ok(());
            };
            let mut news = worker.news.clone();
            let is_committed = news.wait_for(|news| news.frontier >= Some(frontier));
            tokio::select! {
                biased;
                Some(strike) = self.strikes.recv() => self.struck(strike).await?,
                outcome = worker.ended() => {
                    let was_asked = worker.is_asked_to_stop;
                    self.worker = None;
                    match outcome {
                        Outcome::ShutDown if was_asked => {}
                        Outcome::Failed(error) => return Err(Problem::Ended(error)),
                        Outcome::Finished | Outcome::ShutDown => return Err(Problem::Stuck),
                    }
                }
                Ok(_) = is_committed => return Ok(()),
                () = self.record.activity.stalled() => return Err(Problem::Stuck),
            }
        }
    }

    /// Handles the part of a fault that affects the worker, and not just its call.
    async fn struck(&mut self, (number, strike): (usize, Strike)) -> Result<(), Problem> {
        // The strike may come from another call of a worker that is already frozen.
        let is_struck = |stale: &Stale| stale.worker.tap.worker == number;
        if let Some(at) = self.stale.iter().position(is_struck) {
            match strike {
                Strike::Crash => drop(self.stale.remove(at)),
                Strike::Stale(resume) => self.stale[at].resume.push(resume),
                // Ignored, because a frozen worker is expected to time out.
                Strike::Trap(_) | Strike::Stop => {}
            }
            return Ok(());
        }
        match strike {
            Strike::Crash => {
                if let Some(worker) = self.worker.take() {
                    worker.kill().await;
                }
                match self.anew.is_empty() && !self.has_gap {
                    true => self.judge(When::AfterCrash).await,
                    false => Ok(()),
                }
            }
            Strike::Stale(resume) => {
                if let Some(worker) = self.worker.take() {
                    let resume = vec![resume];
                    self.stale.push(Stale { worker, resume });
                }
                Ok(())
            }
            Strike::Trap(failure) => Err(self.crashed(failure)),
            Strike::Stop => {
                if let Some(worker) = &mut self.worker {
                    worker.ask_to_stop();
                }
                Ok(())
            }
        }
    }

    /// Stops the worker gracefully, and handles any faults that occur meanwhile.
    async fn stop(&mut self) -> Result<(), Problem> {
        if let Some(worker) = &mut self.worker {
            worker.ask_to_stop();
        }
        while let Some(worker) = &mut self.worker {
            tokio::select! {
                biased;
                Some(strike) = self.strikes.recv() => self.struck(strike).await?,
                outcome = worker.ended() => {
                    self.worker = None;
                    if let Outcome::Failed(error) = outcome {
                        return Err(Problem::Ended(error));
                    }
                }
                () = self.record.activity.stalled() => return Err(Problem::Stuck),
            }
        }
        Ok(())
    }

    /// Writes the dead letters again, as `dlq replay` does.
    async fn replay(&mut self) -> Result<(), Problem> {
        self.stop().await?;
        let entries = self.letters.entries();
        self.record.note(format!(
            "-- replaying {}",
            counted(entries.len(), "dead letter", "dead letters")
        ));
        let mut feed = self.world.feed();
        let mut sink = self.instance(None)?;
        let replayed =
            mz_sink_driver::replay(&mut feed, &mut sink, &self.config, 7, entries, false);
        let replayed = self.unless_stuck(replayed).await?;
        replayed.map_err(|error| match error {
            mz_sink_driver::ReplayFailure::Session(error) => Problem::Ended(error),
            other => Problem::Checkpoint(other.to_string()),
        })?;
        self.letters.clear();
        Ok(())
    }

    /// Releases the requests that `late` faults have held back, and waits for them to arrive.
    async fn land_late(&mut self) -> Result<(), Problem> {
        self.record.released.send_replace(true);
        let mut late = self.record.late.subscribe();
        let landed = async { late.wait_for(|late| *late == 0).await.is_ok() };
        self.unless_stuck(landed).await.map(drop)
    }

    /// Awaits `work`, unless the sink stops making progress first.
    async fn unless_stuck<R>(&self, work: impl Future<Output = R>) -> Result<R, Problem> {
        let result = self.record.activity.unless_stalled(work).await;
        result.ok_or(Problem::Stuck)
    }
}

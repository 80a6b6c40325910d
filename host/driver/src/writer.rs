//! Routes every write to a sink, from a worker or a command, through the same checks and
//! bookkeeping.
//!
//! ```text
//!   worker ───Session admits───┐
//!                              ├─> state ─> Delivery ─> Checkpointed (store, lease) ─> sink
//!   command ──Admission────────┘
//! ```
//!
//! Workers and commands access their sink only through a [`Writer`], which never exposes it.

use std::collections::BTreeSet;
use std::sync::Arc;

use mz_sink_compare::verification::Verification;
use mz_sink_core::batch::SinkError;
use mz_sink_core::catalog::{CatalogError, ObjectName};
use mz_sink_core::checkpoint::Checkpoint;
use mz_sink_core::dead_letter::Entry;
use mz_sink_core::delivery::DeliveryMode;
use mz_sink_core::evolution::SchemaPolicy;
use mz_sink_core::ledger::{self, BucketSums, Report, Status, SumRequest};
use mz_sink_core::other_rows;
use mz_sink_core::owner::{Claim, Claimed, Origin, Owner};
use mz_sink_core::renewal::epoch_of;
use mz_sink_core::session::{SessionConfig, SessionError, Write};
use mz_sink_core::types::{Envelope, Frontier, Guarantee, View};
use mz_sink_message::Message;
use tracing::field::display;

use crate::batch::Prepare;
use crate::delivery::{Delivery, RowOrigin};
use crate::disk::blocking;
use crate::ledger::Ledger;
use crate::other_rows::{Leftovers, cleared_views, refusals};
use crate::sink::{Meter, Page, ReadBack, Retire, Sink};
use crate::state::{Identity, Intent, Opening, SinkState};

/// The maximum number of attempts in [`Writer::find_state`]. An attempt can fail if a running
/// worker replaces the checkpoint meanwhile.
const FIND_ATTEMPTS: usize = 20;

/// Why a command cannot write to a sink that depends on its ledger.
pub(crate) fn no_ledger() -> Message {
    Message::new("the sink's ledger is not available here, so nothing was written").advise(
        "run this command where the sink runs, or run the sink until it has rebuilt its ledger",
    )
}

pub(crate) enum WriteError {
    Sink(SinkError),
    /// A ledger error prevented the batch from reaching the sink.
    Ledger(Report),
    State(SessionError),
}

impl From<SinkError> for WriteError {
    fn from(error: SinkError) -> Self {
        Self::Sink(error)
    }
}

impl From<SessionError> for WriteError {
    fn from(error: SessionError) -> Self {
        match error {
            // Retry an unreachable state store in the same way as an unreachable target.
            SessionError::SinkRetryable(call) => Self::Sink(SinkError::Retryable(call.failure)),
            error => Self::State(error),
        }
    }
}

impl WriteError {
    /// Converts the error for an operator's command. `call` names the sink call that failed.
    pub(crate) fn during(self, call: &'static str) -> SessionError {
        match self {
            Self::Sink(error) => SessionError::of_sink(call, error),
            Self::Ledger(Report::Restart(why) | Report::Failed(why)) => SessionError::Ledger(why),
            Self::Ledger(report) => SessionError::Ledger(format!("{report:?}").into()),
            Self::State(error) => error,
        }
    }
}

pub(crate) struct Writer<'a, S> {
    sink: &'a mut S,
    state: Option<Arc<dyn SinkState>>,
    /// A worker must set this, because the default comes from [`SinkState`], which not every sink has.
    pub(crate) policy: SchemaPolicy,
    pub(crate) ledger: Option<Ledger>,
    /// The ledger of a sink that needs one only once it reports a shared table.
    unused_ledger: Option<Ledger>,
    /// The views of the last successful [`Self::open`].
    views: Vec<View>,
    intent: Intent,
    /// Where in Materialize the last lookup found the views.
    pub(crate) origin: Origin,
    identity: Option<Identity>,
    has_reserved_state: bool,
    has_adopted_state: bool,
    /// Whether the target was checked for other rows since the sink was opened.
    has_checked_target: bool,
    last_renewal: Option<(u64, u64)>,
}

impl<'a, S: Sink> Writer<'a, S> {
    pub(crate) fn new(sink: &'a mut S, mut ledger: Option<Ledger>) -> Self {
        let unused_ledger = ledger.take_if(|ledger| ledger.is_for_shared_tables);
        let state = sink.hooks().state;
        let policy = state.as_ref().map(|state| &state.spec().schema);
        Self {
            policy: policy.cloned().unwrap_or_default(),
            state,
            sink,
            ledger,
            unused_ledger,
            views: Vec::new(),
            intent: Intent::Read,
            origin: Origin::default(),
            identity: None,
            has_reserved_state: false,
            has_adopted_state: false,
            has_checked_target: false,
            last_renewal: None,
        }
    }

    pub(crate) fn with_intent(self, intent: Intent) -> Self {
        Self { intent, ..self }
    }

    /// Whether this sink replaces another component. See [`Identity::replaces_component`].
    pub(crate) fn replaces_component(&self) -> bool {
        self.identity
            .as_ref()
            .is_some_and(|identity| identity.replaces_component)
    }

    /// Creates a writer for an operator's command that writes rows. With the diff envelope the
    /// writer has no ledger, because the ledger already counts dead letters as delivered.
    pub(crate) fn for_command(sink: &'a mut S, config: &SessionConfig, seed: u64) -> Self {
        let hooks = sink.hooks();
        let state = if config.envelope == Envelope::Upsert {
            hooks.state
        } else {
            None
        };
        let ledger = state.and_then(|state| {
            let spec = state.spec();
            let options = state.ledger()?;
            Some(Ledger::new(options, config, spec, seed))
        });
        Self::new(sink, ledger).with_intent(Intent::Repair)
    }

    /// Returns the mode in which a command writes. A sink without state has only its `guarantee`.
    pub(crate) fn mode(&self, guarantee: Guarantee) -> DeliveryMode {
        match &self.state {
            Some(state) => state.spec().mode,
            None => DeliveryMode::of(guarantee),
        }
    }

    pub(crate) fn meter(&self) -> Option<Meter> {
        self.sink.hooks().meter
    }

    /// Returns the stored result of the last verification, if the policy sets `other_rows`.
    pub(crate) fn last_comparison(&self) -> Option<Arc<Verification>> {
        let state = self.policy.other_rows.as_ref().and(self.state.as_ref())?;
        blocking(|| state.last_comparison()).map(Arc::new)
    }

    pub(crate) fn object_names(
        &self,
        config: &SessionConfig,
    ) -> Result<Vec<ObjectName>, CatalogError> {
        match &self.state {
            Some(state) => state.spec().object_names(),
            None => config.object_names(),
        }
    }

    pub(crate) fn has_checkpoint_store(&self) -> bool {
        self.sink.hooks().uses_store
    }

    pub(crate) fn recorded_views(&self) -> Vec<View> {
        self.state
            .as_ref()
            .map(|state| state.views())
            .unwrap_or_default()
    }

    pub(crate) async fn open(&mut self, views: &[View]) -> Result<Option<String>, SinkError> {
        let stored = self.sink.open(views).await?;
        self.views = views.to_vec();
        self.has_checked_target = false;
        if self.unused_ledger.is_some() && !self.shared_views().is_empty() {
            self.ledger = self.unused_ledger.take();
        }
        Ok(stored)
    }

    /// Returns the indexes of the views whose tables the sink has reported as shared.
    pub(crate) fn shared_views(&self) -> BTreeSet<u32> {
        let names = self.sink.hooks().shared_views;
        let views = self.views.iter().zip(0..);
        views
            .filter(|(view, _)| !view.key.is_empty() && names.contains(&view.name))
            .map(|(_, index)| index)
            .collect()
    }

    pub(crate) async fn reopen(&mut self) -> Result<Option<String>, SinkError> {
        self.sink.open(&self.views).await
    }

    /// Reopens the sink with `views`, unless it is already open with them.
    pub(crate) async fn switch_views(&mut self, views: &[View]) -> Result<(), SessionError> {
        if self.views != views {
            let opened = self.open(views).await;
            opened.map_err(|error| SessionError::of_sink("open", error))?;
        }
        Ok(())
    }

    pub(crate) async fn checkpoint(&mut self) -> Result<Option<String>, SinkError> {
        self.sink.checkpoint().await
    }

    /// See [`Sink::keep_claim`].
    pub(crate) async fn keep_claim(&mut self, held: &str) {
        self.sink.keep_claim(held).await;
    }

    /// Whether the writer of the checkpoint `stored` has renewed its claim in the sink's state since this
    /// method was last called.
    pub(crate) fn is_claim_renewed(&mut self, stored: &str) -> bool {
        let state = if self.has_checkpoint_store() {
            None
        } else {
            self.state.as_ref()
        };
        let last = state.and_then(|state| blocking(|| state.last_renewal()));
        let last = last.filter(|(epoch, _)| Some(*epoch) == epoch_of(stored));
        last.is_some() && std::mem::replace(&mut self.last_renewal, last) != last
    }

    pub(crate) async fn maintain(&mut self, committed: Frontier) -> Result<(), SinkError> {
        self.sink.maintain(committed).await
    }

    /// Selects the ledger and dead letters that belong to the checkpoint `stored`. Returns the
    /// claim to record in the next checkpoint. Updates `stored` if the checkpoint had to be read
    /// again.
    pub(crate) async fn find_state(
        &mut self,
        stored: &mut Option<String>,
    ) -> Result<Option<Claim>, WriteError> {
        let Some(state) = &self.state else {
            return Ok(None);
        };
        let mut attempt = 1;
        let found = loop {
            let opening = Opening {
                stored: stored.as_deref(),
                origin: &self.origin,
                views: &self.views,
                intent: self.intent,
            };
            let found = state.identify(opening).await;
            if attempt == FIND_ATTEMPTS || !matches!(found, Err(SessionError::ForeignState(_))) {
                break found;
            }
            // If a running worker has committed meanwhile, its newer ledger looks as if it belonged
            // to another sink. Retry with the latest checkpoint.
            let latest = self.sink.checkpoint().await?;
            if std::mem::replace(stored, latest) == *stored {
                break found;
            }
            attempt += 1;
        };
        let identity = self.identity.insert(found?);
        self.has_reserved_state = false;
        self.has_adopted_state = false;
        if let Some(ledger) = &mut self.ledger {
            ledger.set_stamp(identity.stamp.clone());
        }
        Ok(Some(identity.claim.clone()))
    }

    /// Compares the ledger, if there is one, with the checkpoint `stored`. Updates `stored` if the
    /// checkpoint had to be read again.
    pub(crate) async fn inspect_ledger(
        &mut self,
        stored: &mut Option<String>,
    ) -> Result<Option<Status>, WriteError> {
        let Some(ledger) = &mut self.ledger else {
            return Ok(None);
        };
        let status = ledger.inspect(stored.as_deref()).await?;
        if status != Status::Mismatched || stored.is_some() {
            return Ok(Some(status));
        }
        // Read the checkpoint again: another worker may have started and written the ledger since
        // it was read.
        *stored = self.sink.checkpoint().await?;
        Ok(Some(ledger.inspect(stored.as_deref()).await?))
    }

    pub(crate) async fn sum_ledger(&mut self, request: &SumRequest) -> Result<BucketSums, String> {
        let ledger = self.ledger.as_mut().ok_or("it has no ledger")?;
        let sums = ledger.sums(request).await;
        sums.map_err(|error| error.to_string())
    }

    /// Records the sink's owner in the checkpoint that a command is about to write. An unfinished load
    /// starts again after a command, which may have changed the target.
    pub(crate) fn annotate(&self, next: &mut Checkpoint) {
        if self.intent == Intent::Read {
            return;
        }
        ledger::forget_load(next);
        if let Some(identity) = &self.identity {
            identity.claim.annotate(next);
        }
    }

    /// Ensures that the ledger does not stay valid if it misses the rows of an operator's command.
    /// If this process cannot update the ledger, invalidates it by removing the ledger tag from
    /// `claim`. Fails instead if the sink depends on its ledger.
    pub(crate) async fn plan_ledger(
        &mut self,
        stored: &str,
        claim: &mut Checkpoint,
        config: &SessionConfig,
    ) -> Result<(), SessionError> {
        if config.envelope == Envelope::Diff || ledger::tag(stored).is_none() {
            return Ok(());
        }
        let status = self.inspect_ledger(&mut Some(stored.into())).await;
        match status.map_err(|error| error.during("checkpoint"))? {
            Some(Status::Valid { .. }) => {}
            // Refuse to invalidate the ledger: event sinks and sinks with a shared target need it
            // to recover from lost history. No error is needed if the checkpoint has changed
            // meanwhile, because the claim then fails and is planned again.
            Some(_)
                if config.guarantee == Guarantee::AtLeastOnce || self.policy.shares_target() =>
            {
                let latest = self.checkpoint().await;
                let latest = latest.map_err(|error| SessionError::of_sink("checkpoint", error))?;
                if latest.as_deref() == Some(stored) {
                    return Err(SessionError::Ledger(no_ledger()));
                }
            }
            _ => ledger::remove_tag(claim),
        }
        Ok(())
    }

    /// Returns the ids of the `letters` that the ledger of the checkpoint `stored` shows as the last
    /// events of their keys.
    pub(crate) async fn last_events(
        &mut self,
        stored: &str,
        views: &[View],
        letters: &[Entry],
    ) -> BTreeSet<String> {
        let Some(ledger) = &mut self.ledger else {
            return BTreeSet::new();
        };
        // Without the ledger's help, the caller only has to read more keys from their views.
        let tag = ledger::tag(stored);
        let found = ledger.last_events(tag.as_deref(), views, letters).await;
        found.unwrap_or_default()
    }

    /// Writes the rows of `write`, and replaces its expected checkpoint by its next one.
    pub(crate) async fn write(
        &mut self,
        origin: RowOrigin<'_>,
        write: &Write,
        prepare: &Prepare,
    ) -> Result<(), WriteError> {
        let expected = write.expected.as_deref();
        let next = &*write.next;
        let is_claim = self.intent == Intent::Run && !self.has_checked_target;
        if is_claim {
            self.check_target(expected, next).await?;
        }
        if self.policy.has_unknown_writers()
            && prepare.envelope == Envelope::Diff
            && write.info.generation > 1
            && !is_comparison_only(origin)
            && let Some(view) = write.spared.first()
        {
            let message = other_rows::needs_clearing(&write.views[*view as usize].name);
            return Err(SessionError::OtherRows(message.into()).into());
        }
        let state = self.state.clone();
        let leftovers = Leftovers {
            state: state.as_deref(),
            progress: &prepare.progress,
        };
        self.observe(expected, &leftovers).await?;
        let mut unstamped = None;
        if let Some(ledger) = &mut self.ledger {
            unstamped = ledger.load_unstamped().await;
        }
        let delivery = Delivery {
            // A successor may keep a ledger although this writer has none, and late rows would make
            // that ledger wrong.
            may_meet_ledger: self.ledger.is_some() || self.state.is_some(),
            sink: &mut *self.sink,
            sink_id: (self.identity.as_ref()).map(|identity| display(&*identity.stamp.sink_id)),
            ledger: self.ledger.as_mut(),
            leftovers: &leftovers,
            origin,
            write,
            prepare,
        };
        delivery.run().await?;
        self.observe(Some(next), &leftovers).await?;
        if let Some((ledger, loaded)) = self.ledger.as_mut().zip(unstamped) {
            ledger.restamp(loaded).await;
        }
        if let RowOrigin::Batch { plan, .. } = origin
            && self.policy.leased_target().is_some()
        {
            leftovers.remove(cleared_views(write, plan));
            if is_claim {
                self.review_leftovers(write, prepare, &leftovers).await;
            }
        }
        Ok(())
    }

    /// Checks the target for other writers' rows. Runs before a worker's claim, so that a refused
    /// start writes no checkpoint and fences no other worker.
    async fn check_target(&mut self, stored: Option<&str>, claim: &str) -> Result<(), WriteError> {
        let policy = &self.policy;
        let was_shared = self.ledger.as_ref().is_some_and(|ledger| ledger.was_shared);
        if was_shared && policy.has_unknown_writers() {
            return Err(SessionError::from(CatalogError::SharedTarget).into());
        }
        let identity = self.identity.as_ref();
        let has_predecessor =
            stored.is_none() && identity.is_some_and(|identity| identity.claim.needs_snapshot);
        let views = &self.views;
        let refusals = refusals(
            self.sink,
            policy,
            views,
            stored,
            Some(claim),
            has_predecessor,
        )
        .await?;
        if let Some(message) = refusals.into_iter().next() {
            return Err(SessionError::OtherRows(message.into()).into());
        }
        self.has_checked_target = true;
        Ok(())
    }

    /// Updates the record of leftovers after a worker's `claim` of a leased sink.
    async fn review_leftovers(
        &mut self,
        claim: &Write,
        prepare: &Prepare,
        leftovers: &Leftovers<'_>,
    ) {
        if self.policy.shares_target() {
            // The operator has declared that extra rows are not the sink's concern.
            return leftovers.remove(&self.views);
        }
        let is_first_load = self.policy.has_unknown_writers()
            && prepare.envelope == Envelope::Upsert
            && other_rows::is_first_load(&claim.next);
        let Some(ledger) = self.ledger.as_mut() else {
            return;
        };
        // Every claim before the first commit leaves a ledger. If there is none after such a claim,
        // it was lost, and with it the keys of the interrupted snapshot.
        let had_ledger = claim.expected.is_some();
        if is_first_load && ledger.create(had_ledger).await && had_ledger {
            leftovers.add(self.views.iter().map(|view| view.name.clone()).collect());
        }
    }

    /// Updates the host's state and the ledger once the checkpoint `stored` is known to be
    /// committed. If a write's outcome is unknown, the update is deferred until just before the
    /// next write.
    async fn observe(
        &mut self,
        stored: Option<&str>,
        leftovers: &Leftovers<'_>,
    ) -> Result<(), SessionError> {
        if let (Some(state), Some(Identity { claim, .. })) = (&self.state, &mut self.identity) {
            if !self.has_adopted_state && self.intent != Intent::Read {
                // Always call `reserve` the first time, because a different ledger or dead-letter
                // store may have been selected even if the owner is unchanged.
                let is_claimed = stored.and_then(Owner::of) == Some(claim.owner);
                if !(is_claimed && self.has_reserved_state) {
                    blocking(|| state.reserve())?;
                    self.has_reserved_state = true;
                }
                if is_claimed {
                    blocking(|| state.adopt(&self.views, self.intent))?;
                    self.has_adopted_state = true;
                }
            }
            let is_due =
                claim.needs_snapshot && self.has_adopted_state && self.intent == Intent::Run;
            if is_due && stored.is_some_and(|stored| Claimed::of(stored).awaits_snapshot) {
                let is_first_load = stored.is_some_and(other_rows::is_first_load);
                if self.policy.has_unknown_writers() && !is_first_load {
                    // This sink's ledger lacks the keys that the other sink id has written.
                    leftovers.add(self.views.iter().map(|view| view.name.clone()).collect());
                }
                blocking(|| state.snapshot_requested());
                claim.needs_snapshot = false;
            }
        }
        if let Some(ledger) = &mut self.ledger {
            ledger.observe(stored).await;
        }
        Ok(())
    }
}

/// Whether a write's snapshots are only compared with the ledger or recorded in it.
fn is_comparison_only(origin: RowOrigin<'_>) -> bool {
    matches!(origin, RowOrigin::Batch { plan: Some(plan), .. }
        if plan.mode == ledger::Mode::Rebuild || !plan.resync_of.is_empty())
}

impl<S: ReadBack> Writer<'_, S> {
    pub(crate) async fn rows(
        &mut self,
        view: u32,
        after: Option<Vec<u8>>,
        max: u32,
    ) -> Result<Option<Page>, SinkError> {
        self.sink.rows(view, after, max).await
    }
}

impl<S: Retire> Writer<'_, S> {
    /// Whether retiring the sink may delete anything in its target. Returns false only if the sink
    /// lists no objects and the host stores its checkpoint.
    pub(crate) async fn has_belongings(&mut self) -> bool {
        let is_empty =
            matches!(self.sink.belongings().await, Ok(Some(things)) if things.is_empty());
        !(is_empty && self.has_checkpoint_store())
    }

    pub(crate) async fn retire(&mut self, held: &str, keep_data: bool) -> Result<bool, SinkError> {
        self.sink.retire(held, keep_data).await
    }
}

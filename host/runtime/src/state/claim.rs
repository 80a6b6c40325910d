//! Implements [`SinkState`] for workers and commands: identifies the sink from its checkpoint, and
//! takes ownership of its ledger and dead letters when the sink is claimed.

use std::io;
use std::path::Path;
use std::sync::PoisonError;
use std::sync::atomic::Ordering;

use mz_sink_checkpoints::ledger::LedgerKeys;
use mz_sink_compare::verification::Verification;
use mz_sink_core::catalog::CatalogError;
use mz_sink_core::owner::Claim;
use mz_sink_core::recovery::SinkSpec;
use mz_sink_core::session::SessionError;
use mz_sink_core::types::View;
use mz_sink_driver::ledger::LedgerOptions;
use mz_sink_driver::state::{HolderLock, IdentifyFuture, Identity, Intent, Opening, SinkState};
use mz_sink_message::{Message, command, text};

use super::decision::{Conflict, Verdict};
use super::facts::{Facts, Stored};
use super::home::Home;
use super::record::Record;
use super::selection::{Location, Selection};
use super::{State, address, holder};
use crate::dead_letters::{ownership, store};
use crate::escape::one_line;

fn unwritable(path: &Path) -> impl FnOnce(io::Error) -> SessionError {
    move |error| {
        SessionError::Ledger(
            format!(
                "the sink's state cannot be copied to {}: {error}",
                path.display()
            )
            .into(),
        )
    }
}

impl State {
    async fn decide(&self, opening: Opening<'_>) -> Result<Identity, SessionError> {
        let home = Home::read(&self.config);
        let sink = self.selected().facts.sink.clone();
        let mut facts = Facts::local(&self.config, &home, sink);
        facts.complete(self, &home, opening).await?;
        // Detect a checkpoint import. An import calls this method twice, first with no checkpoint
        // and then with the imported one, so the previous call found the checkpoint missing.
        let is_import =
            opening.intent == Intent::Steer && self.selected().facts.checkpoint == Stored::Missing;
        facts.keeps_owner = matches!(opening.intent, Intent::Repair | Intent::Steer)
            && !(is_import || self.may_move.load(Ordering::Relaxed));
        if let Some(stored) = opening.stored {
            let settings = &self.spec.schema.settings;
            if facts.claimed().is_some_and(|found| !found.awaits_snapshot) {
                facts.changed_numbers = settings.changed_numbers(stored);
            }
            facts.changed_endpoints = settings.changed_endpoints(stored);
        }
        let selected = Selection::new(&self.config, &home, facts);
        self.refuse(&selected, opening.intent)?;

        let decision = &selected.decision;
        let identity = Identity {
            stamp: selected.facts.stamp(decision.owner),
            claim: Claim {
                owner: decision.owner,
                binding: decision.binding,
                routing: selected.facts.routing(),
                needs_snapshot: decision.superseded_by().is_some(),
            },
            replaces_component: matches!(decision.conflicts[..], [Conflict::Component(_), ..]),
        };
        if let Some(ledger) = &selected.ledger {
            self.ledger_file.set_path(ledger.readable());
        }
        let id = &self.config.sink_id;
        *self
            .ledger_keys
            .lock()
            .unwrap_or_else(PoisonError::into_inner) = LedgerKeys {
            own: decision.ledger.own.key(id),
            borrowed: decision.ledger.borrowed.map(|partition| partition.key(id)),
        };
        *self.selected() = selected;
        Ok(identity)
    }

    /// Returns the error for the first conflict in `selected` that forbids `intent`, if any.
    pub(super) fn refuse(&self, selected: &Selection, intent: Intent) -> Result<(), SessionError> {
        let facts = &selected.facts;
        let mut conflicts = selected.decision.conflicts.iter();
        let quoted = |name: Option<&String>| {
            name.map_or("of an earlier release".into(), |name| format!("{name:?}"))
        };
        Err(match conflicts.find(|conflict| conflict.stops(intent)) {
            None => return Ok(()),
            Some(Conflict::Component(then)) => CatalogError::OtherComponent {
                then: quoted(then.as_ref()),
                now: quoted(facts.sink.component.as_ref()),
                may_be_rename: false,
            }
            .into(),
            Some(Conflict::Ledger) => SessionError::ForeignState(self.location_of(selected)),
            Some(Conflict::Receiver) => SessionError::CommandLineChanged {
                sink_id: facts.sink.id.clone(),
                change: "overrides its receiver".into(),
            },
            Some(Conflict::CommandLine(change)) => SessionError::CommandLineChanged {
                sink_id: facts.sink.id.clone(),
                change: one_line(change),
            },
            Some(Conflict::UrlQuery(earlier)) => SessionError::UrlQueryChanged {
                sink_id: facts.sink.id.clone(),
                earlier_flags: one_line(&Home::without_records(&self.config).flags_of(earlier)),
            },
            Some(Conflict::Inputs) => {
                let names = facts.origin.inputs.iter().map(|input| input.join("."));
                CatalogError::OtherInputs(Vec::from_iter(names).join(", ")).into()
            }
            Some(Conflict::Superseded(_)) => {
                CatalogError::SnapshotPending(facts.views.join(", ")).into()
            }
        })
    }

    /// Returns the warnings that an operator should see when the sink is allowed to start.
    pub(crate) fn warnings(&self) -> Vec<Message> {
        let selected = self.selected();
        let decision = &selected.decision;
        let mut ids: Vec<_> = decision
            .other_writers
            .iter()
            .map(|writer| &writer.sink_id)
            .collect();
        ids.dedup();
        let warning = |id: &String| {
            Message::new(one_line(&format!(
                "the sink {id} has also written this view to this target, and readers may still get \
                 its rows"
            )))
            .advise(
                "To continue that sink instead, use its id; if it is no longer needed, run \
                 `mz-wasm-sink retire` with its flags or file",
            )
        };
        let mut warnings: Vec<_> = ids.into_iter().map(warning).collect();
        if decision.has_new_receiver {
            let problem = Message::new(
                "the receiver has changed since the last run: the new one gets only the changes \
                 from the checkpoint on, and the former one gets none",
            );
            warnings.push(problem.advise_with(
                "To send all rows to the new one, run {}",
                [command("resnapshot")],
            ));
        }
        if !selected.facts.changed_numbers.is_empty() {
            let names = one_line(&selected.facts.changed_numbers.join(", "));
            warnings.push(Message::with(
                "{} changed since the last run. If that selects another table, the table lacks \
                 the existing rows until you run {}",
                [text(names), command("resnapshot")],
            ));
        }
        if !selected.facts.changed_endpoints.is_empty() {
            let names = one_line(&selected.facts.changed_endpoints.join("`, `"));
            let problem = Message::new(format!(
                "the embeddings endpoint of `{names}` has changed, but the vectors of the former one \
                 are still reused, also by snapshots"
            ));
            warnings.push(problem.advise_with(
                "If both serve the same model, run {}. To embed every row again, append \
                 `#revision=2` to `model` or raise that number, stop the sink, and run {}",
                [command("checkpoint accept-endpoint"), command("resnapshot")],
            ));
        }
        if decision.verdict == Verdict::New && decision.dead_letters.own.is_own() {
            let place = match &selected.dead_letters {
                Some(file) => format!("in {}", file.own.display()),
                None => format!(
                    "under {}",
                    decision.dead_letters.own.key(&self.config.sink_id)
                ),
            };
            warnings.push(Message::new(format!(
                "another sink with this id uses the same store of dead letters, so this one keeps \
                 its own {place}"
            )));
        }
        warnings
    }

    pub(super) fn record(&self, home: &Home<'_>, selected: &Selection, views: &[View]) -> Record {
        let sink = &selected.facts.sink;
        let decision = &selected.decision;
        let earlier = &decision.record;
        let given = &self.config.provenance.names;
        let mut names = earlier.names.clone();
        names.retain(|recorded| given.iter().all(|given| given.scope != recorded.scope));
        names.extend_from_slice(given);
        Record {
            path: home.record_file(decision.owner),
            sink_id: sink.id.clone(),
            owner: Some(decision.owner),
            address: Some(sink.address),
            target: Some(sink.target),
            location: earlier.location,
            base_location: Some(sink.base_location),
            environment: selected.facts.origin.environment.clone(),
            server: Some(sink.server),
            credentials: sink.credentials,
            numbers: sink.numbers.clone(),
            component: sink.component.clone().unwrap_or_default(),
            objects: self.objects(),
            names,
            views: views.to_vec(),
            checkpoint: address::checkpoint_store(&self.config),
            ledger: if decision.has_foreign_ledger {
                None
            } else {
                selected.ledger_file()
            },
            dead_letters: selected.dead_letter_file(),
            partition: decision.dead_letters.readable(),
            is_borrowed: selected.borrows_files(),
            superseded_by: earlier.superseded_by.clone(),
        }
    }

    /// Copies the ledger and dead-letter files from the sink's previous checkpoint address to its
    /// own paths. Only the writer that has claimed the checkpoint may call this.
    pub(crate) fn take_files(&self) -> Result<(), SessionError> {
        let selected = &mut *self.selected();
        let is_borrowed = selected.is_borrowed();
        if !is_borrowed && selected.stray_dead_letters.is_none() {
            return Ok(());
        }
        let mut taken = selected.clone();
        if let Some(Location { own, borrowed }) = &mut taken.ledger
            && borrowed.take().is_some()
        {
            let copied = self.ledger_file.copy_to(own);
            copied.map_err(|error| SessionError::Ledger(error.message()))?;
            self.ledger_file.set_path(own);
        }
        if let Some(Location { own, borrowed }) = &mut taken.dead_letters {
            ownership::take_file(own, borrowed.take(), taken.stray_dead_letters.take())
                .map_err(unwritable(own))?;
        }
        let id = &self.config.sink_id;
        let letters = &mut taken.decision.dead_letters;
        letters.borrowed = None;
        let outdated = std::mem::take(&mut taken.outdated_ids);
        if !outdated.is_empty()
            && let Err(error) = ownership::in_table(&self.config, &letters.own.key(id), |table| {
                table.set_aside(&outdated)
            })
        {
            tracing::warn!(sink_id = %id, "the dead letters of an earlier run at this address remain: {error}");
        }
        if is_borrowed {
            let views = &selected.decision.record.views;
            let record = self.record(&Home::read(&self.config), &taken, views);
            record.write().map_err(unwritable(&record.path))?;
            tracing::info!(
                sink_id = %id,
                "the checkpoint has a new address or environment, so the sink continues with a copy \
                 of its state; `status` shows where that is"
            );
        }
        *selected = taken;
        Ok(())
    }

    /// Writes this sink's owner stamp to the configured dead-letter store. Does nothing unless the
    /// sink uses the store's first partition.
    fn stamp_dead_letters(&self, selected: &mut Selection) {
        let stamp = selected.facts.stamp(selected.decision.owner);
        let Some(store) = &mut selected.facts.named_dead_letters else {
            return;
        };
        if selected.decision.dead_letters.own.is_own() || store.stamp.as_ref() == Some(&stamp) {
            return;
        }
        match ownership::set_stamp(&self.config, store.stamp.as_ref(), &stamp) {
            Ok(()) => store.stamp = Some(stamp),
            // A failed write is only logged, because the state records and the checkpoints can
            // still tell copies of a sink apart.
            Err(error) => tracing::debug!(%error, "the store of dead letters was not stamped"),
        }
    }

    /// Marks other sinks as superseded if they write the same views to the same target, because
    /// this worker's writes will invalidate their ledgers. Does nothing unless this sink is leased.
    fn supersede_other_writers(&self, selected: &Selection) {
        let id = &self.config.sink_id;
        let is_leased = selected.facts.sink.is_leased;
        if is_leased {
            for writer in selected.decision.other_writers.iter() {
                if let Err(error) = writer.set_superseded_by(Some(id)) {
                    tracing::warn!(
                        sink_id = %id,
                        "cannot record that {} needs `resnapshot` before it runs again: {error}",
                        one_line(&writer.sink_id)
                    );
                }
            }
        }
    }

    /// Returns whether the sink is leased, which means that the host stores its checkpoint.
    pub fn is_leased(&self) -> bool {
        self.selected().facts.sink.is_leased
    }

    /// Removes the "superseded" marks that this worker put on other sinks. Called when its sink has
    /// refused the snapshot without writing a row.
    pub(crate) fn withdraw(&self, has_committed: bool) {
        let selected = &mut *self.selected();
        // `other_writers` was read before this worker claimed the sink. The entries that had no
        // "superseded" mark then are the ones that this worker has marked since.
        let other_writers = selected.decision.other_writers.iter();
        let mut marked = other_writers.filter(|writer| writer.superseded_by.is_none());
        let mut result = marked.try_for_each(|writer| writer.set_superseded_by(None));
        let record = &mut selected.decision.record;
        if !has_committed {
            // This sink has never committed, so other sinks must not count it as a writer of the
            // target.
            record.views.clear();
            record.location = None;
            result = result.and(record.write());
        }
        if let Err(error) = result {
            tracing::debug!(%error, "the refused snapshot was not recorded in the state directory");
        }
    }
}

impl SinkState for State {
    fn last_comparison(&self) -> Option<Verification> {
        self.verification()
    }

    fn store_comparison(&self, result: Option<&Verification>) {
        let stored = match result {
            Some(result) => self.store_verification(result),
            None => self.clear_verification_alert(),
        };
        if let Err(error) = stored {
            let sink_id = &self.config.sink_id;
            tracing::warn!(%sink_id, "the record of leftovers was not updated: {error}");
        }
    }

    fn renew_claim(&self, epoch: u64) {
        holder::renew(&self.config, epoch);
    }

    fn end_renewals(&self) {
        holder::end_renewals(&self.config);
    }

    fn last_renewal(&self) -> Option<(u64, u64)> {
        holder::last_renewal(&self.config)
    }

    fn record_holder(&self, name: &str) -> Option<HolderLock> {
        Some(Box::new(holder::record(&self.config, name)?))
    }

    fn has_ended(&self, name: &str) -> bool {
        holder::has_ended(&self.config, name)
    }

    fn spec(&self) -> &SinkSpec {
        &self.spec
    }

    fn identify<'a>(&'a self, opening: Opening<'a>) -> IdentifyFuture<'a> {
        Box::pin(self.decide(opening))
    }

    fn reserve(&self) -> Result<(), SessionError> {
        let mut selected = self.selected();
        let id = &self.config.sink_id;
        let letters = selected.decision.dead_letters;
        // Copy the dead letters from the borrowed partition before claiming the sink. The claim
        // fails if another worker commits after the copy. So a checkpoint only ever names a
        // complete partition, even if the sink continues on another machine.
        if let Some(borrowed) = letters.borrowed {
            let own = letters.own.key(id);
            let borrowed = borrowed.key(id);
            let outdated =
                ownership::in_table(&self.config, &own, |table| table.copy_from(&borrowed))?;
            selected.outdated_ids = outdated.unwrap_or_default();
        }
        if !selected.borrows_files() {
            return Ok(());
        }
        let views = &selected.decision.record.views;
        let record = self.record(&Home::read(&self.config), &selected, views);
        record.write().map_err(unwritable(&record.path))
    }

    fn adopt(&self, views: &[View], intent: Intent) -> Result<(), SessionError> {
        if intent != Intent::Run && self.selected().is_settled() {
            return Ok(());
        }
        self.take_files()?;
        if intent == Intent::Run && !self.has_warned.swap(true, Ordering::Relaxed) {
            for warning in self.warnings() {
                tracing::warn!(message = warning.logged(), sink_id = %self.config.sink_id);
            }
        }
        let home = Home::read(&self.config);
        let mut selected = self.selected();
        self.stamp_dead_letters(&mut selected);
        let mut record = self.record(&home, &selected, views);
        if intent == Intent::Run {
            self.supersede_other_writers(&selected);
            if selected.decision.superseded_by().is_none() {
                record.location = Some(selected.facts.sink.location);
            }
        }
        // A write error is tolerable, because the default file names can be derived from the owner
        // without the record.
        if home.records.first() != Some(&record)
            && let Err(error) = record.write()
        {
            tracing::debug!(%error, "the sink was not recorded in its state directory");
        }
        selected.decision.record = record;
        Ok(())
    }

    fn snapshot_requested(&self) {
        let selected = &mut *self.selected();
        if let Some(id) = selected.decision.superseded_by() {
            tracing::info!(
                sink_id = %self.config.sink_id,
                "taking a snapshot, because the sink {} has written to the target",
                one_line(id)
            );
        }
        let record = &mut selected.decision.record;
        record.location = Some(selected.facts.sink.location);
        record.superseded_by = None;
        // If the record cannot be updated, the next start merely takes another snapshot.
        if let Err(error) = record.write().and_then(|()| record.set_superseded_by(None)) {
            tracing::debug!(%error, "the snapshot was not recorded in the state directory");
        }
    }

    fn views(&self) -> Vec<View> {
        let record = &self.selected().decision.record;
        let views = (record.objects == self.objects()).then(|| record.views.clone());
        views.unwrap_or_default()
    }

    fn ledger(&self) -> Option<LedgerOptions> {
        let mut options = self
            .spec
            .may_keep_ledger()
            .then(|| LedgerOptions::boxed(self.ledger_store()))?;
        options.max_bytes = self.config.ledger.max_size;
        // Another sink may use the same `ledger.store` if the configuration was copied. That cannot
        // happen under `serve`, which gives each sink its own store.
        options.may_be_shared =
            self.config.ledger.store.is_some() && !self.selected().facts.sink.is_served;
        let state = self.clone();
        options.dead_letters = Box::new(move |visit| {
            let config = state.config();
            let read = store::for_each(&config, config.dead_letter.path.as_deref(), visit);
            read.map(drop).map_err(|error| error.to_string())
        });
        Some(options)
    }
}

//! Checks the target, as `verify` does.

use mz_sink_compare::{Difference, Fault, Form, Rejections};
use mz_sink_core::batch::SinkError;
use mz_sink_core::dead_letter::Entry;
use mz_sink_core::declared::UNEXPECTED_NULL;
use mz_sink_core::session::SessionError;
use mz_sink_core::types::{Guarantee, View};
use mz_sink_driver::{
    ReadBack as _, Sink as _, Verified, VerifyFailure, VerifyLimits, VerifyOptions, VerifyProgress,
};
use mz_sink_message::{Message, Part, fill};
use mz_sink_sandbox::Hazard;

use super::{Problem, Run, Target, When};
use crate::events::{self, DeliveryCheck};
use crate::materialize::Move;
use crate::problem::Diagnosis;
use crate::record::Log;
use crate::rules::{READ_BACK, REJECTS};
use crate::watched::told;

/// Differences that are shown of each view.
const SHOWN: usize = 5;

/// How often reading the target is retried after a retryable error.
const TRIES: usize = 5;

/// How many characters of a value are shown.
const VALUE: usize = 40;

impl<T: Target> Run<'_, T> {
    /// Compares the target with the views. After a crash, a target without transactions may have rows
    /// of the batch that was not committed.
    pub(super) async fn judge(&mut self, when: When) -> Result<(), Problem> {
        if self.target.facts().guarantee == Guarantee::AtLeastOnce {
            return match when {
                When::AfterCrash | When::AfterBatch => Ok(()),
                When::AtEnd => self.judge_events(),
            };
        }
        let mut verified = self.verified().await?;
        // The sink may rightly report a busy target, and no worker is here to retry for it.
        for _ in 0..TRIES {
            if !matches!(
                &verified,
                Err(VerifyFailure::Session(SessionError::SinkRetryable(_)))
            ) {
                break;
            }
            verified = self.verified().await?;
        }
        let verified = match verified {
            Ok(verified) => verified,
            Err(VerifyFailure::NothingCommitted) if when == When::AfterCrash => return Ok(()),
            Err(VerifyFailure::NothingCommitted) => {
                let text = "`write` returned success, but the target has no checkpoint";
                return Err(Problem::Checkpoint(text.into()));
            }
            Err(VerifyFailure::NotReadable) => {
                return Err(unreadable());
            }
            Err(VerifyFailure::Session(error)) => return Err(Problem::Ended(error)),
            Err(other) => return Err(Problem::breaks(&READ_BACK, &other.to_string())),
        };
        let frontier = self.world.frontier();
        if when != When::AfterCrash
            && let Some(view) = verified.iter().find(|view| view.frontier != frontier)
        {
            return Err(Problem::Checkpoint(format!(
                "the stored checkpoint is at {}, but `write` returned success for one at \
                 {frontier}",
                view.frontier
            )));
        }
        rows(&verified, when, &self.record.log())?;
        let checks = verified.iter().map(compared_values);
        self.delivery_check = checks.fold(self.delivery_check, Ord::max);
        if when == When::AtEnd && !self.target.declared_tables().is_empty() {
            self.notes
                .extend(verified.iter().filter_map(uncompared_columns));
        }
        if self.record.log().has_other_checkpoint {
            let text =
                "the sink returned a checkpoint that is not identical to any that the host wrote";
            return Err(Problem::Checkpoint(text.into()));
        }
        match when {
            When::AtEnd => self.rejections(),
            When::AfterCrash | When::AfterBatch => Ok(()),
        }
    }

    /// Compares what was sent with what has changed.
    fn judge_events(&mut self) -> Result<(), Problem> {
        self.rejections()?;
        let mut batches = std::mem::take(&mut self.batches);
        for batch in &mut batches {
            batch.moves.retain(|change| !self.is_rejected(change));
        }
        let mut deliveries = self.record.log().deliveries.clone();
        deliveries.truncate(self.delivered);
        let envelope = self.target.facts().envelope;
        let (check, note) = events::judge(self.scenario, envelope, &batches, &deliveries)?;
        let is_declared = !self.target.declared_tables().is_empty();
        if check == DeliveryCheck::Counted
            && is_declared
            && self.record.warning(Hazard::RequestFailed).is_some()
        {
            let text =
                "the sink ignored a failed request, and no value shows that its event arrived";
            return Err(Problem::NotSent(vec![text.into()]));
        }
        // Declared columns and their samples can leave every scenario without a recognisable value.
        let has_changes = batches.iter().any(|batch| !batch.moves.is_empty());
        self.delivery_check = if is_declared && has_changes {
            check.max(DeliveryCheck::Counted)
        } else {
            check
        };
        self.notes.extend(note.map(str::to_owned));
        Ok(())
    }

    /// Whether the sink has rejected a row with this key.
    fn is_rejected(&self, of: &Move) -> bool {
        let name = self.target.view_name(&self.place, &of.view);
        let view = self.scenario.views.iter().find(|spec| spec.name == of.view);
        let Some(view) = view else { return false };
        let names = view.key.iter().map(|at| &view.columns[*at].name);
        let key: Vec<_> = names.zip(&of.key).collect();
        self.letters.entries().iter().any(|entry| {
            let text = entry.text.as_ref();
            let has = |(column, value): &(&String, &Option<String>)| {
                text.and_then(|text| text.get(*column)) == Some(*value)
            };
            entry.view == name && key.iter().all(has)
        })
    }

    async fn verified(&self) -> Result<Result<Vec<Verified>, VerifyFailure>, Problem> {
        let mut feed = self.world.feed_to_compare();
        let mut side = self.world.feed_to_compare();
        let mut sink = self.instance(None)?;
        let letters = self.letters.clone();
        // The row that remains of a duplicated key is missing until the scenario replays it.
        let rejected = |visit: &mut dyn FnMut(Entry)| {
            for mut entry in letters.entries() {
                if entry.category == "key-violation" {
                    entry.category = Rejections::AWAITS_REPLAY.into();
                }
                visit(entry);
            }
        };
        let options = VerifyOptions {
            view: None,
            sample: 1.0,
            memory: 64 << 20,
            folder: std::env::temp_dir(),
            differences: SHOWN,
            is_transactional: self.target.facts().guarantee == Guarantee::Transactional,
            rejected: &rejected,
        };
        let progress = VerifyProgress::default();
        // For any other sink, an extra row is one that it has failed to delete.
        let mut limits = VerifyLimits::default();
        limits.shares_target = self.target.facts().never_deletes;
        limits.is_leased = self.target.facts().never_deletes || self.target.facts().seeds;
        let verified = mz_sink_driver::verify(
            &mut feed,
            &mut side,
            &mut sink,
            &self.config,
            &options,
            &limits,
            &progress,
        );
        let verified = self
            .record
            .activity
            .unless_stalled(Box::pin(verified))
            .await;
        verified.ok_or_else(|| Problem::breaks(&READ_BACK, "reading the target does not terminate"))
    }

    /// Whether the sink has rejected rows that it should not.
    fn rejections(&self) -> Result<(), Problem> {
        // Only a sink that never deletes has a seeded record for every row.
        let may_wait = self.target.facts().seeds && !self.target.facts().never_deletes;
        let is_of_sink = |entry: &Entry| match entry.category.as_str() {
            "key-violation" | UNEXPECTED_NULL => false,
            "awaits-record" => !may_wait,
            _ => true,
        };
        let entries = self.letters.entries();
        let mut of_sink = entries.iter().filter(|entry| is_of_sink(entry)).peekable();
        if self.scenario.may_reject || self.record.may_give_up() || of_sink.peek().is_none() {
            return Ok(());
        }
        let describe =
            |entry: &Entry| format!("{}: {} ({})", entry.view, entry.message, entry.category);
        let lines = of_sink.take(SHOWN).map(describe);
        let what = "the sink rejects rows that every target can hold";
        let diagnosis = Diagnosis::new(&REJECTS, what, lines.collect());
        Err(Problem::Broken(diagnosis))
    }

    /// Refuses a place that already has a checkpoint or rows, since they are not the kit's.
    pub(super) async fn is_free(&mut self) -> Result<(), Problem> {
        let views = self.views().await?;
        let prepared = self.target.prepare(&self.place, &views).await;
        prepared.map_err(|reason| Problem::Unusable(reason.into()))?;
        if self.target.is_new(&self.place) {
            return Ok(());
        }
        let mut sink = self.instance(None)?;
        let stored = sink.open(&views).await;
        let stored =
            stored.map_err(|error| self.first_check_failed("`open`", &error, Vec::new()))?;
        let taken = |what: String| {
            Problem::Unusable(
                Message::new(format!(
                    "the target is in use: {what}. This run wrote nothing to it"
                ))
                .advise(
                    "Give each run its own location, with {{run}} in a setting of [test.sink]. Or \
                     let the test remove what a run has written: export `retirement`, or set \
                     `test.clean`",
                ),
            )
        };
        if stored.is_some() {
            return Err(taken("it already has a checkpoint".into()));
        }
        if self.target.facts().guarantee != Guarantee::AtLeastOnce {
            for (view, index) in views.iter().zip(0..) {
                let page = sink.rows(index, None, 1).await.map_err(|error| {
                    let call = if self.target.is_leased() {
                        "`list`"
                    } else {
                        "`read-back`"
                    };
                    let advice = fill(
                        "It must return an empty page while the view's table does not exist",
                        [],
                    );
                    self.first_check_failed(call, &error, advice)
                })?;
                // Without read-back, the kit cannot tell whether the place holds somebody else's
                // rows.
                let page = page.ok_or_else(unreadable)?;
                let rows = mz_sink_compare::count(&page.rows).ok();
                if rows.is_some_and(|rows| rows > 0) {
                    return Err(taken(format!("it has rows of {:?}", view.name)));
                }
            }
        }
        sink.close().await;
        Ok(())
    }

    /// Explains a failure before the first write, for which no trace is shown.
    fn first_check_failed(&self, call: &str, error: &SinkError, remedy: Vec<Part>) -> Problem {
        let error = told(error, &self.config.sink_id);
        if let Some(problem) = self.unusable(Some(&error)) {
            return problem;
        }
        let log = self.record.log();
        let mut text = format!("the target cannot be used: {call} failed before the first write");
        if let Some(request) = &log.last_call {
            text += &format!(", after {request}");
        }
        // The message is followed by the frames of the trace.
        let is_frame = |line: &str| line.starts_with("Traceback") || line.starts_with("at ");
        let lines = log.traceback.iter().map(|line| line.trim());
        let exception: Vec<_> = lines.take_while(|line| !is_frame(line)).collect();
        let cause = if exception.is_empty() || self.scenario.is_recorded {
            error
        } else {
            exception.join(" ")
        };
        let mut message = Message::new(format!("{text}: {cause}"));
        if let Some(response) = log.response.as_ref().filter(|_| !self.scenario.is_recorded) {
            message = message.append(format!("; {response}"));
        }
        Problem::Unusable(message.advise_parts(remedy))
    }

    /// The views as the sink gets them.
    pub(super) async fn views(&self) -> Result<Vec<View>, Problem> {
        let mut feed = self.world.feed();
        let names = self.spec().object_names();
        let names = names.map_err(|error| Problem::Ended(error.into()))?;
        let found = mz_sink_driver::look_up::views(&mut feed, &names, &self.config).await;
        Ok(found.map_err(Problem::Ended)?.1)
    }

    /// The checkpoint in the target.
    pub(super) async fn stored(&self) -> Result<Option<String>, Problem> {
        let views = self.views().await?;
        let mut sink = self.instance(None)?;
        let stored = self.unless_stuck(sink.open(&views)).await?;
        let stored =
            stored.map_err(|error| Problem::Ended(SessionError::of_sink("open", error)))?;
        sink.close().await;
        Ok(stored)
    }
}

/// The problem when neither the sink nor `test.read` can read the target.
fn unreadable() -> Problem {
    Problem::Unusable(
        Message::new("the sink cannot read its target back, so the test could not verify anything")
            .advise(
                "export `read-back` (in the short form, add `list` too), or set `test.read` to a \
                 command that prints the rows of a view",
            ),
    )
}

/// Returns whether a comparison could have noticed a wrong value.
fn compared_values(verified: &Verified) -> DeliveryCheck {
    let values = verified.view.columns.len() - verified.view.key.len();
    if verified.counts.equal == 0 || values == 0 {
        DeliveryCheck::NotApplicable
    } else if verified.form.left_out().len() >= values {
        DeliveryCheck::KeysOnly
    } else {
        DeliveryCheck::Compared
    }
}

/// A sink that renames columns would otherwise pass without a check of their values.
fn uncompared_columns(verified: &Verified) -> Option<String> {
    let names = mz_sink_message::names::quoted(verified.form.left_out());
    (!names.is_empty()).then(|| {
        format!(
            "the values of {names} were not compared: to check them, return them from `list` or \
             `test.read` under these names"
        )
    })
}

fn rows(verified: &[Verified], when: When, log: &Log) -> Result<(), Problem> {
    let mut lines = Vec::new();
    let mut missing = 0;
    let mut extra = 0;
    let mut different = 0;
    for view in verified {
        missing += view.counts.missing;
        extra += view.counts.extra;
        different += view.counts.different;
        let of_view = view.differences.with_values().iter();
        lines.extend(of_view.map(|difference| line(&view.view.name, &view.form, difference)));
    }
    if missing + extra + different == 0 {
        return Ok(());
    }
    if missing > 0 && log.has_full_last_page {
        let text = "rows are missing, and the last page that was read back is full, so another page should follow";
        return Err(Problem::breaks(&READ_BACK, text));
    }
    lines.truncate(SHOWN);
    if missing > 0 && log.has_read_nothing {
        let text = "if the target has these rows, the error is in how they are read back";
        lines.push(text.into());
    }
    Err(Problem::Rows {
        when,
        missing,
        extra,
        different,
        is_changed_in_look: log.has_changed_in_look,
        is_early: !log.returned.is_disjoint(&log.failed),
        lines,
    })
}

/// Formats a differing row. Its values can be shown, because they come from a scenario.
fn line(view: &str, form: &Form, difference: &Difference) -> String {
    let joined = |values: Vec<(&str, Option<&str>)>| {
        let values = values.into_iter().map(|(name, value)| match value {
            Some(value) if value.chars().count() > VALUE => {
                let start: String = value.chars().take(VALUE).collect();
                format!("{name}={start}… ({} bytes)", value.len())
            }
            Some(value) => format!("{name}={value}"),
            None => format!("{name}=NULL"),
        });
        values.collect::<Vec<_>>().join(" ")
    };
    let key = joined(form.key(&difference.key));
    let differing = match (&difference.view, &difference.target) {
        (Some(view), Some(target)) => form.differing(view, target),
        _ => Vec::new(),
    };
    let rest = |rest: &Option<Vec<u8>>| match rest {
        Some(rest) if rest.is_empty() => "there".to_owned(),
        Some(rest) => {
            let mut values = form.rest(rest);
            values.sort_by_key(|(name, _)| !differing.contains(name));
            joined(values)
        }
        None => "absent".into(),
    };
    let fault = match difference.fault {
        Fault::Missing => "missing".to_owned(),
        Fault::Extra => "unexpected".to_owned(),
        Fault::Different if differing.is_empty() => "different".to_owned(),
        Fault::Different => format!(
            "different in {}",
            mz_sink_message::names::quoted(&differing)
        ),
    };
    format!(
        "{view} {key}: {fault} (view: {}; target: {})",
        rest(&difference.view),
        rest(&difference.target)
    )
}

#[cfg(test)]
mod tests {
    use mz_sink_core::types::{Column, ColumnType, Envelope};

    use super::*;

    #[test]
    fn a_difference_names_its_column_first() {
        let column = |name: &str| Column {
            name: name.into(),
            ty: ColumnType::Text,
            nullable: true,
        };
        let view = View {
            name: "v".into(),
            columns: ["k", "a", "b"].map(column).into(),
            key: vec![0],
            joined: 0,
            keeps_history: false,
        };
        let form = Form::new(&view, Envelope::Upsert, "[]").expect("a form");
        let page = r#"[{"k":"1","a":"x","b":"y"},{"k":"1","a":"x","b":null}]"#;
        let rows = form.of_page(page).expect("rows");
        let difference = Difference {
            key: rows[0].key.clone(),
            fault: Fault::Different,
            view: Some(rows[0].rest.clone()),
            target: Some(rows[1].rest.clone()),
            has_values: true,
        };
        assert_eq!(
            line("v", &form, &difference),
            r#"v k=1: different in "b" (view: b=y a=x; target: b=NULL a=x)"#
        );
    }
}

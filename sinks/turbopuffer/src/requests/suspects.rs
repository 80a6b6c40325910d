//! Rows that failed alone, until there is evidence that they are at fault.
//!
//! Blaming a row hides the older document of its key, so blaming rows for a fault of the server would empty
//! the namespace. A probe's made-up values may pass where real ones do not, so a long run of rejections
//! needs more evidence:
//!
//! | after a run of rejected rows | what happens |
//! | --- | --- |
//! | the server accepts a live row of the view | they become dead letters |
//! | the batch ends, and the run has at most [`MAX_FINAL_RUN`] rows | they become dead letters |
//! | the batch ends after a longer run, or the run exceeds [`MAX_RUN`] | the sink stops and hides nothing |
//!
//! A rejected row that exceeds a documented limit is no part of a run, because that limit is evidence.
//! Nor is a row of a snapshot or resync with `on_rejected_snapshot = "accept"`.

use mz_sink_guest::convergent::{Place, RejectedRow, Unsent};
use mz_sink_guest::row_loss::{ACCEPT_ADVICE, OnRejectedSnapshot};
use mz_sink_guest::{Batch, Chunk, Clock, Error, Failure, Http, Level, Log, Op, Values};
use serde::de::IgnoredAny;
use serde_json::{Value, json};

use super::recovery::unsent;
use super::writes::{Content, Write, Writes};
use crate::client::{Found, Rejection, Trouble};
use crate::encode;
use crate::schema::Table;
use crate::types::Encoding;
use crate::vector::{self, MAX_SPARSE_TERMS};

/// The longest run that is blamed on the evidence of probes alone.
const MAX_FINAL_RUN: usize = 32;

/// The longest run that waits for an accepted row. This bounds memory and requests.
const MAX_RUN: usize = 1000;

/// The suspects of one view in one batch.
#[derive(Default)]
pub(super) struct Suspects {
    /// Live rows that were rejected since the server last accepted one.
    run: Vec<Suspect>,
    /// Suspects that need no further evidence than a probe.
    confirmed: Vec<Suspect>,
}

/// A row that failed alone. It does not refer to its chunk, because a run can span many chunks.
struct Suspect {
    position: u64,
    place: Place,
    id: Value,
    timestamp: u64,
    rejection: Rejection,
    sent: Sent,
    /// The attribute whose sparse vector has too many terms.
    oversized: Option<String>,
}

fn oversized_vector(table: &Table, chunk: &Chunk, row: usize) -> Option<String> {
    let mut sparse = (table.attributes.iter())
        .filter(|attribute| matches!(attribute.encoding, Encoding::SparseVector));
    let found = sparse.find(|attribute| {
        let Values::Texts(texts) = chunk.columns()[attribute.column].values() else {
            return false;
        };
        let weights = vector::sparse(&attribute.value_type, texts.get(row));
        weights
            .as_ref()
            .and_then(Value::as_object)
            .is_some_and(|terms| terms.len() > MAX_SPARSE_TERMS)
    });
    found.map(|attribute| attribute.name.clone())
}

/// What the server rejected.
enum Sent {
    /// A row, with the body of the write that hides its older document, unless a snapshot or resync
    /// has the row.
    Row { tombstone: Option<Vec<u8>> },
    /// The tombstone of a row that is a dead letter already.
    Tombstone,
}

impl Suspects {
    /// Records that the server accepted a live row.
    pub(super) fn confirm(&mut self) {
        self.confirmed.append(&mut self.run);
    }
}

impl Suspect {
    fn dead_letter(&self) -> RejectedRow {
        let status = self.rejection.status;
        let (category, message) = match &self.oversized {
            Some(attribute) => (
                "value-too-long",
                format!(
                    "attribute `{attribute}` has more than {MAX_SPARSE_TERMS} terms, and turbopuffer refuses it"
                ),
            ),
            None => (
                if status == 413 {
                    "row-too-large"
                } else {
                    "refused"
                },
                format!(
                    "turbopuffer returned {status} for this row: `mz-wasm-sink dlq show` prints its message"
                ),
            ),
        };
        RejectedRow {
            position: self.position,
            category,
            message,
            server_message: self.rejection.server_message.clone(),
        }
    }
}

impl<H: Http + Clock + Log> Writes<'_, H> {
    /// Records a row that failed alone. Call [`Self::review_suspects`] afterwards.
    pub(super) fn suspect(
        &mut self,
        write: &Write<'_>,
        row: u32,
        rejection: Rejection,
    ) -> Result<(), Error> {
        let table = write.table;
        let chunk = &write.input.chunk;
        let index = row as usize;
        let sent = match write.content {
            Content::Rows(_) | Content::Patch { .. } => Sent::Row {
                tombstone: write
                    .input
                    .hides_rejected
                    .then(|| encode::tombstones(table, chunk, &[row], self.stamp))
                    .transpose()?,
            },
            Content::Tombstones => Sent::Tombstone,
        };
        let is_live = matches!(sent, Sent::Row { .. }) && chunk.op(index) == Op::Put;
        let suspect = Suspect {
            position: chunk.position(index),
            place: write.input.place.clone(),
            id: encode::id(table, chunk, index)?,
            timestamp: chunk.timestamps()[index],
            rejection,
            sent,
            oversized: if is_live {
                oversized_vector(table, chunk, index)
            } else {
                None
            },
        };
        let suspects = &mut self.suspects[chunk.view()];
        let is_accepted_loss = !write.input.hides_rejected
            && self.config.on_rejected_snapshot == OnRejectedSnapshot::Accept;
        if is_live && suspect.oversized.is_none() && !is_accepted_loss {
            suspects.run.push(suspect);
        } else {
            // A delete or tombstone needs no more evidence: its document must disappear in any
            // case.
            suspects.confirmed.push(suspect);
        }
        Ok(())
    }

    /// Probes the namespace, and blames the suspects for which there is enough evidence.
    pub(super) fn review_suspects<B: Batch>(
        &mut self,
        write: &Write<'_>,
        batch: &mut B,
    ) -> Result<(), Unsent> {
        let view = write.input.chunk.view();
        self.probe(view, &write.input.place)?;
        self.limit_run(view, MAX_RUN, batch)?;
        self.blame_confirmed(view, batch)
    }

    /// Blames all suspects, or stops the sink. Call it when all requests of the batch have finished.
    pub(super) fn blame_remaining<B: Batch>(&mut self, batch: &mut B) -> Result<(), Unsent> {
        (0..self.tables.len()).try_for_each(|view| self.limit_run(view, MAX_FINAL_RUN, batch))?;
        for view in 0..self.tables.len() {
            self.suspects[view].confirm();
            self.blame_confirmed(view, batch)?;
            self.rejections[view].flush(batch)?;
        }
        Ok(())
    }

    fn limit_run<B: Batch>(&self, view: usize, max: usize, batch: &mut B) -> Result<(), Error> {
        let run = &self.suspects[view].run;
        if run.len() <= max {
            return Ok(());
        }
        // One dead letter lets the operator see the server's message.
        run[0].dead_letter().reject(batch)?;
        let mut failure = Failure::new(
            "all-rows-rejected",
            format!(
                "turbopuffer rejected {} consecutive rows of view `{}`, so the cause may not be \
                 in the rows. Their stored documents are unchanged, and the first row is a dead \
                 letter",
                run.len(),
                self.tables[view].view
            ),
        )
        .advise(format!(
            "Run `mz-wasm-sink dlq show` for the server's message, fix the cause and restart the \
             sink. If the rows are at fault, correct or filter them in the view and run \
             `mz-wasm-sink resnapshot`. To replay dead letters that may fail again, name at most \
             {MAX_FINAL_RUN} at a time"
        ));
        if matches!(run[0].sent, Sent::Row { tombstone: None }) {
            failure = failure.advise(ACCEPT_ADVICE);
        }
        Err(Error::Permanent(failure))
    }

    /// Makes dead letters of the confirmed suspects, and hides the older documents of their keys.
    fn blame_confirmed<B: Batch>(&mut self, view: usize, batch: &mut B) -> Result<(), Unsent> {
        let table = &self.tables[view];
        let mut without_tombstone = 0_usize;
        for suspect in std::mem::take(&mut self.suspects[view].confirmed) {
            let place = &suspect.place;
            if let Sent::Row { tombstone } = &suspect.sent {
                if suspect.oversized.is_some() {
                    suspect.dead_letter().reject(batch)?;
                } else {
                    self.rejections[view].add(suspect.dead_letter(), place, batch)?;
                }
                let Some(body) = tombstone else { continue };
                match self.attempt(table, place, body) {
                    Ok(()) => continue,
                    Err(Trouble::RowsRejected(..)) => {}
                    Err(trouble) => return Err(self.explain(trouble, view, place)),
                }
            }
            self.require_absent(&suspect, view)?;
            without_tombstone += 1;
        }
        if without_tombstone > 0 {
            self.client.host().log(
                Level::Warn,
                "turbopuffer rejected the tombstones of rejected rows, whose keys have no documents to hide",
                &[("view", &table.view), ("rows", &without_tombstone.to_string())],
            );
        }
        Ok(())
    }

    /// Fails unless it is certain that a rejected tombstone had no document to hide.
    fn require_absent(&self, suspect: &Suspect, view: usize) -> Result<(), Unsent> {
        let table = &self.tables[view];
        let place = &suspect.place;
        let query = json!({
            "rank_by": ["id", "asc"],
            "filters": ["And", [
                ["id", "Eq", suspect.id],
                ["deleted", "Eq", false],
                ["mz_timestamp", "Lt", suspect.timestamp],
            ]],
            "limit": 1,
            "consistency": { "level": "strong" },
        });
        let ask = || self.client.query_by_key(&place.name, &query).parse();
        let found: Result<Found<Vec<IgnoredAny>>, _> = self.with_retries(table, ask);
        let outcome = match found {
            Ok(found) if found.rows.is_empty() => return Ok(()),
            Ok(_) => "so readers still see its old document",
            Err(trouble)
                if matches!(trouble, Trouble::BadRequest(_)) || trouble.is_unexplained() =>
            {
                "and a lookup of its key too, so readers may still see its old document"
            }
            Err(trouble) => return Err(unsent(trouble, view, place)),
        };
        let message = format!(
            "turbopuffer rejected the tombstone of a deleted or rejected row of view `{}` in \
             namespace `{}`, {outcome}",
            table.view, place.name
        );
        Err(Error::permanent("tombstone-rejected", message)
            .advise(
                "Run `mz-wasm-sink dlq show` for the row, fix the cause and restart the sink, or \
                 run `mz-wasm-sink resnapshot` to load the view into a new namespace",
            )
            .into())
    }
}

//! Sends the rows of a batch. It splits them by size, keeps several requests in flight, and sends
//! single items again.
//!
//! The batch is netted: it has each key only once. So the order in which requests arrive does not
//! matter.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::rc::Rc;
use std::sync::Arc;

use mz_sink_guest::convergent::{Place, RejectedRow, Rejections, Unsent};
use mz_sink_guest::requests::{InFlight, RequestLoop, Requests, Split};
use mz_sink_guest::routing::INVALID_DESTINATION;
use mz_sink_guest::row_loss::Tally;
use mz_sink_guest::throttle::{Round, Throttle, is_throttling};
use mz_sink_guest::wording::mismatch;
use mz_sink_guest::{Batch, Chunk, Clock, Error, Exchange, Failure, Http, Log, Op};

use crate::answer::{Outcome, Stop, is_stored, keep_for_failure, outcomes};
use crate::client::{Client, Quotable, Refusal, Trouble, answered};
use crate::config::{Config, RefusedRows};
use crate::destinations::{Destinations, Located};
use crate::fields::Table;
use crate::lines::{self, Kind, Routed};
use crate::readers::rows_alias;
use crate::requests::segment;

/// The maximum number of bytes pulled at once: enough for large requests, and small compared with a
/// guest's memory.
const MAX_PULL_BYTES: u32 = 4 << 20;

/// How often changes are sent again in one write when the server is overloaded. After that, the host
/// waits, and tries the whole batch again.
const MAX_ATTEMPTS: u32 = 8;

/// The limit on attempts when it is unknown whether the rows were processed. It is lower, because
/// each attempt can take as long as `timeout_ms`.
const MAX_DOUBTFUL_ATTEMPTS: u32 = 3;

/// The longest pause for a batch that is cheap to repeat. The host makes longer ones.
const MAX_PAUSE_MS: u32 = 5_000;

/// The query of a bulk request. `filter_path` omits the unused bulk of the response.
const ANSWER: &str = "require_alias=true&filter_path=errors,items.*.status,items.*.error.type,items.*.error.reason,\
     items.*.error.index,items.*.error.caused_by.reason";

/// Rows of one chunk that must be sent.
pub(crate) struct Work {
    routed: Rc<Routed>,
    rows: Vec<u32>,
    kind: Kind,
    /// How often they were sent already.
    attempts: u32,
    /// The same in each attempt, so that the host recognises a repeated request.
    written_at_ms: u64,
    /// The body of their next request, or empty until it is encoded.
    body: Vec<u8>,
}

impl Work {
    fn new(routed: Rc<Routed>, rows: Vec<u32>, kind: Kind, written_at_ms: u64) -> Self {
        Self {
            routed,
            rows,
            kind,
            attempts: 0,
            written_at_ms,
            body: Vec::new(),
        }
    }

    fn view(&self) -> usize {
        self.routed.chunk.view()
    }

    /// Says for each row whether it is sent as a tombstone.
    fn tombstones(&self) -> impl ExactSizeIterator<Item = bool> {
        (self.rows.iter()).map(|row| self.kind.is_tombstone(&self.routed.chunk, *row as usize))
    }
}

impl Split for Work {
    fn split_off(&mut self, at: usize) -> Self {
        Self {
            routed: self.routed.clone(),
            rows: self.rows.split_off(at),
            body: Vec::new(),
            ..*self
        }
    }
}

/// The writes of one batch.
pub(crate) struct Sending<'a, H: Http> {
    client: &'a Client<H>,
    tables: &'a [Table],
    /// One for each view; `None` when the batch must not have rows for it.
    places: &'a [Option<Place>],
    config: &'a Config,
    /// The rejected rows, by view index.
    rejections: Vec<Rejections>,
    /// The size limit of a request with several rows. It is lowered when the server responds with
    /// 413.
    max_bytes: usize,
    destinations: Destinations<'a, H>,
    requests: Requests<'a, H, Work, H::Exchange>,
    /// Measured on the last request, so that the next one is allocated with the right size.
    bytes_per_row: usize,
    /// Whether each view's tombstones skip its pipeline, once the batch has had one.
    skips_pipeline: BTreeMap<usize, bool>,
}

impl<'a, H: Http + Clock + Log, B: Batch> RequestLoop<'a, H, B> for Sending<'a, H> {
    type Job = Work;
    type Pending = H::Exchange;
    type Error = Unsent;

    fn requests(&mut self) -> &mut Requests<'a, H, Work, H::Exchange> {
        &mut self.requests
    }

    /// Encodes the next request while the others are in flight, and halves it until it fits.
    fn next_job(&mut self, batch: &mut B) -> Result<Option<Work>, Unsent> {
        while let Some(mut work) = self
            .requests
            .waiting
            .pop_front_if(|work| work.body.is_empty())
        {
            let skips_pipeline = self.skips_pipeline(&work)?;
            let table = &self.tables[work.view()];
            let rows = work.rows.len();
            let capacity = self.bytes_per_row * rows * 9 / 8 + 1024;
            let body = lines::body(
                table,
                &work.routed,
                &work.rows,
                work.kind,
                skips_pipeline,
                work.written_at_ms,
                capacity,
            )?;
            let bytes = body.len();
            if bytes > self.max_bytes && rows > 1 {
                self.requests.split(work, rows / 2);
            } else if bytes > self.config.max_request_bytes as usize {
                // The server's own limit is not known exactly, so a smaller row is always tried.
                let why = format!(
                    "the row needs a request of {bytes} bytes, but `max_request_bytes` is {}",
                    self.config.max_request_bytes
                );
                self.refuse(&work, work.rows[0], ("row-too-large", &why), None, batch)?;
            } else if let Some(bytes_per_row) = bytes.checked_div(rows) {
                self.bytes_per_row = bytes_per_row;
                work.body = body;
                self.requests.waiting.push_front(work);
            }
        }
        Ok(self.requests.pop_ready())
    }

    fn start(&mut self, work: &mut Work) -> Result<Option<(H::Exchange, usize)>, Unsent> {
        let path = self.bulk_path(work)?;
        let bytes = work.body.len();
        let body = std::mem::take(&mut work.body);
        let exchange = self.client.start("POST", &path, body);
        Ok(Some((exchange.map_err(Trouble::of_idempotent)?, bytes)))
    }

    fn receive(
        &mut self,
        request: InFlight<Work, H::Exchange>,
        batch: &mut B,
    ) -> Result<(), Unsent> {
        let work = request.job;
        let round = request.round;
        let bytes = request.bytes;
        let view = work.view();
        let response = match answered(request.pending.wait(), Quotable::HoldsRows) {
            Ok(response) => response,
            Err(Trouble::Refused(Refusal { status: 413, .. })) if work.rows.len() > 1 => {
                // The server, or a proxy before it, has a lower limit.
                self.max_bytes = (bytes / 2).max(1);
                self.requests.waiting.push_front(work);
                return Ok(());
            }
            Err(Trouble::Refused(Refusal { status: 413, .. })) => {
                let why = format!("the server rejected a request of {bytes} bytes as too large");
                return self.refuse(&work, work.rows[0], ("row-too-large", &why), None, batch);
            }
            Err(Trouble::NotProcessed(failure))
                if failure.code == "rate-limited"
                    || (failure.code != "http-limit" && self.is_snapshot()) =>
            {
                return self.again(work, round, failure, MAX_ATTEMPTS);
            }
            // Resending is safe, because each row has an external version.
            Err(Trouble::MaybeProcessed(failure)) => {
                return self.again(work, round, failure, MAX_DOUBTFUL_ATTEMPTS);
            }
            Err(trouble) => return Err(trouble.of_idempotent().into()),
        };
        let table = &self.tables[view];
        let host = self.client.host();
        let skips = self.skips_pipeline.get(&view) == Some(&true);
        let mut judged = outcomes(&response, work.tombstones(), skips, table, host);
        let is_refused = matches!(judged, Err(Stop::Trouble(Trouble::Refused(_))));
        if skips && is_refused && self.pipeline_accepts_tombstone(&work)? {
            judged = outcomes(&response, work.tombstones(), false, table, host);
        }
        let outcomes = match judged {
            Ok(None) => {
                self.stored(&work, &work.rows, batch);
                self.requests.throttle.succeeded();
                return Ok(());
            }
            Ok(Some(outcomes)) => outcomes,
            Err(Stop::Missing) => return Err(Unsent::Missing(view)),
            Err(Stop::Trouble(Trouble::MaybeProcessed(failure))) => {
                return self.again(work, round, failure, MAX_DOUBTFUL_ATTEMPTS);
            }
            Err(Stop::Trouble(trouble)) => return Err(trouble.of_idempotent().into()),
        };
        let mut left = Vec::new();
        let mut last = None;
        for (&row, outcome) in work.rows.iter().zip(outcomes) {
            match outcome {
                Outcome::Done => self.stored(&work, &[row], batch),
                Outcome::Again(failure) => {
                    left.push(row);
                    last = Some(failure);
                }
                Outcome::Refused {
                    message,
                    server_message,
                } => {
                    let why = ("refused", &*message);
                    self.refuse(&work, row, why, Some(server_message), batch)?;
                }
            }
        }
        match last {
            Some(failure) => self.again(Work { rows: left, ..work }, round, failure, MAX_ATTEMPTS),
            None => {
                self.requests.throttle.succeeded();
                Ok(())
            }
        }
    }
}

impl<'a, H: Http + Clock + Log> Sending<'a, H> {
    pub(crate) fn new(
        client: &'a Client<H>,
        tables: &'a [Table],
        places: &'a [Option<Place>],
        config: &'a Config,
        destinations: Destinations<'a, H>,
    ) -> Self {
        let throttle = Arc::new(Throttle::new(config.requests_in_flight as usize));
        Sending {
            client,
            tables,
            places,
            config,
            rejections: tables
                .iter()
                .map(|table| Rejections::new(&table.view, config.on_rejected_snapshot))
                .collect(),
            max_bytes: config.max_request_bytes as usize,
            destinations,
            requests: Requests::new(client.host(), throttle, usize::MAX),
            bytes_per_row: 0,
            skips_pipeline: BTreeMap::new(),
        }
    }

    fn bulk_path(&self, work: &Work) -> Result<String, Unsent> {
        let view = work.view();
        let place = self.places[view].as_ref().ok_or(Unsent::Missing(view))?;
        Ok(format!(
            "/{}/_bulk?{ANSWER}",
            segment(&rows_alias(&place.name))
        ))
    }

    /// Sends a tombstone of `work` again, through the pipeline that it has skipped. If it passes, the
    /// pipeline does not refuse everything. Its version keeps it from changing a stored document.
    fn pipeline_accepts_tombstone(&self, work: &Work) -> Result<bool, Unsent> {
        let Some(at) = work.tombstones().position(|is_tombstone| is_tombstone) else {
            return Ok(false);
        };
        let table = &self.tables[work.view()];
        let row = &work.rows[at..=at];
        let body = lines::body(
            table,
            &work.routed,
            row,
            work.kind,
            false,
            work.written_at_ms,
            0,
        )?;
        let response = (self.client.start("POST", &self.bulk_path(work)?, body))
            .and_then(|exchange| answered(exchange.wait(), Quotable::HoldsRows));
        Ok(is_stored(&response.map_err(Trouble::of_idempotent)?))
    }

    fn skips_pipeline(&mut self, work: &Work) -> Result<bool, Error> {
        let view = work.view();
        if let Some(place) = &self.places[view]
            && let Entry::Vacant(entry) = self.skips_pipeline.entry(view)
            && work.tombstones().any(|is_tombstone| is_tombstone)
        {
            let settings = &self.config.settings;
            entry.insert(self.client.can_skip_pipeline(&place.name, settings)?);
        }
        Ok(self.skips_pipeline.get(&view) == Some(&true))
    }

    /// Starts to send all rows of a batch.
    pub(crate) fn push_all<B: Batch>(&mut self, batch: &mut B) -> Result<(), Unsent> {
        while let Some(chunk) = batch.next(self.pull_bytes())? {
            let rows = (0..chunk.len() as u32).collect();
            self.push(chunk, rows, batch)?;
        }
        Ok(())
    }

    /// Starts to send some rows of a chunk.
    pub(crate) fn push<B: Batch>(
        &mut self,
        chunk: Chunk,
        rows: Vec<u32>,
        batch: &mut B,
    ) -> Result<(), Unsent> {
        let view = chunk.view();
        let table = self.tables.get(view);
        let table = table.filter(|table| table.columns.len() == chunk.columns().len());
        let table = table.ok_or_else(|| mismatch(&view.to_string()))?;
        if let Some(place) = self.places[view].as_ref()
            && !table.has_partitions()
        {
            self.destinations.touch(view, &place.name, place.is_new)?;
        }
        let (routed, rows) = self.route(chunk, rows, Kind::Change, batch)?;
        let mut rows = with_key(table, &routed.chunk, rows, batch)?;
        if self.postpones_tombstones(view, batch) {
            rows.retain(|row| routed.chunk.op(*row as usize) == Op::Put);
        }
        let has_arrived =
            |oldest: &InFlight<_, H::Exchange>| oldest.pending.poll_response(0) == Some(true);
        while self.requests.in_flight.front().is_some_and(has_arrived) {
            self.advance(batch)?;
        }
        let now_ms = self.client.host().now_ms();
        let mut work = Work::new(routed, rows, Kind::Change, now_ms);
        self.note_aliases(&mut work, batch)?;
        self.submit(work, batch)
    }

    /// Finds the partitions of `rows`, and returns the rows that have one. A tombstone needs no new partition.
    fn route<B: Batch>(
        &mut self,
        chunk: Chunk,
        mut rows: Vec<u32>,
        kind: Kind,
        batch: &mut B,
    ) -> Result<(Rc<Routed>, Vec<u32>), Error> {
        let route = self.tables[chunk.view()].route.as_ref();
        let mut partitions = Vec::new();
        if let Some(route) = route.filter(|route| route.has_partitions()) {
            partitions.resize(chunk.len(), None);
            for row in rows.iter().map(|row| *row as usize) {
                let is_put = !kind.is_tombstone(&chunk, row);
                match self.destinations.locate(route, &chunk, row, is_put)? {
                    Located::Partition(index) => partitions[row] = Some(index),
                    Located::Impossible(why) if is_put => {
                        self.stop_if_asked(chunk.view(), &why.text())?;
                        batch.reject(chunk.position(row), &why.code, &why.text())?;
                    }
                    Located::Impossible(_) | Located::Nowhere => {}
                }
            }
            rows.retain(|row| partitions[*row as usize].is_some());
        }
        Ok((Rc::new(Routed { chunk, partitions }), rows))
    }

    /// Notes the filtered aliases that the puts of `work` need, and refuses those that can have none.
    fn note_aliases<B: Batch>(&mut self, work: &mut Work, batch: &mut B) -> Result<(), Unsent> {
        let route = self.tables[work.view()].route.as_ref();
        let Some(route) = route.filter(|route| !route.has_partitions()) else {
            return Ok(());
        };
        for row in std::mem::take(&mut work.rows) {
            let chunk = &work.routed.chunk;
            if chunk.op(row as usize) == Op::Put
                && let Some(why) = self.destinations.note_alias(route, chunk, row as usize)?
            {
                self.refuse(work, row, (INVALID_DESTINATION, &why.text()), None, batch)?;
            } else {
                work.rows.push(row);
            }
        }
        Ok(())
    }

    /// Fails if a refused row stops the sink.
    fn stop_if_asked(&self, view: usize, why: &str) -> Result<(), Error> {
        match self.config.refused_rows {
            RefusedRows::Reject => Ok(()),
            RefusedRows::Stop => Err(row_refused(&self.tables[view], why)),
        }
    }

    /// Whether a view's tombstones wait for [`Self::finish`]. A resync changes the index that readers
    /// search, so it must remove nothing before it is known how much of it is rejected.
    fn postpones_tombstones(&self, view: usize, batch: &impl Batch) -> bool {
        let place = self.places.get(view).and_then(Option::as_ref);
        place.is_some_and(|place| !place.is_new) && batch.is_resync(view)
    }

    /// Waits until each row that was pushed is written or rejected.
    pub(crate) fn settle<B: Batch>(&mut self, batch: &mut B) -> Result<(), Unsent> {
        self.drain(batch)?;
        for rejections in &mut self.rejections {
            rejections.flush(batch)?;
        }
        Ok(())
    }

    /// Writes the postponed tombstones, and returns the batch's destinations. Call
    /// [`Self::settle`] first.
    pub(crate) fn finish<B: Batch>(
        mut self,
        batch: &mut B,
        tally: &Tally,
    ) -> Result<Destinations<'a, H>, Unsent> {
        tally.for_each_removal(batch, self.pull_bytes(), |chunk, mut rows, batch| {
            let table = &self.tables[chunk.view()];
            rows.retain(|row| lines::id(table, &chunk, *row).is_some());
            let now_ms = self.client.host().now_ms();
            let (routed, rows) = self.route(chunk, rows, Kind::Hide, batch)?;
            self.submit(Work::new(routed, rows, Kind::Hide, now_ms), batch)
        })?;
        self.drain(batch)?;
        Ok(self.destinations)
    }

    fn pull_bytes(&self) -> u32 {
        // JSON is at most about twice as large as columns.
        (self.config.max_request_bytes / 2).min(MAX_PULL_BYTES)
    }

    fn stored(&mut self, work: &Work, rows: &[u32], batch: &mut impl Batch) {
        let chunk = &work.routed.chunk;
        // This restarts the host's idle timeout, for which one row suffices.
        batch.acknowledge(chunk.position(rows[0] as usize), 1);
        self.rejections[chunk.view()].accepted();
        let Some(place) = &self.places[chunk.view()] else {
            return;
        };
        for row in rows.iter().map(|row| *row as usize) {
            let index = work.routed.partition(row).unwrap_or(&place.name);
            let is_tombstone = work.kind.is_tombstone(chunk, row);
            self.destinations
                .count(index, chunk.timestamps()[row], is_tombstone);
        }
    }

    /// Whether a failure of this batch would restart a snapshot.
    fn is_snapshot(&self) -> bool {
        self.places.iter().flatten().any(|place| place.is_new)
    }

    /// Sends rows again after a pause, with fewer requests in flight.
    fn again(
        &mut self,
        mut work: Work,
        round: Round,
        failure: Failure,
        attempts: u32,
    ) -> Result<(), Unsent> {
        let is_brief =
            work.attempts < attempts && failure.retry_after_ms.unwrap_or(0) <= MAX_PAUSE_MS;
        // Repeating the batch would use the same quota again, or pay for its embeddings again.
        let is_costly = self.is_snapshot()
            || (is_throttling(&failure) && self.requests.throttle.has_succeeded())
            || !self.tables[work.view()].embedders.is_empty();
        if !is_brief && !is_costly {
            return Err(Error::Retryable(failure).into());
        }
        work.attempts += 1;
        Ok(self.requests.retry(work, round, &failure)?)
    }

    /// Rejects a row, with a category and a message, and hides the older document of its key. An index
    /// that is being loaded has none.
    fn refuse<B: Batch>(
        &mut self,
        work: &Work,
        row: u32,
        (category, message): (&'static str, &str),
        server_message: Option<String>,
        batch: &mut B,
    ) -> Result<(), Unsent> {
        if work.kind != Kind::Change || self.config.refused_rows == RefusedRows::Stop {
            server_message.inspect(|text| keep_for_failure(self.client.host(), text));
            return Err(row_refused(&self.tables[work.view()], message).into());
        }
        let position = work.routed.chunk.position(row as usize);
        let view = work.view();
        let place = self.places.get(view).and_then(Option::as_ref);
        match server_message.zip(place) {
            Some((server_message, place)) => {
                let row = RejectedRow {
                    position,
                    category,
                    message: message.into(),
                    server_message,
                };
                self.rejections[view].add(row, place, batch)?;
            }
            None => batch.reject(position, category, message)?,
        }
        if place.is_some_and(|place| !place.is_new) && !self.postpones_tombstones(view, batch) {
            let now_ms = self.client.host().now_ms();
            let hide = Work::new(work.routed.clone(), vec![row], Kind::Hide, now_ms);
            self.requests.waiting.push_back(hide);
        }
        Ok(())
    }
}

/// Rejects the rows with a null in their key, because they have no id. Returns the others.
fn with_key<B: Batch>(
    table: &Table,
    chunk: &Chunk,
    all: Vec<u32>,
    batch: &mut B,
) -> Result<Vec<u32>, Error> {
    let mut rows = Vec::with_capacity(all.len());
    let key = table.key.iter().copied();
    let columns = chunk.columns();
    let nullable: Vec<_> = key.filter(|at| columns[*at].has_nulls()).collect();
    for row in all.into_iter().map(|row| row as usize) {
        if let Some(at) = nullable.iter().find(|at| columns[**at].is_null(row)) {
            let why = format!(
                "the key column `{}` of `{}` is NULL, so the row has no document id; replace NULL \
                     in the view, for example with COALESCE",
                table.columns[*at].name, table.view
            );
            batch.reject(chunk.position(row), "null-key", &why)?;
        } else {
            rows.push(row as u32);
        }
    }
    Ok(rows)
}

fn row_refused(table: &Table, why: &str) -> Error {
    let message = format!("a row was rejected in view `{}`: {why}", table.view);
    Error::permanent("row-refused", message)
}

//! Reads what `resend` selects. This takes no claim, so a worker keeps delivering meanwhile.

use std::io;

use mz_sink_core::catalog::ResolvedObject;
use mz_sink_core::chunk::Chunk;
use mz_sink_core::decode::{Decoder, Fields};
use mz_sink_core::release::{Start, StreamError, resume_as_of};
use mz_sink_core::scan::Scan;
use mz_sink_core::session::{SessionConfig, SessionError};
use mz_sink_core::slice::Relation;
use mz_sink_core::types::{CLOSED, Envelope, Frontier, Op, Timestamp, View};
use mz_sink_replay::resend::{DuplicatedKeys, PeriodEvents, choose_view, key_line};
use mz_sink_replay::{ReplayError, condition};

use crate::cursor::{Consumer, Cursor, ReadPlan};
use crate::filtered::{Changes, is_history_lost, refusal, with_diffs};
use crate::open::open;
use crate::replay::ReplayFailure;
use crate::sink::Sink;
use crate::source::Source;
use crate::writer::Writer;

/// The rows or events that an operator wants to send again.
#[derive(Clone, Debug, Default)]
pub struct ResendRequest {
    /// The view's name, which a sink with one view does not need.
    pub view: Option<String>,
    /// The operator's [condition].
    pub condition: Option<String>,
    /// The first timestamp of the events. `None` selects current rows instead.
    pub since: Option<Timestamp>,
    /// The exclusive end of the events. The committed frontier always limits them.
    pub until: Option<Frontier>,
}

/// What [`select_for_resend`] has found besides the lines.
pub struct ResendSelection {
    /// The name of the view.
    pub view: String,
    /// The number of matching keys that were left out, because they are or were duplicated.
    pub duplicated_keys: usize,
}

/// Receives each selected row or event, as the line of a dead letter.
pub type VisitLine<'a> = &'a mut (dyn FnMut(String) -> io::Result<()> + Send);

impl From<StreamError> for ReplayFailure {
    fn from(error: StreamError) -> Self {
        Self::Replay(error.into())
    }
}

fn not_kept(error: io::Error) -> ReplayFailure {
    SessionError::Spill(error.to_string()).into()
}

/// Passes the selected rows or events to `visit`.
///
/// # Errors
/// Returns an error if the request does not fit the sink, or the view cannot be read at those times.
pub async fn select_for_resend(
    source: &mut impl Source,
    sink: &mut impl Sink,
    config: &SessionConfig,
    request: &ResendRequest,
    pairs_rows: bool,
    visit: VisitLine<'_>,
) -> Result<ResendSelection, ReplayFailure> {
    let opened = open(source, &mut Writer::new(sink, None), config).await;
    sink.close().await;
    let opened = opened?.ok_or(ReplayError::NothingCommitted)?;
    let index = choose_view(&opened.views, request.view.as_deref());
    let index = index.map_err(ReplayError::Request)?;
    let found = &opened.objects[index];
    let columns = Vec::from_iter(found.object.columns.iter().map(|(column, _)| &*column.name));
    let filter = (request.condition.as_ref()).map(|text| condition::predicate(text, &columns));
    let read = SelectionRead {
        config,
        found,
        view: &opened.views[index],
        pairs_rows,
        filter: filter.transpose().map_err(ReplayError::Request)?,
        frontier: (opened.found.frontier).ok_or(ReplayError::NothingCommitted)?,
    };
    let selected = match request.since {
        Some(since) => read.period(source, since, request.until, visit).await,
        None => read.current_rows(source, visit).await,
    };
    source.disconnect().await;
    let Err(ReplayFailure::Session(error)) = &selected else {
        return selected.map(|duplicated| ResendSelection {
            view: read.view.name.clone(),
            duplicated_keys: duplicated.omitted(),
        });
    };
    if request.since.is_some() && is_history_lost(error) {
        let earliest = (found.object.frontiers).map(|known| known.read.saturating_add(1));
        return Err(ReplayError::PeriodLost { earliest }.into());
    }
    Err(refusal(error).map_or_else(
        || error.clone().into(),
        |message| ReplayError::Request(message).into(),
    ))
}

struct SelectionRead<'a> {
    config: &'a SessionConfig,
    found: &'a ResolvedObject,
    view: &'a View,
    pairs_rows: bool,
    filter: Option<String>,
    frontier: Frontier,
}

impl<'a> SelectionRead<'a> {
    async fn plan(
        &self,
        source: &mut impl Source,
        config: &SessionConfig,
    ) -> Result<ReadPlan<'a>, SessionError> {
        if source.memory_budget().is_none() {
            return Ok(ReadPlan::whole(self.found, self.view, config));
        }
        ReadPlan::measure(source, self.found, self.view, config).await
    }

    /// Finds the keys that are duplicated at any time from `as_of` to `end`.
    async fn duplicated_keys(
        &self,
        source: &mut impl Source,
        as_of: Timestamp,
        end: Option<Frontier>,
    ) -> Result<DuplicatedKeys, ReplayFailure> {
        let mut duplicated = DuplicatedKeys::default();
        let key = self.view.key_names();
        let has_key = self.config.envelope == Envelope::Upsert || self.pairs_rows;
        let columns = self
            .view
            .key
            .iter()
            .map(|at| self.view.columns[*at].clone());
        let keys = View::with_key(&self.view.name, columns.collect(), &key);
        let Some(keys) = keys.filter(|_| has_key && !key.is_empty() && !self.found.proves(&key))
        else {
            return Ok(duplicated);
        };
        let relation = Relation::of_duplicates(&self.found.object, &key);
        let scan = Scan::new(relation, Start::SnapshotAt(as_of), end);
        let mut changes = Changes::new(&keys, |row: &Chunk| {
            duplicated.add(&keys, row);
            Ok::<_, ReplayFailure>(())
        });
        let mut cursor = Cursor::open(source, scan, None).await?;
        while cursor.step(&mut changes).await? {}
        Ok(duplicated)
    }

    async fn current_rows(
        &self,
        source: &mut impl Source,
        visit: VisitLine<'_>,
    ) -> Result<DuplicatedKeys, ReplayFailure> {
        let mut duplicated = DuplicatedKeys::default();
        let config = with_diffs(self.config);
        // Such a frontier cannot be read yet, but the view stays as it is until then.
        let is_ahead = self.frontier == CLOSED || self.found.awaits_refresh_at(self.frontier);
        let scan = if is_ahead {
            let plan = ReadPlan::whole(self.found, self.view, &config);
            (plan.with_filter(self.filter.clone())).scan(Start::Snapshot, None)
        } else {
            let last = resume_as_of(self.frontier);
            duplicated = (self.duplicated_keys(source, last, Some(self.frontier))).await?;
            let plan = self.plan(source, &config).await?;
            let start = Start::SnapshotAt(last);
            (plan.with_filter(self.filter.clone())).scan(start, Some(self.frontier))
        };
        let mut rows = Changes::new(self.view, |row: &Chunk| {
            if row.op(0) == Op::Delete || duplicated.omits(self.view, row) {
                return Ok(());
            }
            visit(key_line(&config.sink_id, self.view, row)).map_err(not_kept)
        });
        let mut cursor = Cursor::open(source, scan, None).await?;
        while !(is_ahead && rows.has_reached(0)) && cursor.step(&mut rows).await? {}
        Ok(duplicated)
    }

    async fn period(
        &self,
        source: &mut impl Source,
        since: Timestamp,
        until: Option<Frontier>,
        visit: VisitLine<'_>,
    ) -> Result<DuplicatedKeys, ReplayFailure> {
        let config = self.config;
        let end = until.unwrap_or(CLOSED).min(self.frontier);
        if since >= end {
            return Ok(DuplicatedKeys::default());
        }
        let start = Start::Resume(since);
        let end = (end != CLOSED).then_some(end);
        let has_condition = self.filter.is_some();
        let sink_id = &config.sink_id;
        let mut events = PeriodEvents::new(
            sink_id,
            self.view,
            config.envelope,
            self.pairs_rows,
            has_condition,
        );
        let mut plan = self.plan(source, config).await?;
        if has_condition {
            plan = plan.with_config(self.view, &with_diffs(config));
            plan = plan.with_filter(self.filter.clone());
            let mut changes = Changes::new(self.view, |change: &Chunk| {
                events.select(change);
                Ok::<_, ReplayFailure>(())
            });
            let mut cursor = Cursor::open(source, plan.scan(start, end), None).await?;
            while cursor.step(&mut changes).await? {}
            plan = plan.with_config(self.view, config).with_filter(None);
        }
        if events.is_empty() {
            return Ok(DuplicatedKeys::default());
        }
        let mut consumer = EventLines {
            read: self,
            decoder: None,
            duplicated: (self.duplicated_keys(source, resume_as_of(since), end)).await?,
            events,
            visit,
        };
        let mut cursor = Cursor::open(source, plan.scan(start, end), None).await?;
        while cursor.step(&mut consumer).await? {}
        let last = consumer.events.finish_timestamp();
        (last.into_iter().try_for_each(consumer.visit)).map_err(not_kept)?;
        Ok(consumer.duplicated)
    }
}

struct EventLines<'a, 'v> {
    read: &'a SelectionRead<'a>,
    decoder: Option<Decoder>,
    duplicated: DuplicatedKeys,
    events: PeriodEvents,
    visit: VisitLine<'v>,
}

impl Consumer for EventLines<'_, '_> {
    type Error = ReplayFailure;

    fn columns(&mut self, names: &[String], constant_time: Timestamp) -> Result<(), ReplayFailure> {
        let decoder = Decoder::new(self.read.view, self.read.config.envelope, names);
        let decoder = decoder.map_err(ReplayError::from)?;
        self.decoder
            .insert(decoder)
            .set_constant_time(constant_time);
        Ok(())
    }

    fn row(&mut self, row: &impl Fields) -> Result<(), ReplayFailure> {
        let decoder = self.decoder.as_ref().ok_or(StreamError::NoStart)?;
        let lines = self.events.accept(decoder, row, &mut self.duplicated)?;
        (lines.into_iter().try_for_each(&mut *self.visit)).map_err(not_kept)
    }
}

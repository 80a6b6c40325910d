//! Routes the rows and events of each view's connections.

use std::time::Duration;

use super::{Outcome, Phase, Reader};
use crate::chunk::Chunk;
use crate::decode::{Decoder, Fields};
use crate::duplicates::DuplicateKeys;
use crate::recovery::SinkSpec;
use crate::release::{Accepted, Role, StreamError};
use crate::scan::Scan;
use crate::session::command::{Notice, SourceEvent};
use crate::session::connection::{Connection, SourceError, Step};
use crate::session::key_watch::{KeyWatch, Output};
use crate::session::reservation::Reservation;
use crate::session::{Context, SessionConfig, SessionError};
use crate::slice::Size;
use crate::types::View;

/// How long the start timestamp of a [`Scan`]'s next subscription stays readable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Readable {
    Held,
    For(Duration),
    Lost,
}

/// The subscription of one view.
#[derive(Debug)]
pub(super) struct ViewStream {
    pub(super) connection: Connection,
    /// The response to the running size query, once its row has arrived.
    pub(super) size: Option<Size>,
    pub(super) scan: Option<Scan>,
    pub(super) watch: Option<KeyWatch>,
    /// The keys that are duplicated in the snapshot. They are stored outside the key watch, because
    /// the watch may end before the writer takes the snapshot.
    pub(super) duplicates: Option<DuplicateKeys>,
    /// The duplicated keys whose dead letters are not written yet.
    pub(super) violations: Option<Chunk>,
    /// The withheld rows whose dead letters are not written yet.
    pub(super) withheld: Option<Chunk>,
    /// The displaced rows that are not recorded yet.
    pub(super) displaced: Option<Chunk>,
    /// The duplicates of a routed view's own key that have no dead letters yet.
    pub(super) own_keys: Option<Chunk>,
    pub(super) reservation: Reservation,
    /// Whether the scan's next subscription is due to start, but has not requested its memory
    /// reservation yet.
    pub(super) is_due: bool,
    pub(super) readable: Readable,
    /// Whether the subscription is idle: since the last row arrived, an entire FETCH has returned
    /// no rows.
    pub(super) is_quiet: bool,
    /// The column names of the subscription's result.
    names: Vec<String>,
    decoder: Option<Decoder>,
}

impl ViewStream {
    pub(super) fn new(index: usize) -> Self {
        Self {
            connection: Connection::new(index),
            size: None,
            scan: None,
            watch: None,
            duplicates: None,
            violations: None,
            withheld: None,
            displaced: None,
            own_keys: None,
            reservation: Reservation::new(index),
            is_due: false,
            readable: Readable::Held,
            is_quiet: false,
            names: Vec::new(),
            decoder: None,
        }
    }

    pub(super) fn disconnect(&mut self, cx: &mut Context) {
        self.connection.disconnect(cx);
        self.reservation.release(cx);
        self.is_due = false;
        if let Some(watch) = self.watch.take() {
            watch.stop(cx);
        }
        self.violations = None;
        self.withheld = None;
        self.displaced = None;
        self.own_keys = None;
        self.decoder = None;
        self.scan = None;
    }

    /// Returns the decoder for the columns of the subscription's result.
    fn decoder(
        &mut self,
        view: &View,
        config: &SessionConfig,
        spec: &SinkSpec,
    ) -> Result<&Decoder, StreamError> {
        match &mut self.decoder {
            Some(decoder) => Ok(decoder),
            empty => {
                let mut decoder = Decoder::new(view, config.envelope, &self.names)?;
                decoder.marks_violations = spec.marks_key_violations;
                Ok(empty.insert(decoder))
            }
        }
    }

    /// Returns whether rows are waiting for the key watch.
    pub(super) fn is_blocked(&self) -> bool {
        self.watch.as_ref().is_some_and(KeyWatch::is_blocked)
    }
}

impl Reader {
    /// Returns the index of the first of the two connections that a view's key watch uses.
    pub(super) fn watch_connection(&self, view: usize) -> usize {
        self.streams.len() + 1 + 2 * view
    }

    /// Returns the view that a connection belongs to, or `None` for the side connection.
    pub(super) fn view_of(&self, connection: usize) -> Option<usize> {
        let watch = connection.checked_sub(self.watch_connection(0));
        Some(watch.map_or(connection, |offset| offset / 2))
            .filter(|view| *view < self.streams.len())
    }

    pub(super) fn handle_view_event(
        &mut self,
        view: usize,
        connection: usize,
        event: SourceEvent,
        cx: &mut Context,
    ) -> Result<Outcome, SourceError> {
        let stream = &mut self.streams[view];
        let cluster = self.config.cluster.as_deref();
        if connection != view {
            if let Some(watch) = &mut stream.watch {
                watch.handle(connection, event, cluster, cx)?;
            }
            self.drain_watch(view, cx)?;
            return Ok(Outcome::Nothing);
        }
        self.retries.was_connected |= matches!(event, SourceEvent::Connected(Ok(())));
        let mut step = stream.connection.handle(event, cluster, cx);
        if matches!(self.phase, Phase::Resolving(_)) {
            return self.resolve(view, step, cx);
        }
        if matches!(self.phase, Phase::Sizing(..)) {
            self.sizing_step(view, step, cx)?;
            return Ok(Outcome::Nothing);
        }
        if let Some(scan) = &mut stream.scan {
            step = scan.handle(step, stream.names.len(), &mut stream.connection, cx);
        }
        match step? {
            Step::NextPiece(progress) => {
                self.open_piece(view, cx);
                if let Some(row) = progress {
                    self.watch_or_accept(view, &row, cx)?;
                    self.drain_watch(view, cx)?;
                }
            }
            Step::Ended => {
                stream.reservation.release(cx);
                if stream.watch.is_some() {
                    self.drain_watch(view, cx)?;
                } else {
                    self.end_if_drained(view, cx)?;
                }
            }
            Step::Quiet => self.quiet(view, cx),
            _ => {}
        }
        Ok(Outcome::Nothing)
    }

    /// Handles rows from the FETCH that is running on `connection`.
    pub(in crate::session) fn handle_rows<R: Fields>(
        &mut self,
        connection: usize,
        names: &[String],
        rows: impl IntoIterator<Item = R>,
        cx: &mut Context,
    ) -> Outcome {
        if connection == self.spec.connections(&self.config) {
            let load = self.loads.current.as_mut();
            match load.map_or(Ok(0), |load| load.handle_rows(names, rows, cx)) {
                Ok(changes) => self.backlog.count_changes(changes),
                Err(error) => return self.load_failed(error, cx),
            }
            return Outcome::Nothing;
        }
        let Some(view) = self.view_of(connection) else {
            return Outcome::Nothing;
        };
        let stream = &mut self.streams[view];
        let mut rows = rows.into_iter().peekable();
        let handled = if connection != view {
            let Some(watch) = &mut stream.watch else {
                return Outcome::Nothing;
            };
            rows.try_for_each(|row| Ok(watch.handle_row(connection, &row)?))
        } else if let (Phase::Sizing(..), Some(row)) = (&self.phase, rows.peek()) {
            stream.size = Size::parse(row);
            Ok(())
        } else if rows.peek().is_some() && stream.connection.accepts_row() {
            stream.is_quiet = false;
            if stream.names != names {
                stream.names = names.to_vec();
                stream.decoder = None;
            }
            rows.try_for_each(|row| {
                if self.streams[view]
                    .scan
                    .as_mut()
                    .is_some_and(|scan| scan.accepts(&row))
                {
                    self.watch_or_accept(view, &row, cx)?;
                }
                Ok(())
            })
        } else {
            Ok(())
        };
        match handled.and_then(|()| self.drain_watch(view, cx)) {
            Ok(()) => Outcome::Nothing,
            Err(error) => self.failed(view, error, cx),
        }
    }

    fn watch_or_accept(
        &mut self,
        view: usize,
        row: &impl Fields,
        cx: &mut Context,
    ) -> Result<(), SourceError> {
        let watch = self.streams[view].watch.as_mut();
        if watch.map_or(Ok(true), |watch| watch.passes(row))? {
            self.accept(view, row, Role::Change, cx)?;
        }
        Ok(())
    }

    /// Moves the rows that the key watch has finished checking into the backlog.
    fn drain_watch(&mut self, view: usize, cx: &mut Context) -> Result<(), SourceError> {
        loop {
            let stream = &mut self.streams[view];
            let Some(watch) = &mut stream.watch else {
                return Ok(());
            };
            if watch.take_deferred() {
                stream.duplicates = watch.duplicates();
                if let Some((load, keys)) =
                    self.loads.current.as_mut().zip(stream.duplicates.as_ref())
                {
                    load.omit(view, keys);
                }
                self.open_piece(view, cx);
                continue;
            }
            match watch.pop(&stream.names, stream.connection.is_ended(), cx) {
                Some(Output::Row(row, role)) => self.accept(view, &row, role, cx)?,
                Some(Output::Replaced(row)) => {
                    self.accept(view, &row, Role::Withheld, cx)?;
                    if let Some(watch) = &mut self.streams[view].watch {
                        watch.set_ordinal(self.backlog.held[view].withheld_ordinal);
                    }
                }
                Some(Output::Violation(time, key)) => {
                    let delete = self.delete_of(view, time, &key)?;
                    self.report_violation(&delete, cx)?;
                }
                Some(Output::OwnKey(time, key)) => {
                    let delete = self.delete_of(view, time, &key)?;
                    self.report_own_key(&delete)?;
                }
                Some(Output::Withheld(row)) => {
                    let put = self.decode_aside(view, &row, row.withheld_ordinal())?;
                    self.report_violation(&put, cx)?;
                }
                Some(Output::Displaced(row)) => {
                    let put = self.decode_aside(view, &row, row.withheld_ordinal())?;
                    self.report_displaced(&put, cx);
                }
                None => return self.end_if_drained(view, cx),
            }
        }
    }

    /// Decodes a row for the dead-letter store. The row does not enter the backlog.
    fn decode_aside(
        &mut self,
        index: usize,
        row: &impl Fields,
        ordinal: u32,
    ) -> Result<Chunk, SourceError> {
        let view = &self.views[index];
        let broken = |error| stream_error(index, error, &self.config);
        let decoder = self.streams[index].decoder(view, &self.config, &self.spec);
        let decoder = decoder.map_err(broken)?;
        let mut chunk = Chunk::new(index as u32, view.columns.iter().map(|c| &c.ty));
        let decoded = decoder.decode(row, &mut chunk);
        decoded.map_err(|error| broken(StreamError::from(error).at(decoder, row)))?;
        chunk.timestamps[0] = self.letter_time(index, chunk.timestamps[0]);
        chunk.ordinals[0] = ordinal;
        Ok(chunk)
    }

    fn accept(
        &mut self,
        view: usize,
        row: &(impl Fields + ?Sized),
        role: Role,
        cx: &mut Context,
    ) -> Result<(), SourceError> {
        let broken = |error| stream_error(view, error, &self.config);
        let decoder = self.streams[view].decoder(&self.views[view], &self.config, &self.spec);
        let decoder = decoder.map_err(broken)?;
        let accepted = self.backlog.held[view].accept_as(role, decoder, row);
        match accepted.map_err(|error| broken(error.at(decoder, row)))? {
            Accepted::Nothing => {}
            Accepted::Held => self.backlog.count_changes(1),
            Accepted::Advanced(_) => {
                self.retries.has_worked = true;
                // Reset the retry budget only when all views have progressed. Otherwise a healthy
                // view would reset it forever while another view keeps failing.
                if self.backlog.held.iter().all(|held| held.closed().is_some()) {
                    self.retries.recovered();
                }
                self.update_letters(view, cx);
                self.has_advanced(view, cx);
            }
            Accepted::KeyViolation(chunk) => {
                self.report_violation(&chunk, cx)?;
                self.backlog.count_changes(1);
            }
        }
        Ok(())
    }

    /// Handles a FETCH that timed out without rows. This is normal for a scheduled view, which
    /// sends nothing between refreshes, not even progress.
    fn quiet(&mut self, view: usize, cx: &mut Context) {
        self.streams[view].is_quiet = true;
        if let Some(frontier) = self.closed()
            && self.objects[view].is_scheduled()
            && self.backlog.held[view].closed() == Some(frontier)
        {
            self.retries.recovered();
            cx.tell(Notice::AwaitingRefresh { frontier });
        }
    }

    fn end_if_drained(&mut self, view: usize, cx: &mut Context) -> Result<(), SourceError> {
        let is_drained = |stream: &ViewStream| stream.connection.is_ended() && !stream.is_blocked();
        if !is_drained(&self.streams[view]) {
            return Ok(());
        }
        self.update_letters(view, cx);
        if let Some(watch) = self.streams[view].watch.take() {
            watch.stop(cx);
        }
        self.backlog.held[view]
            .finish()
            .map_err(|error| stream_error(view, error, &self.config))?;
        self.has_advanced(view, cx);
        if self.streams.iter().all(is_drained) {
            self.disconnect(cx);
            self.phase = Phase::Ended;
        }
        Ok(())
    }
}

pub(in crate::session) fn stream_error(
    view: usize,
    error: StreamError,
    config: &SessionConfig,
) -> SourceError {
    let object = config.views[view].object.clone();
    match error {
        StreamError::Refreshed => SourceError::Temporary(SessionError::Refreshed(object)),
        error => SourceError::Final(SessionError::Stream { object, error }),
    }
}

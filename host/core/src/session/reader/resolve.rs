//! Resolves the configured names before reading, and checks them periodically while reading.
//!
//! ```text
//!   connect ──> look up all objects ──> ask for proved keys ──> wait for a hold ──> resolved
//! ```

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::{Outcome, Phase, Reader};
use crate::catalog::{
    BatchLookUp, CatalogError, Frontiers, LookUpResult, Names, ResolvedObject, Table,
};
use crate::classify::{self, ErrorClass, classify};
use crate::session::command::{CatalogRequest, CatalogResponse, Command, Notice, WatchedNames};
use crate::session::connection::{Connection, SourceError, Step};
use crate::session::{Context, KeyCheck, Now};
use crate::statements;
use crate::types::{Frontier, Timestamp, View};

/// The time between catalog polls, which check the objects' retained history and names.
const POLL_INTERVAL: Duration = Duration::from_secs(60);

/// How long to wait for a history hold before reading starts without it.
const HOLD_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug)]
pub(super) enum Resolving {
    Connecting,
    /// Reconnecting. The last catalog lookup is reused if the server turns out to be the same as
    /// before.
    Reconnecting,
    Environment,
    Cluster,
    Objects {
        cluster: String,
        look_up: Box<BatchLookUp>,
    },
    SharedLookUp,
    Keys,
    /// A run-once session is querying the current timestamp, which determines where it ends.
    Goal,
    Hold {
        until: Now,
    },
}

/// The catalog state that persists across lookups.
#[derive(Debug, Default)]
pub(super) struct Lookups {
    /// The id of the latest catalog request. Responses with any other id are stale.
    pub(super) request: u64,
    pub(super) next_poll: Option<Now>,
    pub(super) watched_names: WatchedNames,
    /// The driver's latest report of object names, or `None` once it has been checked. Each report
    /// is checked only once, because a report that is older than the last catalog lookup would
    /// otherwise trigger lookups endlessly.
    pub(super) unchecked_names: Option<Arc<Names>>,
    /// Whether the driver holds the history of some object.
    pub(super) is_holding: bool,
    /// Objects that this process has recently resolved. The session uses them instead of running
    /// its first catalog lookup.
    prefetched: Vec<ResolvedObject>,
    /// The notices that were already reported, so that a later lookup does not repeat them.
    reported: Vec<Notice>,
}

impl Lookups {
    fn report(&mut self, notice: Notice, cx: &mut Context) {
        if !self.reported.contains(&notice) {
            self.reported.push(notice.clone());
            cx.tell(notice);
        }
    }
}

/// Returns the notice for a configured `key` that Materialize has not proved, if it has proved another.
fn other_key(found: &ResolvedObject, key: &[String]) -> Option<Notice> {
    let is_unproved = !key.is_empty() && !found.proves(key);
    if !is_unproved {
        return None;
    }
    Some(Notice::OtherKeyProved {
        proved: found.proved_key()?,
        object: found.object.name(),
        key: key.to_vec(),
    })
}

impl Reader {
    pub(in crate::session) fn set_prefetched(&mut self, objects: Vec<ResolvedObject>) {
        self.lookups.prefetched = objects;
    }

    /// Returns the statements that the driver may pipeline on the connection with this index.
    pub(in crate::session) fn next_statements(&self, index: usize) -> Vec<String> {
        if let (0, Phase::Resolving(Resolving::Objects { look_up, .. })) = (index, &self.phase) {
            return look_up.next_queries();
        }
        let watches = self.streams.iter().flat_map(|stream| &stream.watch);
        let streams = self.streams.iter().map(|stream| &stream.connection);
        streams
            .chain([&self.side.connection])
            .chain(self.loads.current.iter().map(|load| &load.connection))
            .chain(watches.flat_map(|watch| watch.connections()))
            .find(|connection| connection.index() == index)
            .map_or_else(Vec::new, Connection::next_statements)
    }

    /// Advances the catalog lookup with the result of a step on a view's connection.
    pub(super) fn resolve(
        &mut self,
        view: usize,
        step: Result<Step, SourceError>,
        cx: &mut Context,
    ) -> Result<Outcome, SourceError> {
        let all_idle = self.are_streams_idle();
        let Phase::Resolving(state) = &mut self.phase else {
            return Ok(Outcome::Nothing);
        };
        if step.is_err() {
            self.lookups.prefetched.clear();
        }
        let is_ignored = match (&step, &mut *state) {
            // The query for the keys that Materialize has proved unique is optional if a key is
            // configured, so ignore its failure in that case.
            (Err(SourceError::Server(phase, error)), Resolving::Keys) => {
                !self.config.views[view].key.is_empty()
                    && classify(*phase, error.code.as_deref(), &error.message) == ErrorClass::Fatal
            }
            (Err(SourceError::Server(_, error)), Resolving::Objects { look_up, .. }) => {
                look_up.handle_error(error)
            }
            _ => false,
        };
        let step = if is_ignored {
            Step::Response(Table::default())
        } else {
            step?
        };
        let first = &mut self.streams[0].connection;
        match (&mut *state, step) {
            (Resolving::Connecting, Step::Idle)
                if all_idle && !self.lookups.prefetched.is_empty() =>
            {
                let results = self.lookups.prefetched.drain(..).map(Ok).collect();
                return self.looked_up(results, cx);
            }
            (Resolving::Connecting, Step::Idle) if all_idle && self.context.shares_catalog => {
                *state = Resolving::SharedLookUp;
                self.request(CatalogRequest::LookUp(self.spec.object_names()?), cx);
            }
            (Resolving::Connecting, Step::Idle) if all_idle => {
                first.query("SHOW cluster".into(), classify::Phase::SetUp, cx);
                *state = Resolving::Cluster;
            }
            (Resolving::Reconnecting, Step::Idle) if all_idle => {
                first.query(statements::ENVIRONMENT.into(), classify::Phase::SetUp, cx);
                *state = Resolving::Environment;
            }
            (Resolving::Environment, Step::Response(table)) => {
                if self.objects[0].is_from_server(&table, self.release) {
                    return Ok(self.hold_if_keys_known(cx));
                }
                self.look_up_again(cx);
            }
            (Resolving::Cluster, Step::Response(table)) => {
                let cluster = table.text(0, 0).unwrap_or_default().into();
                let look_up = Box::new(BatchLookUp::new(self.spec.object_names()?));
                first.query(look_up.query(), classify::Phase::SetUp, cx);
                *state = Resolving::Objects { cluster, look_up };
            }
            (Resolving::Objects { cluster, look_up }, Step::Response(table)) => {
                match look_up.handle(&table, cluster) {
                    None => first.query(look_up.query(), classify::Phase::SetUp, cx),
                    Some(mut results) => {
                        for found in results.iter_mut().flatten() {
                            found.release = self.release;
                        }
                        return self.looked_up(results, cx);
                    }
                }
            }
            (Resolving::Keys, Step::Response(plan)) => {
                self.objects[view].set_keys(&plan);
                return Ok(self.hold_if_keys_known(cx));
            }
            _ => {}
        }
        Ok(Outcome::Nothing)
    }

    fn are_streams_idle(&self) -> bool {
        let mut streams = self.streams.iter();
        streams.all(|stream| stream.connection.is_idle())
    }

    /// Validates a lookup result, and rejects an object that the session must not read or could not
    /// resume. A missing object is a temporary error if the sink follows replacements and has read
    /// the object before.
    fn admit(&self, view: usize, result: LookUpResult) -> Result<ResolvedObject, SourceError> {
        use CatalogError::{Ambiguous, Awaited, Dropped, QueryRefused, Unknown, UnknownInput};
        let known = self.objects.get(view).map(|known| known.object.name());
        let has_read = known.is_some() || self.context.prior.is_some();
        let waits = has_read && self.spec.follows(&self.config);
        let retry = |error: CatalogError| Err(SourceError::Temporary(error.into()));
        let found = match (result, known) {
            // While the view is missing, its unqualified name may resolve to a view in another
            // schema, as in a blue/green deployment. Wait until the original qualified name exists
            // again.
            (Ok(found), Some(known)) if waits && found.object.name() != known => {
                retry(Awaited(known))
            }
            (Err(Unknown(name) | Ambiguous { name, .. }), known) if waits => {
                retry(Awaited(known.unwrap_or(name)))
            }
            (Err(UnknownInput(input)), _) if waits => retry(Awaited(input)),
            (Err(Unknown(_)), Some(name)) | (Err(UnknownInput(name)), Some(_)) => {
                Err(Dropped(name).into())
            }
            // Retry if the query was denied, because a deployment may grant privileges shortly
            // after it creates an object that the query reads.
            (Err(QueryRefused(error)), known)
                if (waits || known.is_some()) && classify::is_denied(&error) =>
            {
                retry(QueryRefused(error))
            }
            (Err(QueryRefused(error)), Some(_)) if !classify::is_permanent(&error) => {
                retry(QueryRefused(error))
            }
            (Err(error), _) if error.is_temporary() => retry(error),
            (result, _) => Ok(result?.restrict(self.spec.allowed_objects.as_deref())?),
        }?;
        // Skip the index, timeline and retention checks for an object under a history hold. The
        // hold keeps the history of both the object and its indexes.
        if !self.spec.holds(&found, &self.config) {
            let object = &found.object;
            object.check_index()?;
            object.check_timeline(self.config.views.len())?;
            if !self.config.allow_short_retention {
                object.check_retention(&found.kind, self.config.commit_lag())?;
            }
        }
        Ok(found)
    }

    fn looked_up(
        &mut self,
        results: Vec<LookUpResult>,
        cx: &mut Context,
    ) -> Result<Outcome, SourceError> {
        let mut objects = Vec::new();
        for (view, result) in results.into_iter().enumerate() {
            let found = self.admit(view, result)?;
            let known = self.objects.get(view);
            self.retries.has_new_object |=
                known.is_some_and(|known| known.object.id != found.object.id);
            cx.tell(Notice::Resolved {
                object: found.object.name(),
                id: found.object.short_id().into(),
            });
            objects.push(found);
        }
        self.objects = objects;
        self.estimates.looked_up = cx.now;
        self.watch_names(cx);
        self.phase = Phase::Resolving(Resolving::Keys);
        for (view, found) in self.objects.iter().enumerate() {
            let is_trusted =
                self.spec.key_check == KeyCheck::Trust && !self.config.views[view].key.is_empty();
            if self
                .spec
                .relies_on_key(&self.config, &self.config.views[view])
                && !is_trusted
            {
                // The query refers to the object, so its errors are classified like the errors of a
                // DECLARE.
                let connection = &mut self.streams[view].connection;
                connection.query(found.keys_query(), classify::Phase::Declare, cx);
            }
        }
        Ok(self.hold_if_keys_known(cx))
    }

    fn hold_if_keys_known(&mut self, cx: &mut Context) -> Outcome {
        if !self.are_streams_idle() {
            return Outcome::Nothing;
        }
        self.report_once(cx);
        if self.context.is_once && self.goal.is_none() {
            self.side.hold_present(&self.objects, cx);
            self.phase = Phase::Resolving(Resolving::Goal);
            return Outcome::Nothing;
        }
        self.hold_history(cx)
    }

    pub(super) fn awaits_goal(&self) -> bool {
        matches!(self.phase, Phase::Resolving(Resolving::Goal))
    }

    pub(super) fn set_goal(&mut self, present: Timestamp, cx: &mut Context) -> Outcome {
        self.goal = Some(present.saturating_add(1));
        self.side.disconnect(cx);
        self.hold_history(cx)
    }

    /// Asks the driver to hold the objects' history. This happens before the epoch is claimed, so
    /// that the new hold overlaps the previous worker's hold.
    fn hold_history(&mut self, cx: &mut Context) -> Outcome {
        let held = self
            .objects
            .iter()
            .filter(|found| self.spec.holds(found, &self.config));
        let targets: Vec<_> = held.flat_map(ResolvedObject::hold_targets).collect();
        let was_holding = std::mem::replace(&mut self.lookups.is_holding, !targets.is_empty());
        if was_holding || self.lookups.is_holding {
            cx.push(Command::HoldHistory(targets));
        }
        if self.lookups.is_holding {
            let until = cx.now.saturating_add(HOLD_TIMEOUT);
            self.phase = Phase::Resolving(Resolving::Hold { until });
            return Outcome::Nothing;
        }
        self.phase = Phase::Resolved;
        Outcome::Resolved
    }

    /// Stops waiting for a history hold, because the driver has responded or the wait has timed
    /// out.
    pub(in crate::session) fn hold_settled(&mut self) -> Outcome {
        if !matches!(self.phase, Phase::Resolving(Resolving::Hold { .. })) {
            return Outcome::Nothing;
        }
        self.phase = Phase::Resolved;
        Outcome::Resolved
    }

    /// Emits notices about how each view's key and history are handled. Skips notices that were
    /// already emitted after an earlier catalog lookup.
    fn report_once(&mut self, cx: &mut Context) {
        for (found, view) in self.objects.iter().zip(&self.config.views) {
            let object = found.object.name();
            let held = self
                .spec
                .holds(found, &self.config)
                .then(|| Notice::HoldingHistory {
                    object: object.clone(),
                    recovery: self.forecast().after_expiry(),
                });
            let seen = found.view(view.name.as_deref(), &view.key, self.config.envelope);
            let key = seen.as_ref().map(View::own_key_names).unwrap_or_default();
            let key = if !self.spec.relies_on_key(&self.config, view) || key.is_empty() {
                None
            } else if found.proves(&key) {
                let is_inferred = view.key.is_empty();
                is_inferred.then_some(Notice::KeyInferred { object, key })
            } else if self.spec.key_check == KeyCheck::Trust {
                None
            } else if self.spec.watches_key(found, &key) {
                let is_default = self.spec.keeps_duplicated_keys;
                is_default.then_some(Notice::KeyWatched { object, key })
            } else {
                Some(Notice::KeyNotProved { object, key })
            };
            let schema = &self.spec.schema;
            let nulls = seen
                .ok()
                .and_then(|view| schema.columns.as_ref()?.null_warning(&view));
            let warnings = schema
                .text_form_warning(&found.object)
                .into_iter()
                .chain(nulls);
            let text = warnings.map(|warning| Notice::TextValues {
                object: found.object.name(),
                warning,
            });
            // A watched key is explained only once it has duplicates, which it may never have.
            let is_unwatched = matches!(key, Some(Notice::KeyNotProved { .. }));
            let other = if is_unwatched {
                other_key(found, &view.key)
            } else {
                None
            };
            for notice in held.into_iter().chain(key).chain(other).chain(text) {
                self.lookups.report(notice, cx);
            }
        }
    }

    /// Names the proved key of a `view` whose configured key has duplicates.
    pub(in crate::session) fn explain_duplicates(&mut self, view: usize, cx: &mut Context) {
        let found = self.objects.get(view).zip(self.config.views.get(view));
        if let Some(notice) = found.and_then(|(found, view)| other_key(found, &view.key)) {
            self.lookups.report(notice, cx);
        }
    }

    fn request(&mut self, request: CatalogRequest, cx: &mut Context) {
        self.lookups.request += 1;
        let id = self.lookups.request;
        cx.push(Command::Catalog { id, request });
    }

    /// Handles the response to a [`Command::Catalog`].
    pub(in crate::session) fn handle_catalog(
        &mut self,
        id: u64,
        response: CatalogResponse,
        committed: Option<Frontier>,
        cx: &mut Context,
    ) -> Outcome {
        if id != self.lookups.request {
            return Outcome::Nothing;
        }
        match response {
            CatalogResponse::LookedUp(results) => results
                .map_err(|error| SourceError::Server(classify::Phase::SetUp, error))
                .and_then(|results| self.looked_up(results, cx))
                .unwrap_or_else(|error| self.failed(0, error, cx)),
            CatalogResponse::Polled(frontiers, names) => {
                self.schedule_poll(cx);
                if committed.is_some() && self.side.is_idle() {
                    self.polled(&frontiers, &names, committed, cx);
                }
                Outcome::Nothing
            }
        }
    }

    pub(super) fn object_ids(&self) -> Vec<String> {
        let ids = self.objects.iter().flat_map(ResolvedObject::frontier_ids);
        ids.map(Into::into).collect()
    }

    pub(super) fn schedule_poll(&mut self, cx: &mut Context) {
        if self.context.shares_catalog {
            self.request(CatalogRequest::Poll(self.object_ids()), cx);
        } else {
            self.lookups.next_poll = Some(cx.now.saturating_add(POLL_INTERVAL));
        }
    }

    pub(super) fn polled(
        &mut self,
        frontiers: &BTreeMap<String, Frontiers>,
        names: &Names,
        committed: Option<Frontier>,
        cx: &mut Context,
    ) {
        if self.is_renamed(names) {
            self.look_up_again(cx);
            return;
        }
        for found in &self.objects {
            let frontiers = found.frontiers_in(frontiers);
            self.report_margin(found, frontiers, committed, cx);
        }
    }

    pub(super) fn report_margin(
        &self,
        found: &ResolvedObject,
        frontiers: Option<Frontiers>,
        committed: Option<Frontier>,
        cx: &mut Context,
    ) {
        // The history margin is how long the sink could be stopped without losing history. Do not
        // report it for an object under a hold, because the hold ends when the sink stops.
        if let Some((frontiers, committed)) = frontiers.zip(committed)
            && !self.spec.holds(found, &self.config)
        {
            let left = found.object.history_left(frontiers, committed);
            cx.tell(Notice::Margin {
                object: found.object.name(),
                margin_ms: left.clamp(i64::MIN.into(), i64::MAX.into()) as i64,
                is_low: left < self.config.commit_lag().as_millis() as i128,
            });
        }
    }
}

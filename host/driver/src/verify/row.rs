//! Looks one row up in its view and in the target, for `explain`. This takes no claim.
//!
//! ```text
//!   committed frontier ──> the target's rows ──> the view's rows at that frontier, and their changes
//! ```

use std::collections::{BTreeMap, HashMap, HashSet};
use std::time::{Duration, UNIX_EPOCH};

use mz_sink_compare::explanation::{CommitState, RowFacts};
use mz_sink_compare::{Form, PageError, Row};
use mz_sink_core::catalog::ResolvedObject;
use mz_sink_core::checkpoint::StoredPause;
use mz_sink_core::chunk::Chunk;
use mz_sink_core::release::{Start, resume_as_of};
use mz_sink_core::scan::Scan;
use mz_sink_core::session::SessionConfig;
use mz_sink_core::slice::Relation;
use mz_sink_core::statements;
use mz_sink_core::typed::ValueForm;
use mz_sink_core::types::{CLOSED, Envelope, Frontier, Timestamp, View};
use mz_sink_message::{Message, names};
use mz_sink_replay::resend::{Texts, canonical_key, choose_view, diff, texts};
use serde_json::json;

use super::view::query_write_frontier;
use super::{VerifyFailure, target};
use crate::cursor::Cursor;
use crate::filtered::{Changes, is_history_lost, refusal, with_diffs};
use crate::look_up::{connect, run};
use crate::open::{admit, inspect_any_environment};
use crate::sink::ReadBack;
use crate::source::Source;
use crate::writer::Writer;

/// The most rows or changes that the columns of a request may select.
const MAX_ROWS: usize = 10_000;

/// The number of rows in a page of the target.
const PAGE_ROWS: u32 = 1000;

/// How long to wait for the view to reach the present. Its source may be paused.
const PRESENT_TIMEOUT: Duration = Duration::from_secs(2);

/// The row that an operator asks about.
pub struct RowRequest {
    /// The view's name, which a sink with one view does not need.
    pub view: Option<String>,
    /// The values of the view's key, or of any columns if it has none.
    pub key: Texts,
    /// Whether the sink identifies its rows by their view's key.
    pub has_key: bool,
    /// Whether the sink declares `mz:reads-by-key`.
    pub reads_by_key: bool,
    /// Whether other writers have rows in the target, which may lack the key's columns.
    pub shares_target: bool,
}

/// The rows with one key, in the view and in the target.
pub struct FoundRow {
    /// The view, whose key is the requested columns.
    pub view: View,
    /// Whether the sink has further views.
    pub has_other_views: bool,
    /// The requested values, as the host prints them.
    pub key: Texts,
    /// The committed frontier.
    pub frontier: Option<Frontier>,
    /// The pause in the checkpoint, which may have ended.
    pub pause: Option<StoredPause>,
    /// How the target was read.
    pub listing: TargetListing,
    /// The view's current rows with all their columns, and their counts.
    pub view_rows: BTreeMap<Texts, u64>,
    /// The compared rows.
    pub facts: RowFacts,
    /// Decodes the rows of `facts`.
    pub form: Form,
}

/// What a read of the target has shown besides the requested rows.
#[derive(Default)]
pub struct TargetListing {
    /// The number of rows that the sink has returned.
    pub rows: u64,
    /// Whether the target drops rows by itself.
    pub may_expire: bool,
    /// Whether the target's row was dropped from the facts, because the host has masked a secret in it.
    pub is_masked: bool,
}

/// Finds the rows with the requested key.
///
/// # Errors
/// Returns an error if the request does not name a key, or the view or the target cannot be read.
pub async fn find_row(
    source: &mut impl Source,
    sink: &mut impl ReadBack,
    config: &SessionConfig,
    request: &RowRequest,
) -> Result<FoundRow, VerifyFailure> {
    let found = attempt(source, sink, config, request).await;
    sink.close().await;
    source.disconnect().await;
    found
}

async fn attempt(
    source: &mut impl Source,
    sink: &mut impl ReadBack,
    config: &SessionConfig,
    request: &RowRequest,
) -> Result<FoundRow, VerifyFailure> {
    let mut writer = Writer::new(sink, None);
    let inspection = inspect_any_environment(source, &mut writer, config).await?;
    let opened = admit(&inspection, &mut writer, config).await?;
    drop(writer);
    let views = (opened.as_ref()).map_or(&inspection.views, |opened| &opened.views);
    let index = choose_view(views, request.view.as_deref()).map_err(VerifyFailure::Request)?;
    let found = &inspection.objects[index];
    let mut key = request.key.clone();
    key.extend(destination(source, found, &views[index], config, request).await?);
    let keyed = keyed_view(&views[index], &key, request.has_key);
    let (view, key) = keyed.map_err(VerifyFailure::Request)?;
    let checkpoint = opened.as_ref().map(|opened| &opened.found);
    let loaded = checkpoint.filter(|checkpoint| {
        let mut recorded = checkpoint.views.iter();
        recorded.any(|then| then.name == view.name && !then.needs_snapshot)
    });
    let frontier = loaded.and_then(|checkpoint| checkpoint.frontier);

    let values = checkpoint.map_or(ValueForm::Text, ValueForm::of);
    let mut form = Form::with_values(&view, Envelope::Upsert, values, "[]")?;
    let mut target = None;
    let mut listing = TargetListing::default();
    let has_target = checkpoint.is_some_and(|checkpoint| checkpoint.frontier.is_some());
    if has_target {
        let lookup = (index as u32, &view, &key);
        match read_target(sink, lookup, values, request, &mut form).await {
            Ok((rows, listed)) => {
                target = Some(rows);
                listing = listed;
            }
            Err(VerifyFailure::NotReadable) => {}
            Err(failure) => return Err(failure),
        }
    }

    let mut relation = Relation::new(&found.object, &views[index], &with_diffs(config));
    relation.filter = Some(has_values(&key));
    let read = read_view(source, found, &view, relation, frontier).await;
    let (changes, commit) = read.map_err(blame_request)?;
    let mut counts = BTreeMap::<Texts, (Row, i64)>::new();
    for change in &changes {
        let entry = counts.entry(texts(&view, change, 0));
        entry.or_insert((form.of_chunk(change, 0), 0)).1 += diff(change);
    }
    let mut compared = HashMap::new();
    let mut view_rows = BTreeMap::new();
    for (values, (row, count)) in counts {
        if count > 0 {
            *compared.entry(row).or_default() += count.unsigned_abs();
            view_rows.insert(values, count.unsigned_abs());
        }
    }
    Ok(FoundRow {
        has_other_views: views.len() > 1,
        view,
        key,
        frontier,
        pause: checkpoint.and_then(|checkpoint| checkpoint.pause().cloned()),
        listing,
        view_rows,
        facts: RowFacts {
            has_key: request.has_key,
            view: compared,
            target,
            commit,
        },
        form,
    })
}

/// Returns the condition that a row has `values`.
fn has_values(values: &Texts) -> String {
    let columns = Vec::from_iter(values.keys().cloned());
    statements::has_key(&columns, &[values.values().cloned().collect()])
}

/// Replaces an error of Materialize that the requested values have caused, because it could quote them.
fn blame_request(failure: VerifyFailure) -> VerifyFailure {
    match &failure {
        VerifyFailure::Session(error) => refusal(error).map_or(failure, VerifyFailure::Request),
        _ => failure,
    }
}

/// Returns the values of the columns that choose the row's destination, if the request has only the
/// view's own key.
async fn destination(
    source: &mut impl Source,
    found: &ResolvedObject,
    view: &View,
    config: &SessionConfig,
    request: &RowRequest,
) -> Result<Texts, VerifyFailure> {
    let own = view.own_key_names();
    let has_own_key =
        own.len() == request.key.len() && own.iter().all(|name| request.key.contains_key(name));
    if view.joined == 0 || !request.has_key || !has_own_key {
        return Ok(Texts::new());
    }
    let (_, key) = keyed_view(view, &request.key, false).map_err(VerifyFailure::Request)?;
    let mut relation = Relation::new(&found.object, view, &with_diffs(config));
    relation.filter = Some(has_values(&key));
    let read = read_view(source, found, view, relation, None).await;
    // The read may have given up on a FETCH, which still occupies the connection.
    source.disconnect().await;
    connect(source, config.cluster.as_deref()).await?;
    let joined = view.key_names().split_off(own.len());
    let mut counts = BTreeMap::<Texts, i64>::new();
    for change in read.map_err(blame_request)?.0 {
        let mut values = texts(view, &change, 0);
        values.retain(|name, _| joined.contains(name));
        *counts.entry(values).or_default() += diff(&change);
    }
    counts.retain(|_, count| *count > 0);
    let problem = match counts.pop_first() {
        Some((values, _)) if counts.is_empty() => return Ok(values),
        Some(_) => "the key is duplicated, and its rows have different destinations",
        None => "the row is not in the view, so its destination is unknown",
    };
    let remedy = format!(
        "to look in one destination, also pass --row for {}",
        names::quoted(&joined)
    );
    Err(VerifyFailure::Request(Message::new(problem).advise(remedy)))
}

/// Returns `view` with the columns of `values` as its key, and the values as the host prints them. With
/// `has_key`, those must be the columns of its key.
fn keyed_view(view: &View, values: &Texts, has_key: bool) -> Result<(View, Texts), Message> {
    let mut columns = Vec::from_iter(values.keys().cloned());
    let is_key = |name: &String| values.contains_key(name);
    if has_key {
        let key = view.key_names();
        if key.len() != columns.len() || !key.iter().all(is_key) {
            let problem = format!("the key of {} is {}", view.name, names::quoted(&key));
            return Err(Message::new(problem).advise("pass --row COLUMN=VALUE for each of them"));
        }
        columns = key;
    }
    let keyed = View::with_key(&view.name, view.columns.clone(), &columns);
    let keyed = keyed.filter(|keyed| !keyed.key.is_empty()).ok_or_else(|| {
        let known = names::quoted(view.columns.iter().map(|column| &column.name));
        Message::new(format!("the columns of {} are {known}", view.name))
            .advise("pass --row COLUMN=VALUE for some of them")
    })?;
    let key = canonical_key(&keyed, values).ok_or_else(|| {
        Message::new("a value of --row does not have the type of its column")
            .advise("write it as Materialize prints it")
    })?;
    Ok((keyed, key))
}

fn too_many_rows() -> VerifyFailure {
    let problem = format!("these values select more than {MAX_ROWS} rows or changes");
    VerifyFailure::Request(
        Message::new(problem).advise("pass more columns, or let the sink catch up"),
    )
}

/// Returns the target's rows with `key`. Replaces `form` by the one
/// that has encoded the rows. A sink that cannot read by key lists its whole target.
async fn read_target(
    sink: &mut impl ReadBack,
    (index, view, key): (u32, &View, &Texts),
    values: ValueForm,
    request: &RowRequest,
    form: &mut Form,
) -> Result<(HashMap<Row, u64>, TargetListing), VerifyFailure> {
    let by_key = request.reads_by_key && request.has_key;
    let mut after = by_key.then(|| json!({ "mz:key": key }).to_string().into_bytes());
    let mut seen_tokens = HashSet::new();
    let mut rows = HashMap::new();
    let mut listing = TargetListing::default();
    loop {
        let page = target::page(sink, index, after, PAGE_ROWS).await?;
        // All matching rows must be encoded in the same way.
        if rows.is_empty() {
            match Form::with_values(view, Envelope::Upsert, values, &page.rows) {
                Err(PageError::NoKey(_)) if request.shares_target => {}
                own => *form = own?,
            }
        }
        listing.may_expire |= form.expiry().is_some() || form.influences().partitions;
        let wanted = form.key_of(key);
        form.for_each_row(&page.rows, |row| {
            listing.rows += 1;
            if wanted.as_ref() == Some(&row.key) {
                *rows.entry(row.clone()).or_default() += 1;
            }
        })?;
        if rows.len() > MAX_ROWS {
            return Err(too_many_rows());
        }
        let Some(next) = page.next else {
            return Ok((rows, listing));
        };
        if !seen_tokens.insert(next.clone()) {
            return Err(VerifyFailure::Endless);
        }
        after = Some(next);
    }
}

/// Returns the changes whose sum is the current content of `relation`.
async fn read_view(
    source: &mut impl Source,
    found: &ResolvedObject,
    view: &View,
    relation: Relation,
    frontier: Option<Frontier>,
) -> Result<(Vec<Chunk>, CommitState), VerifyFailure> {
    let end = query_write_frontier(source, found).await?;
    let mut commit = CommitState::NotLoaded;
    if let Some(frontier) = frontier {
        commit = CommitState::Committed;
        // Such a frontier cannot be read yet, but the view stays as it is until then.
        if frontier != CLOSED && !found.awaits_refresh_at(frontier) {
            let start = Start::SnapshotAt(resume_as_of(frontier));
            let scan = Scan::new(relation.clone(), start, None);
            match read_changes(source, found, view, scan, end).await {
                Err(VerifyFailure::Session(error)) if is_history_lost(&error) => {
                    run(source, "ROLLBACK").await?;
                    commit = CommitState::Unknown;
                }
                changes => {
                    let changes = changes?;
                    let last = changes.iter().map(|change| change.timestamps[0]).max();
                    let pending = last.filter(|time| *time >= frontier);
                    return Ok((changes, pending.map_or(commit, CommitState::ChangedAt)));
                }
            }
        }
    }
    let scan = Scan::new(relation, Start::Snapshot, None);
    Ok((read_changes(source, found, view, scan, 0).await?, commit))
}

/// Reads `scan` at least up to `end`, and returns the changes of its closed timestamps.
async fn read_changes(
    source: &mut impl Source,
    found: &ResolvedObject,
    view: &View,
    scan: Scan,
    end: Frontier,
) -> Result<Vec<Chunk>, VerifyFailure> {
    let now = UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as Timestamp;
    let mut all = Vec::new();
    let mut changes = Changes::new(view, |change: &Chunk| {
        all.push(change.clone());
        if all.len() > MAX_ROWS {
            return Err(too_many_rows());
        }
        Ok(())
    });
    // The catalog reports no frontier for some objects, which says nothing about their end.
    let end = if end == CLOSED { 0 } else { end };
    let mut cursor = Cursor::open(source, scan, None).await?;
    let mut has_more = true;
    while has_more && !changes.has_reached(end) {
        has_more = cursor.step(&mut changes).await?;
    }
    // The catalog's frontier lags a little, and would hide a change that was made just now.
    let present = async {
        while has_more && found.follows_clock() && !changes.has_reached(now) {
            has_more = cursor.step(&mut changes).await?;
        }
        Ok::<_, VerifyFailure>(())
    };
    (tokio::time::timeout(PRESENT_TIMEOUT, present).await).unwrap_or(Ok(()))?;
    let closed = changes.progress;
    all.retain(|change| !has_more || change.timestamps[0] < closed);
    Ok(all)
}

//! Appends each change of a view to a stream in Redis or Valkey.
//!
//! This is a component of its own because a sink has one guarantee, and the host treats events differently
//! from rows: it neither nets them nor sends a view again unasked.

use std::collections::BTreeMap;

use mz_sink_guest::delivery::{EventReader, Snapshot};
use mz_sink_guest::event_format::{Change, EventFormat};
use mz_sink_guest::redis::Redis;
use mz_sink_guest::wording::invalid;
use mz_sink_guest::{
    Batch, Context, Description, Diagnose, Error, Log, Op, Result, Retire, Sink, StoredView,
    typed_rows,
};
use redis_fence::{Action, Candidate, Claim, Operation, Pattern, Store, Write};
use schemars::JsonSchema;
use serde::Deserialize;

use crate::delivery::{Acknowledged, Positions};
use crate::streams::{Destinations, Streams};

mod delivery;
mod streams;
#[cfg(test)]
mod tests;

const PULL_BYTES: u32 = 1 << 20;

/// Settings of the Redis Streams sink.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(extend("mz:singleton-key" = true))]
#[schemars(extend("mz:typed-values" = true))]
#[schemars(extend("mz:schema-changes" = true, "mz:replays-snapshots" = true))]
#[schemars(extend("mz:omits-first-snapshots" = { "snapshot": "ignore" }))]
#[schemars(extend("mz:previous-rows" = { "event_format": ["before-after", "debezium", "cloudevents"] }))]
#[schemars(extend("mz:routing" = { "template": "streams/{view}" }))]
pub struct Settings {
    /// The name of the Redis connection. `main` refers to `[capabilities.redis.main]`.
    #[serde(default = "default_connection")]
    connection: String,
    /// The key of each view's stream. By default it is the view's name. Several views may share a stream.
    /// With a column in braces, as in `orders:{tenant}`, each of its values gets a stream.
    #[serde(default)]
    streams: BTreeMap<String, String>,
    /// Trims each stream to about this many entries, whether or not they were read.
    #[schemars(range(min = 1))]
    max_length: Option<u32>,
    /// Whether the rows of a snapshot become entries.
    #[serde(default)]
    #[schemars(extend("default" = "send"))]
    snapshot: Snapshot,
    /// What an entry says about a change. All formats but `plain` have the previous row.
    #[serde(default)]
    #[schemars(extend("default" = "plain"))]
    event_format: EventFormat,
    /// The maximum size of a row's JSON, in bytes. A larger row becomes a dead letter.
    #[serde(default = "default_max_row_bytes")]
    #[schemars(range(min = 1, max = 536_870_912))]
    max_row_bytes: usize,
}

fn default_connection() -> String {
    "main".into()
}

fn default_max_row_bytes() -> usize {
    4 << 20
}

/// The Redis Streams sink.
pub struct StreamsSink<H> {
    store: Store<H>,
    context: Context<Settings>,
    /// The destinations, by view index.
    streams: Vec<Streams>,
    acknowledged: Acknowledged,
}

impl<H: Redis + Log> Sink for StreamsSink<H> {
    type Host = H;
    type Config = Settings;

    fn describe() -> Description {
        Description::of_events("redis-streams", env!("CARGO_PKG_VERSION"))
    }

    fn open(host: H, mut context: Context<Settings>) -> Result<(Self, Option<String>)> {
        context.views = context.config.event_format.own_views(context.views)?;
        let settings = &context.config;
        let views = &context.views;
        if let Some(name) = settings
            .streams
            .keys()
            .find(|name| views.iter().all(|view| view.name != **name))
        {
            return Err(invalid(format!(
                "sink.streams.{name} does not match any view of this sink"
            ))
            .advise("correct or remove it"));
        }
        let mut streams = Vec::new();
        for view in views {
            streams.push(Streams::new(view, settings.streams.get(&view.name))?);
        }
        let keys = streams.iter().map(|streams| streams.pattern.acl_rule());
        let commands = ["+type", "+xadd"]
            .into_iter()
            .chain(settings.max_length.map(|_| "+xtrim"));
        let rules = keys.chain(commands.map(String::from)).collect();
        let mut store = Store::open(host, settings.connection.clone(), &context.sink_id, rules)?;
        let checkpoint = store.checkpoint()?;
        Ok((
            Self {
                store,
                context,
                streams,
                acknowledged: Acknowledged::default(),
            },
            checkpoint,
        ))
    }

    fn checkpoint(&mut self) -> Result<Option<String>> {
        self.store.checkpoint()
    }

    fn write<B: Batch>(&mut self, batch: &mut B, expected: Option<&str>, next: &str) -> Result {
        let info = batch.info();
        let mut is_repeat = false;
        self.store.attempt(|store| {
            if std::mem::replace(&mut is_repeat, true) {
                batch.rewind();
            }
            self.acknowledged
                .check(store, expected, info.rows == 0 && info.lower < info.upper)?;
            let mut write = Write::begin(store, expected, next)?;
            // Skip the claim for an operator's command. It must succeed even if another sink owns a
            // stream, or this sink could never be retired.
            let is_worker =
                info.rows > 0 || info.lower != info.upper || !info.snapshot_of.is_empty();
            if is_worker {
                let continued = continued(&self.streams, expected, &info.snapshot_of);
                prepare(
                    &mut write,
                    &self.context.config,
                    &self.streams,
                    &continued,
                    info.upper,
                )?;
                check_entries(&mut write, &self.streams, &info.snapshot_of)?;
                if self.streams.iter().any(Streams::is_routed)
                    && !continued.into_iter().any(Streams::is_routed)
                {
                    write.forget_loss()?;
                }
            }
            let mut positions = Positions::default();
            let context = &self.context;
            let settings = &self.context.config;
            let format = settings.event_format;
            let snapshot = settings.snapshot;
            let reader = EventReader::new(context, batch, (expected, next), format, snapshot);
            let streams = &self.streams;
            let result = append(
                &mut write,
                settings,
                streams,
                &reader,
                batch,
                &mut positions,
            )
            .and_then(|()| check_routed_entries(&mut write, streams, is_worker))
            .and_then(|()| write.commit(next, None));
            // A snapshot is never skipped.
            if result.is_err() && info.snapshot_of.is_empty() {
                self.acknowledged
                    .extend(write.store, write.receipt(), &positions, batch);
            }
            result
        })
    }
}

/// Streams have no snapshots to write from scratch, and do not expire.
fn claim(streams: &[Pattern]) -> Claim<'_> {
    Claim {
        patterns: streams,
        layouts: &[],
        snapshots: &[],
        takes_over: false,
        expiry: const { &BTreeMap::new() },
    }
}

fn patterns(streams: &[Streams]) -> Vec<Pattern> {
    Vec::from_iter(streams.iter().map(|streams| streams.pattern.clone()))
}

/// The streams of the views that `checkpoint` has committed rows of, and that get no snapshot.
fn continued<'a>(
    streams: &'a [Streams],
    checkpoint: Option<&str>,
    snapshot_of: &[u32],
) -> Vec<&'a Streams> {
    let stored = StoredView::all(checkpoint);
    let mut continued = Vec::new();
    for (index, streams) in (0..).zip(streams) {
        let is_committed =
            |view: &StoredView| view.name == streams.pattern.view && !view.needs_snapshot;
        if stored.iter().any(is_committed) && !snapshot_of.contains(&index) {
            continued.push(streams);
        }
    }
    continued
}

/// Claims the streams, and makes room on a full server.
fn prepare<H: Redis + Log>(
    write: &mut Write<H>,
    settings: &Settings,
    streams: &[Streams],
    continued: &[&Streams],
    frontier: u64,
) -> Result {
    let patterns = patterns(streams);
    if !write.store.holds(&patterns, frontier)? {
        let owner = write.store.owner()?;
        for streams in continued {
            streams.check_continues(owner.streams())?;
        }
        write.claim(&claim(&patterns), |store, candidate: &Candidate<'_>| {
            // Appending destroys nothing, but trimming could delete the entries of a hidden sink.
            let pattern = candidate.pattern;
            let is_used = || match pattern.literal() {
                Some(key) => store.is_used_stream(key),
                None => store.any_key(pattern, |_| true),
            };
            if candidate.has_hidden_peers && settings.max_length.is_some() && is_used()? {
                let key = pattern
                    .literal()
                    .map_or_else(|| pattern.glob(), String::from);
                let problem =
                    format!("sink.max_length would trim existing entries of the stream `{key}`");
                return Err(candidate.unproven(&problem, ", or remove sink.max_length"));
            }
            Ok(false)
        })?;
    }
    // XADD trims only after it has appended, which a full server refuses.
    if let Some(length) = settings.max_length
        && write.store.is_full()
    {
        for streams in streams {
            // A failure, as with an ACL without XTRIM, leaves the server full, which the write reports.
            drop(streams.trim(write.store, length));
        }
    }
    Ok(())
}

/// Fails if Redis has lost committed entries of a stream, until a snapshot of all of that stream's views.
fn check_entries(
    write: &mut Write<impl Redis>,
    streams: &[Streams],
    snapshot_of: &[u32],
) -> Result {
    let mut continued = Vec::new();
    let mut reloaded = Vec::new();
    for (view, streams) in (0..).zip(streams) {
        if snapshot_of.contains(&view) {
            reloaded.extend(streams.pattern.literal());
        } else {
            continued.extend(streams.pattern.literal());
        }
    }
    let check = write.store.check_streams(&continued)?;
    if let Some(stream) = check.lost {
        return Err(entries_lost(stream));
    }
    write.adopt_streams(&check.unrecorded)?;
    reloaded.retain(|stream| !continued.contains(stream));
    write.forget_entries(&reloaded)
}

/// Fails if a primary of a cluster has lost a commit, and columns name some streams: any primary may have had
/// their entries. An operator's command succeeds anyway, because it is the way on.
fn check_routed_entries(
    write: &mut Write<impl Redis>,
    streams: &[Streams],
    is_worker: bool,
) -> Result {
    match streams.iter().find(|streams| streams.is_routed()) {
        Some(routed) if write.has_lost_commit()? && is_worker => {
            Err(entries_lost(&routed.pattern.glob()))
        }
        _ => Ok(()),
    }
}

fn entries_lost(stream: &str) -> Error {
    let message = format!(
        "a primary of the cluster has lost committed entries of the stream `{stream}`, as in a \
         flush or a failover, so consumers may have missed changes"
    );
    Error::permanent("entries-lost", message).advise(
        "run `mz-wasm-sink resnapshot` to send every row again, and have consumers drop the keys \
         that this snapshot lacks",
    )
}

/// Queues an entry for each row.
fn append(
    write: &mut Write<impl Redis>,
    settings: &Settings,
    streams: &[Streams],
    reader: &EventReader<'_>,
    batch: &mut impl Batch,
    positions: &mut Positions,
) -> Result {
    let trim = settings
        .max_length
        .map(|length| ["MAXLEN".into(), "~".into(), length.to_string().into_bytes()]);
    while let Some(chunk) = batch.next_json(PULL_BYTES)? {
        for row in typed_rows(&chunk)? {
            let (view, state) = reader.view(&row)?;
            if state.is_ignored {
                continue;
            }
            if row.row.get().len() > settings.max_row_bytes {
                batch.reject(
                    row.position,
                    "row-too-large",
                    "the row exceeds sink.max_row_bytes",
                )?;
                continue;
            }
            let change = reader.change(&row)?;
            let fields = [
                ("view", view.name.clone()),
                ("op", change.op.name().into()),
                ("timestamp", row.timestamp.to_string()),
                ("count", row.count.to_string()),
                ("idempotency_key", change.idempotency_key.clone()),
            ];
            let fields = fields
                .into_iter()
                .chain(payload(&change, row.row.get()))
                .chain(change.is_resync.then(|| ("resync", "true".into())))
                .flat_map(|(name, value)| [name.into(), value.into_bytes()]);
            let arguments = trim
                .iter()
                .flatten()
                .cloned()
                .chain(["*".into()])
                .chain(fields);
            let arguments = Vec::from_iter(arguments);
            let mut push = |stream: String, arguments, position| {
                // A snapshot is never skipped, so its rows are never acknowledged.
                if reader.info.snapshot_of.is_empty() {
                    positions.push(&stream, position);
                }
                write.push(Operation::new(stream.into(), Action::Append(arguments)))
            };
            let Destinations { current, former } =
                streams[row.view].of_change(&change, row.row.get());
            // A row that goes to two streams is not acknowledged, because either append can fail alone.
            let position = former.is_none().then_some(row.position);
            // The former stream got the event when it was first rejected.
            let is_rejected_again = current.is_err() && reader.info.is_repair();
            if let Some(former) = former
                && !is_rejected_again
            {
                push(former, arguments.clone(), None)?;
            }
            match current {
                Ok(stream) => push(stream, arguments, position)?,
                Err(why) if change.op == Op::Put => {
                    batch.reject(row.position, &why.code, &why.text())?
                }
                // No stream has had the row.
                Err(_) => {}
            }
        }
    }
    Ok(())
}

/// The fields of an entry that hold row values.
fn payload(change: &Change, row: &str) -> Vec<(&'static str, String)> {
    let Some(transition) = &change.transition else {
        return vec![("row", row.into())];
    };
    if let Some(event) = change.envelope() {
        return vec![("event", event)];
    }
    let mut fields = vec![
        ("row", transition.row.clone()),
        ("kind", transition.kind.as_str().into()),
    ];
    fields.extend(change.fields(transition));
    fields
}

impl<H: Redis + Log> Diagnose for StreamsSink<H> {
    fn diagnose(&mut self) -> Result<Vec<String>> {
        self.store
            .check_claim(&claim(&patterns(&self.streams)), |_, _| Ok(false))?;
        let checkpoint = self.store.checkpoint()?;
        let owner = self.store.owner()?;
        let mut streams = Vec::new();
        for own in continued(&self.streams, checkpoint.as_deref(), &[]) {
            own.check_continues(owner.streams())?;
            streams.extend(own.pattern.literal());
        }
        match self.store.check_streams(&streams)?.lost {
            Some(stream) => Err(entries_lost(stream)),
            None => Ok(Vec::new()),
        }
    }
}

/// Streams stay, because their consumers may not have read them yet.
impl<H: Redis + Log> Retire for StreamsSink<H> {
    fn belongings(&mut self) -> Result<Vec<String>> {
        Ok(Vec::new())
    }

    fn retire(&mut self, expected: &str, _: bool) -> Result {
        self.store.retire(expected)
    }
}

mz_sink_guest::export!(StreamsSink<mz_sink_guest::Imports>, Retire, Diagnose);

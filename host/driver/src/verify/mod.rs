//! Compares a target with its views, while a worker may continue to write.
//!
//! ```text
//!   Materialize ──view, and its changes──> Parts ──┐
//!                                                  ├─ one part after another ─> Comparison
//!   sink ──read-back──> pages ───────────> Parts ──┘
//! ```

mod columns;
mod failure;
mod overlap;
mod partitions;
mod parts;
mod record;
mod retry;
mod row;
mod target;
mod view;
mod view_rows;

use std::path::PathBuf;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use mz_sink_compare::verification::MAX_REPAIRS;
use mz_sink_compare::{Counts, Differences, Form, PageError, Rejections};
use mz_sink_core::checkpoint::Checkpoint;
use mz_sink_core::dead_letter::Entry;
use mz_sink_core::session::{SessionConfig, SessionError};
use mz_sink_core::typed::ValueForm;
use mz_sink_core::types::{Envelope, Frontier, View};
use tokio::sync::watch;

use crate::budget::BudgetShare;
use crate::cursor::estimate;
use crate::open::{Opened, inspect, open};
use crate::sink::{Page, ReadBack, Sink};
use crate::source::Source;
use crate::writer::Writer;
use columns::ListedColumns;
pub use failure::VerifyFailure;
pub use overlap::overlapping_views;
use parts::{Expired, Listing, Parts, Sample};
pub use row::{FoundRow, RowRequest, TargetListing, find_row};
use view::{ReadUntil, ViewSubscription};
use view_rows::ViewRows;

/// How often the checkpoint is polled while waiting for the worker's next commit.
const CHECKPOINT_POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The longest wait for a worker to commit past the timestamp at which the view is read.
const MAX_COMMIT_WAIT: Duration = Duration::from_secs(60);

/// How much longer than the commit interval a running worker may take for its next commit.
const COMMIT_MARGIN: Duration = Duration::from_secs(3);

/// The timeout for measuring the size of the views. After a timeout, they count as exceeding
/// [`VerifyLimits::max_view_bytes`].
const MEASURE_TIMEOUT: Duration = Duration::from_secs(30);

/// The number of rows in the first page that is read from the target. This page carries the sink's
/// declarations, and usually shows all columns.
const FIRST_ROWS: u32 = 100;

/// Passes each dead letter of a sink to a callback.
type VisitDeadLetters<'a> = dyn Fn(&mut dyn FnMut(Entry)) + Send + Sync + 'a;

/// The options of a comparison between a target and its views.
pub struct VerifyOptions<'a> {
    /// The name of the only view to compare, or `None` for all views.
    pub view: Option<String>,
    /// The fraction of keys to compare, from 0 to 1.
    pub sample: f64,
    /// The approximate limit for rows held in memory, in bytes.
    pub memory: usize,
    /// The directory for the unlinked temporary files that hold rows beyond `memory`.
    pub folder: PathBuf,
    /// The maximum number of differences to return for each view.
    pub differences: usize,
    /// Whether the target shows only committed rows. If so, the comparison is exact unless a worker
    /// commits meanwhile.
    pub is_transactional: bool,
    /// Reads the dead letters of the sink. This is called after the target was read, because a
    /// running worker can write more.
    pub rejected: &'a VisitDeadLetters<'a>,
}

/// Additional options for the comparisons that a worker runs itself.
#[derive(Clone, Default)]
#[non_exhaustive]
pub struct VerifyLimits {
    /// The comparison fails with [`VerifyFailure::TooLarge`] if the views' total size exceeds this
    /// many bytes.
    pub max_view_bytes: Option<u64>,
    /// The share of the memory budget for the comparison's snapshots. They wait in the same queue
    /// as the snapshots of workers.
    pub budget: Option<BudgetShare>,
    /// The number of differences of each fault that must keep their values. The others lose
    /// them, so that wide rows use little memory. `None` keeps all.
    pub max_values: Option<usize>,
    /// Whether the worker has stopped, so that waiting for its next commit is pointless.
    pub is_worker_stopped: bool,
    /// Whether the worker keeps one row of a duplicated key in the target.
    pub keeps_duplicated_keys: bool,
    /// Whether the sink is leased, so that its target may also hold rows of other writers, with any
    /// columns.
    pub is_leased: bool,
    /// Whether the target is shared, so that other writers' rows are counted but not reported as
    /// differences.
    pub shares_target: bool,
    /// Whether to ignore what the application does on purpose: extra rows in a table that the sink
    /// has not created, and the columns that triggers set.
    pub ignores_application: bool,
}

/// The number of rows that a comparison has read so far, including rows outside the sample.
#[derive(Debug, Default)]
pub struct VerifyProgress {
    /// The number of rows read from all views.
    pub of_views: AtomicU64,
    /// The number of rows read from the target.
    pub of_targets: AtomicU64,
}

/// The result of comparing one view with the target.
#[derive(Debug)]
pub struct Verified {
    /// The view that was compared.
    pub view: View,
    /// The committed frontier before the comparison. The target had every change below it.
    pub frontier: Frontier,
    /// How many rows were equal, and how many differed in each way.
    pub counts: Counts,
    /// Up to [`VerifyOptions::differences`] differences.
    pub differences: Differences,
    /// Decodes the rows in `differences`, and lists the columns that were not compared.
    pub form: Form,
}

/// Compares the target with its views. `source` and `side` must be two connections to the same
/// Materialize: `source` streams the rows, while `side` holds history and reads frontiers.
///
/// # Errors
/// Returns an error if the comparison could not be made. Differences are not an error.
pub async fn verify<S: Source>(
    source: &mut S,
    side: &mut S,
    sink: &mut impl ReadBack,
    config: &SessionConfig,
    options: &VerifyOptions<'_>,
    limits: &VerifyLimits,
    progress: &VerifyProgress,
) -> Result<Vec<Verified>, VerifyFailure> {
    let verified = attempt(source, side, sink, config, options, limits, progress).await;
    sink.close().await;
    source.disconnect().await;
    side.disconnect().await;
    verified
}

/// Counts the target's rows for each view, and returns the counts with the view names.
///
/// # Errors
/// Returns an error if the sink cannot be opened, or its target cannot be read back.
pub async fn count_rows(
    source: &mut impl Source,
    sink: &mut impl ReadBack,
    config: &SessionConfig,
) -> Result<Vec<(String, u64)>, VerifyFailure> {
    let counted = async {
        let inspection = inspect(source, &mut Writer::new(sink, None), config).await?;
        let mut counts = Vec::new();
        for (index, view) in inspection.views.into_iter().enumerate() {
            let mut rows = 0;
            let add = |page: &str| mz_sink_compare::count(page).map(|count| rows += count);
            target::for_each_page(sink, index as u32, add).await?;
            counts.push((view.name, rows));
        }
        Ok(counts)
    };
    let counted = counted.await;
    sink.close().await;
    source.disconnect().await;
    counted
}

async fn attempt<S: Source>(
    source: &mut S,
    side: &mut S,
    sink: &mut impl ReadBack,
    config: &SessionConfig,
    options: &VerifyOptions<'_>,
    limits: &VerifyLimits,
    progress: &VerifyProgress,
) -> Result<Vec<Verified>, VerifyFailure> {
    let opened = open(source, &mut Writer::new(sink, None), config).await?;
    let opened = opened.ok_or(VerifyFailure::NothingCommitted)?;
    if let Some(max) = limits.max_view_bytes {
        let measured = tokio::time::timeout(MEASURE_TIMEOUT, total_bytes(source, &opened)).await;
        if measured.unwrap_or(Ok(u64::MAX))? > max {
            return Err(VerifyFailure::TooLarge);
        }
    }
    crate::look_up::connect(side, config.cluster.as_deref()).await?;
    if let Some(name) = &options.view
        && opened.views.iter().all(|view| view.name != *name)
    {
        let names = mz_sink_message::names::quoted(opened.views.iter().map(|view| &view.name));
        return Err(VerifyFailure::NoView(name.clone(), names));
    }
    let mut verified = Vec::new();
    for (index, view) in opened.views.iter().enumerate() {
        if options.view.as_ref().is_some_and(|name| *name != view.name) {
            continue;
        }
        // A worker does not detect duplicated keys in an object that has its own timeline.
        let has_own_timeline = opened.objects[index].object.has_own_timeline;
        let mut job = Job {
            config,
            options,
            limits,
            progress,
            opened: &opened,
            index,
            envelope: config.envelope,
            left_out: None,
        };
        for is_last_attempt in [false, true] {
            let pass = loop {
                let is_stopped = limits.is_worker_stopped;
                let pass = match compare_view(source, side, sink, &job, is_stopped).await {
                    // Retry with the opposite assumption about whether the worker is idle. If the
                    // worker is paused, its history hold keeps the committed frontier readable.
                    Err(VerifyFailure::HistoryLost(_)) => {
                        compare_view(source, side, sink, &job, !is_stopped).await?
                    }
                    result => result?,
                };
                if !pass.has_duplicates || !limits.keeps_duplicated_keys || has_own_timeline {
                    break pass;
                }
                // Repeat with the diff envelope, because the upsert envelope hides the rows of a
                // duplicated key.
                job.envelope = Envelope::Diff;
            };
            if !is_last_attempt && pass.has_wrong_columns() {
                job.left_out = pass.absent;
                continue;
            }
            verified.push(pass.verified);
            break;
        }
    }
    Ok(verified)
}

async fn total_bytes(source: &mut impl Source, opened: &Opened) -> Result<u64, SessionError> {
    let mut bytes = 0_u64;
    for found in &opened.objects {
        let (size, _) = estimate(source, &found.object).await?;
        bytes = bytes.saturating_add(size.bytes);
    }
    Ok(bytes)
}

/// The settings for the comparison of one view.
struct Job<'a> {
    config: &'a SessionConfig,
    options: &'a VerifyOptions<'a>,
    limits: &'a VerifyLimits,
    progress: &'a VerifyProgress,
    opened: &'a Opened,
    index: usize,
    /// The envelope with which the view is read.
    envelope: Envelope,
    /// The columns to skip. If `None`, the target's first page decides which columns are compared.
    left_out: Option<Vec<String>>,
}

/// The result of reading a view and its target once.
struct Pass {
    verified: Verified,
    /// Whether the view has a duplicated key, whose rows the upsert envelope has hidden.
    has_duplicates: bool,
    /// The columns that the target never returned, from [`ListedColumns::absent`].
    absent: Option<Vec<String>>,
}

impl Pass {
    /// Whether this comparison used the wrong columns. Either it skipped a column that the target
    /// returns, or it found differences and included a column that the target never returns.
    fn has_wrong_columns(&self) -> bool {
        let left_out = self.verified.form.left_out();
        self.absent.as_ref().is_some_and(|absent| {
            left_out.iter().any(|name| !absent.contains(name))
                || (absent != left_out && !self.verified.counts.is_right())
        })
    }
}

/// Compares one view with the target.
async fn compare_view<S: Source>(
    source: &mut S,
    side: &mut S,
    sink: &mut impl ReadBack,
    job: &Job<'_>,
    is_worker_idle: bool,
) -> Result<Pass, VerifyFailure> {
    let config = job.config;
    let options = job.options;
    let limits = job.limits;
    let opened = job.opened;
    let index = job.index;
    let envelope = job.envelope;
    let left_out = job.left_out.as_deref();
    let view = &opened.views[index];
    let found = &opened.objects[index];
    let began = tokio::time::Instant::now();
    let first = target::page(sink, index as u32, None, FIRST_ROWS).await?;
    let values = ValueForm::of(&opened.found);
    let without = |left_out: &[String]| {
        let is_compared = |name: &str| left_out.iter().all(|other| other != name);
        Form::with_columns(view, config.envelope, values, &first.rows, is_compared)
    };
    let mut form = match left_out {
        Some(left_out) => without(left_out)?,
        None => match Form::with_values(view, config.envelope, values, &first.rows) {
            // The first page lacks the key columns, so its rows belong to another writer. Compare
            // all columns.
            Err(PageError::NoKey(_)) if limits.shares_target => without(&[])?,
            form => form?,
        },
    };
    let page_size = target::page_size(&first, options.memory)?;
    let influences = form.influences().clone();
    let ignores_columns = limits.ignores_application && !influences.trigger_columns.is_empty();
    if ignores_columns {
        let is_key = |name: &String| view.key.iter().any(|at| view.columns[*at].name == *name);
        let mut ignored = influences.trigger_columns;
        ignored.retain(|name| !(form.has_key() && is_key(name)));
        ignored.extend_from_slice(form.left_out());
        form = without(&ignored)?;
    }
    // A cascade can delete a row before its view's delete is committed, which is only a lag.
    let is_exact = options.is_transactional && !influences.cascades;
    let is_shared_table = sink.hooks().shared_views.contains(&view.name);
    let mut frontier = committed(sink, config).await?;
    let sample = Sample::new(options.sample);
    let parts = || Parts::new(options.memory / 4, &options.folder, &sample);
    let columns = ListedColumns::new(view, (limits.is_leased && form.has_key()).then(parts));
    let mut of_view = parts();
    let of_target = (parts(), columns);
    let rows = ViewRows::new(job, &form, &mut of_view);
    let subscription =
        ViewSubscription::open(source, side, job, rows, frontier, is_worker_idle).await?;
    // If the view could only be read at a time after the committed frontier, wait for a running
    // worker to commit past that time.
    let starts_at = subscription.snapshot_time();
    if is_worker_idle && frontier <= starts_at {
        return Err(VerifyFailure::HistoryLost(frontier));
    }
    let interval = config.idle_interval();
    let started = tokio::time::Instant::now();
    let mut timeout = interval.saturating_add(COMMIT_MARGIN).min(MAX_COMMIT_WAIT);
    if opened.found.frontier == Some(frontier) {
        // Nothing has been committed since the sink was opened, so that time counts towards the
        // wait for the next commit.
        timeout = timeout.saturating_sub(opened.at.elapsed());
    }
    if frontier <= starts_at && !timeout.is_zero() {
        tracing::info!(
            view = view.name,
            "waiting for another commit, because the view is being read at a later time than the last one"
        );
    }
    while frontier <= starts_at && started.elapsed() < timeout {
        tokio::time::sleep(CHECKPOINT_POLL_INTERVAL).await;
        let latest = committed(sink, config).await?;
        if std::mem::replace(&mut frontier, latest) != latest {
            timeout = MAX_COMMIT_WAIT;
        }
    }
    let (caught_up, mut has_caught_up) = watch::channel(false);
    let side_holds_history = subscription.side_holds_history;
    let view_rows = subscription.estimated_rows;
    let until = watch::Sender::new(ReadUntil::Unknown);
    let targets = async {
        let of_target = target::read(sink, job, &form, (view_rows, page_size), of_target).await?;
        // Find a frontier that is above every change that the worker can have written so far.
        let end = match is_exact {
            true => committed(sink, config).await?,
            false => {
                if side_holds_history {
                    // `side` cannot query the catalog while its transaction holds history. Roll the
                    // transaction back once the view's stream has caught up or ended.
                    until.send_replace(ReadUntil::WriteFrontier);
                    let _ = has_caught_up.wait_for(|caught_up| *caught_up).await;
                    crate::look_up::run(side, "ROLLBACK").await?;
                }
                let known = *until.borrow();
                match known {
                    ReadUntil::Frontier(end) => end,
                    ReadUntil::Unknown | ReadUntil::WriteFrontier => {
                        view::query_write_frontier(side, found).await?
                    }
                }
            }
        };
        let end = end.max(starts_at.saturating_add(1));
        until.send_replace(ReadUntil::Frontier(end));
        Ok::<_, VerifyFailure>((of_target, end))
    };
    let views = subscription.read(found, &until, caught_up, job.progress);
    let (has_duplicates, ((of_target, columns), end)) = tokio::try_join!(views, targets)?;
    if side_holds_history && is_exact {
        crate::look_up::run(side, "ROLLBACK").await?;
    }
    let mut rejected = Rejections::new(&form, []);
    crate::disk::blocking(|| {
        (options.rejected)(&mut |entry| {
            if entry.sink_id == config.sink_id && entry.view == view.name {
                rejected.add(&form, &entry);
            }
        });
    });
    let clock_ms = form.expiry().map(|expiry| expiry.now_ms);
    let elapsed_ms = began.elapsed().as_millis() as u64;
    let expired = Expired {
        by_ms: clock_ms.map_or(0, |start| start.saturating_add(elapsed_ms)),
        rows: AtomicU64::new(0),
    };
    let absent = crate::disk::blocking(|| columns.absent(&mut of_view))?;
    let absent = if ignores_columns { None } else { absent };
    let other_rows = AtomicU64::new(0);
    let has_other_rows = limits.shares_target || (limits.ignores_application && is_shared_table);
    // Only listed rows can be recognised as expired.
    let min_listed = if influences.partitions {
        MAX_REPAIRS
    } else {
        0
    };
    let listing = Listing {
        other_rows: has_other_rows.then_some(&other_rows),
        max_differences: options.differences.max(min_listed),
        max_values: limits.max_values.unwrap_or(usize::MAX),
        merges_duplicates: envelope != config.envelope,
    };
    let (mut counts, mut differences) = crate::disk::blocking(|| {
        parts::compare(of_view, of_target, end, &rejected, &expired, listing)
    })?;
    let mut expired_rows = expired.rows.into_inner();
    if influences.partitions && form.has_key() {
        expired_rows +=
            partitions::remove_expired(sink, index as u32, &form, &mut counts, &mut differences)
                .await?;
    }
    differences.truncate(options.differences);
    if expired_rows > 0 {
        tracing::info!(
            view = view.name,
            rows = expired_rows,
            "ignoring missing rows that may have expired in the target"
        );
    }
    form.notes.has_older_rows = rejected.has_older_rows();
    form.notes.other_rows = other_rows.into_inner();
    form.notes.is_shared_table = is_shared_table;
    form.notes.awaits_refresh =
        found.awaits_refresh_at(frontier) && !options.is_transactional && !limits.is_leased;
    let verified = Verified {
        view: view.clone(),
        frontier,
        counts,
        differences,
        form,
    };
    let pass = Pass {
        verified,
        has_duplicates,
        absent,
    };
    let is_repeated = left_out.is_none() && pass.has_wrong_columns();
    // If the view was read at a later time than the target's committed frontier, differences prove
    // nothing. Only a match is conclusive then.
    if frontier <= starts_at && !counts.is_right() && !is_repeated {
        return Err(VerifyFailure::HistoryLost(frontier));
    }
    Ok(pass)
}

/// Reads the current committed frontier from the sink's checkpoint.
async fn committed(
    sink: &mut impl Sink,
    config: &SessionConfig,
) -> Result<Frontier, VerifyFailure> {
    let stored = sink.checkpoint().await;
    let stored = stored.map_err(|error| SessionError::of_sink("checkpoint", error))?;
    let stored = stored.ok_or(VerifyFailure::NothingCommitted)?;
    let found = Checkpoint::parse(&stored, &config.sink_id).map_err(SessionError::from)?;
    found.frontier.ok_or(VerifyFailure::NothingCommitted)
}

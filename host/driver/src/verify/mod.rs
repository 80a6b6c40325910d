//! Reads a target and its views, and compares them, while a worker may go on writing.
//!
//! ```text
//!   Materialize ──view, and its changes──> Parts ──┐
//!                                                  ├─ one part after another ─> Comparison
//!   sink ──read-back──> pages ───────────> Parts ──┘
//! ```

mod columns;
mod failure;
mod overlap;
mod parts;
mod record;
mod retry;
mod target;
mod view;

use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use mz_sink_core::checkpoint::Checkpoint;
use mz_sink_core::dead_letter::Entry;
use mz_sink_core::release::resume_as_of;
use mz_sink_core::session::{SessionConfig, SessionError};
use mz_sink_core::typed::ValueForm;
use mz_sink_core::types::{Envelope, Frontier, View};
use mz_sink_core::verify::{Counts, Difference, Form, PageError, Rejections};
use tokio::sync::watch;

use crate::budget::BudgetShare;
use crate::open::{Opened, open, see};
use crate::sink::{Page, ReadBack, Sink};
use crate::source::Source;
use crate::writer::Writer;
use columns::ListedColumns;
pub use failure::VerifyFailure;
pub use overlap::overlapping_views;
use parts::{Expired, Listing, Parts, Sample};
pub(crate) use view::estimate;
#[doc(hidden)]
pub use view::plan_ranges;
use view::{End, Reading, ViewRows};

/// How often the checkpoint is looked at while the worker has to commit more.
const LOOK: Duration = Duration::from_millis(200);

/// The longest wait for a worker to reach the time at which the view can be read.
const PATIENCE: Duration = Duration::from_secs(60);

/// How much longer than the commit interval a running worker may take for its next commit.
const COMMIT_MARGIN: Duration = Duration::from_secs(3);

/// Views that take longer than this to measure count as too large for [`VerifyLimits::max_view_bytes`].
const MEASURE_TIMEOUT: Duration = Duration::from_secs(30);

/// Rows of the first page, which has the sink's declarations and usually all of its columns.
const FIRST_ROWS: u32 = 100;

/// What is compared, and with what.
pub struct VerifyOptions<'a> {
    /// Only the view with this name.
    pub view: Option<String>,
    /// The share of the keys that are compared, from 0 to 1.
    pub sample: f64,
    /// Bytes of rows in memory, about.
    pub memory: usize,
    /// Where the other rows are meanwhile, in files without a name.
    pub folder: PathBuf,
    /// The most differences that are returned for each view.
    pub differences: usize,
    /// Whether the target has nothing that is not committed. Then the comparison is exact, unless a
    /// worker commits meanwhile.
    pub is_transactional: bool,
    /// Reads the dead letters of the sink. This is called after the target was read, because a running
    /// worker can write more.
    pub rejected: &'a (dyn Fn() -> Vec<Entry> + Send + Sync),
}

/// What a worker's own comparison needs besides [`VerifyOptions`]. Internal.
#[doc(hidden)]
#[derive(Clone, Default)]
#[non_exhaustive]
pub struct VerifyLimits {
    /// Views with more bytes in all end it with [`VerifyFailure::TooLarge`].
    pub max_view_bytes: Option<u64>,
    /// Makes the snapshots of views queue with those of workers.
    pub budget: Option<BudgetShare>,
    /// Whether differences have hashes in place of their values.
    pub omits_values: bool,
    /// Whether the worker is known to commit no more, so that waiting for it is useless.
    pub is_worker_stopped: bool,
    /// Whether the worker keeps one row of a duplicated key in the target.
    pub keeps_duplicated_keys: bool,
    /// Whether the sink is leased, so that its target may have rows of any shape.
    pub is_leased: bool,
    /// Whether the rows of other writers are only counted.
    pub shares_target: bool,
}

/// How far the pass is. Rows that are not in the sample count, too.
#[derive(Debug, Default)]
pub struct VerifyProgress {
    /// Rows of all views so far.
    pub of_views: AtomicU64,
    /// Rows of the targets so far.
    pub of_targets: AtomicU64,
}

/// The result for one view.
#[derive(Debug)]
pub struct Verified {
    /// The view.
    pub view: View,
    /// Every change below it was in the target before the pass.
    pub frontier: Frontier,
    /// The number of rows.
    pub counts: Counts,
    /// The first differences, in no order.
    pub differences: Vec<Difference>,
    /// Reads them, and has the columns that were left out.
    pub form: Form,
}

/// Compares the target with its views. `source` and `side` are two connections to the same
/// Materialize.
///
/// # Errors
/// [`VerifyFailure`], when the comparison could not be made. Differences are no error.
pub async fn verify<S: Source>(
    source: &mut S,
    side: &mut S,
    sink: &mut impl ReadBack,
    config: &SessionConfig,
    options: &VerifyOptions<'_>,
    progress: &VerifyProgress,
) -> Result<Vec<Verified>, VerifyFailure> {
    let limits = VerifyLimits::default();
    verify_within(source, side, sink, config, options, &limits, progress).await
}

/// [`verify`] for a worker. Internal.
#[doc(hidden)]
pub async fn verify_within<S: Source>(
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

/// Counts the rows that the target has of each view, by its name.
///
/// # Errors
/// [`VerifyFailure`].
pub async fn count_rows(
    source: &mut impl Source,
    sink: &mut impl ReadBack,
    config: &SessionConfig,
) -> Result<Vec<(String, u64)>, VerifyFailure> {
    let counted = count_all(source, sink, config).await;
    sink.close().await;
    source.disconnect().await;
    counted
}

async fn count_all(
    source: &mut impl Source,
    sink: &mut impl ReadBack,
    config: &SessionConfig,
) -> Result<Vec<(String, u64)>, VerifyFailure> {
    let seen = see(source, &mut Writer::new(sink, None), config).await?;
    let mut counts = Vec::new();
    for (index, view) in seen.views.into_iter().enumerate() {
        counts.push((view.name, target::count(sink, index as u32).await?));
    }
    Ok(counts)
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
        let names: Vec<_> = opened.views.iter().map(|view| view.name.as_str()).collect();
        return Err(VerifyFailure::NoView(name.clone(), names.join(", ")));
    }
    let mut verified = Vec::new();
    for (index, view) in opened.views.iter().enumerate() {
        if options.view.as_ref().is_some_and(|name| *name != view.name) {
            continue;
        }
        // Such an object's key is not watched.
        let has_own_timeline = opened.objects[index].object.has_own_timeline;
        let mut envelope = config.envelope;
        let mut left_out: Option<Vec<String>> = None;
        for is_last_attempt in [false, true] {
            let mut compare = async |is_worker_still: bool, envelope: Envelope| {
                one(
                    source,
                    side,
                    sink,
                    config,
                    options,
                    limits,
                    progress,
                    &opened,
                    index,
                    is_worker_still,
                    envelope,
                    left_out.as_deref(),
                )
                .await
            };
            let pass = loop {
                let is_stopped = limits.is_worker_stopped;
                let pass = match compare(is_stopped, envelope).await {
                    // The worker has not committed for a while. If it is paused, its hold stays where it is.
                    Err(VerifyFailure::HistoryLost(_)) => compare(!is_stopped, envelope).await?,
                    result => result?,
                };
                if !pass.has_duplicates || !limits.keeps_duplicated_keys || has_own_timeline {
                    break pass;
                }
                // Only this envelope shows the rows of a duplicated key.
                envelope = Envelope::Diff;
            };
            if !is_last_attempt && pass.has_wrong_columns() {
                left_out = pass.absent;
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

/// The result of reading a view and its target once.
struct Pass {
    verified: Verified,
    /// Whether the envelope has hidden the rows of a duplicated key.
    has_duplicates: bool,
    /// See [`ListedColumns::absent`].
    absent: Option<Vec<String>>,
}

impl Pass {
    /// Whether it has left out a column that the target returns, or differs in one that it does not return.
    fn has_wrong_columns(&self) -> bool {
        let left_out = self.verified.form.left_out();
        self.absent.as_ref().is_some_and(|absent| {
            left_out.iter().any(|name| !absent.contains(name))
                || (absent != left_out && !self.verified.counts.is_right())
        })
    }
}

/// Compares one view, which is read with `envelope`. Without `left_out`, the first page decides which
/// columns are compared.
#[allow(
    clippy::too_many_arguments,
    reason = "they are those of `attempt`, and the view"
)]
async fn one<S: Source>(
    source: &mut S,
    side: &mut S,
    sink: &mut impl ReadBack,
    config: &SessionConfig,
    options: &VerifyOptions<'_>,
    limits: &VerifyLimits,
    progress: &VerifyProgress,
    opened: &Opened,
    index: usize,
    is_worker_still: bool,
    envelope: Envelope,
    left_out: Option<&[String]>,
) -> Result<Pass, VerifyFailure> {
    let (view, found) = (&opened.views[index], &opened.objects[index]);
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
            // The first rows are those of another writer.
            Err(PageError::NoKey(_)) if limits.shares_target => without(&[])?,
            form => form?,
        },
    };
    let mut frontier = committed(sink, config).await?;
    let sample = Sample::new(options.sample);
    let parts = || Parts::new(options.memory / 4, &options.folder, &sample);
    let columns = ListedColumns::new(view, (limits.is_leased && form.has_key()).then(parts));
    let (mut of_view, of_target) = (parts(), (parts(), columns));
    let rows = ViewRows::new(view, envelope, &form, &mut of_view);
    let mut stream_config = config.clone();
    stream_config.envelope = envelope;
    let budget = limits.budget.as_ref();
    let reading = Reading::begin(
        source,
        side,
        found,
        rows,
        &stream_config,
        frontier,
        is_worker_still,
        budget,
    )
    .await?;
    // The history may begin later than the committed frontier. A running worker soon gets there.
    let starts_at = reading.starts_at();
    if is_worker_still && frontier <= starts_at {
        return Err(VerifyFailure::HistoryLost(frontier));
    }
    let interval = config.idle_interval();
    let started = tokio::time::Instant::now();
    let mut timeout = interval.saturating_add(COMMIT_MARGIN).min(PATIENCE);
    if opened.found.frontier == Some(frontier) {
        // The time spent on earlier views counts.
        timeout = timeout.saturating_sub(opened.at.elapsed());
    }
    if frontier <= starts_at && !timeout.is_zero() {
        tracing::info!(
            view = view.name,
            "waiting for another commit, because the view is being read at a later time than the last one"
        );
    }
    while frontier <= starts_at && started.elapsed() < timeout {
        tokio::time::sleep(LOOK).await;
        let latest = committed(sink, config).await?;
        if std::mem::replace(&mut frontier, latest) != latest {
            timeout = PATIENCE;
        }
    }
    let (caught_up, mut has_caught_up) = watch::channel(false);
    let (is_held, view_rows) = (reading.is_held, reading.estimated_rows);
    let until = watch::Sender::new(End::Unknown);
    let targets = async {
        let of_target = target::read(
            sink,
            index as u32,
            &form,
            view_rows,
            of_target,
            limits,
            progress,
        )
        .await?;
        // Nothing that the worker has written until now is later than this.
        let end = match options.is_transactional {
            true => committed(sink, config).await?,
            false => {
                if is_held {
                    // The hold's transaction cannot read the catalog. A stream that has ended needs it no more.
                    until.send_replace(End::Present);
                    let _ = has_caught_up.wait_for(|caught_up| *caught_up).await;
                    crate::look_up::run(side, "ROLLBACK").await?;
                }
                let known = *until.borrow();
                match known {
                    End::At(end) => end,
                    End::Unknown | End::Present => view::written(side, found).await?,
                }
            }
        };
        let end = end.max(starts_at.saturating_add(1));
        until.send_replace(End::At(end));
        Ok::<_, VerifyFailure>((of_target, end))
    };
    let views = reading.read(found, &until, caught_up, progress);
    let (has_duplicates, ((of_target, columns), end)) = tokio::try_join!(views, targets)?;
    if is_held && options.is_transactional {
        crate::look_up::run(side, "ROLLBACK").await?;
    }
    let rejected = crate::disk::blocking(|| (options.rejected)());
    let is_own = |entry: &&Entry| entry.sink_id == config.sink_id && entry.view == view.name;
    let rejected = Rejections::new(&form, rejected.iter().filter(is_own));
    let expired = Expired {
        by_ms: form.expiry().map_or(0, |expiry| {
            expiry
                .now_ms
                .saturating_add(began.elapsed().as_millis() as u64)
        }),
        rows: AtomicU64::new(0),
    };
    let absent = crate::disk::blocking(|| columns.absent(&mut of_view))?;
    let other_rows = AtomicU64::new(0);
    let listing = Listing {
        other_rows: limits.shares_target.then_some(&other_rows),
        most: options.differences,
        omits_values: limits.omits_values,
        merges_duplicates: envelope != config.envelope,
    };
    let (counts, differences) = crate::disk::blocking(|| {
        parts::compare(of_view, of_target, end, &rejected, &expired, listing)
    })?;
    if let rows @ 1.. = expired.rows.into_inner() {
        tracing::info!(
            view = view.name,
            rows,
            "ignoring missing rows that may have expired in the target"
        );
    }
    form.notes.other_rows = other_rows.into_inner();
    form.notes.awaits_refresh =
        found.awaits_refresh_at(frontier) && !options.is_transactional && !limits.is_leased;
    let verified = Verified {
        view: view.clone(),
        frontier,
        counts,
        differences,
        form: form.with_older_rows(rejected.has_older_rows()),
    };
    let pass = Pass {
        verified,
        has_duplicates,
        absent,
    };
    let is_repeated = left_out.is_none() && pass.has_wrong_columns();
    // The target was compared with a later state of the view, so only a match is conclusive.
    if frontier <= starts_at && !counts.is_right() && !is_repeated {
        return Err(VerifyFailure::HistoryLost(frontier));
    }
    Ok(pass)
}

/// The frontier that is committed now.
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

impl VerifyProgress {
    fn add_view(&self, rows: usize) {
        self.of_views.fetch_add(rows as u64, Relaxed);
    }

    fn add_target(&self, rows: usize) -> u64 {
        self.of_targets.fetch_add(rows as u64, Relaxed) + rows as u64
    }
}

/// The time at which the view is compared first, for a committed frontier.
fn before(frontier: Frontier) -> u64 {
    resume_as_of(frontier)
}

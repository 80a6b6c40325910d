//! Runs the session of a transactional sink on behalf of a consumer.

use std::path::PathBuf;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use mz_sink_core::budget::MemoryBudget;
use mz_sink_core::catalog::{CatalogError, ObjectRef};
use mz_sink_core::classify::ErrorClass;
use mz_sink_core::evolution::SchemaPolicy;
use mz_sink_core::recovery::{DEFAULT_HOLD_LIMIT, SinkSpec};
use mz_sink_core::session::context::PriorRun;
use mz_sink_core::session::{KeyCheck, Notice, OnViewError, Outcome, SessionConfig, SessionError};
use mz_sink_core::typed::ValueForm;
use mz_sink_driver::budget::BudgetShare;
use mz_sink_driver::{HistoryHolds, LogDeadLetters, NameWatch, Options, Services, SpillFiles};
use mz_sink_source::materialize::Materialize;
use tokio::sync::{mpsc, watch};

use crate::error::Kind;
use crate::sink::ChannelSink;
use crate::token::SINK_ID;
use crate::{Batch, Error};

/// The subscriptions of a process share one budget for the server's memory.
static BUDGET: LazyLock<BudgetShare> = LazyLock::new(BudgetShare::default);

/// What a consumer subscribes to, and how.
#[derive(Clone)]
pub(crate) struct Request {
    pub(crate) objects: Vec<ObjectRef>,
    pub(crate) config: SessionConfig,
    pub(crate) spill_dir: PathBuf,
    pub(crate) retries_forever: bool,
}

pub(crate) async fn run(
    request: Request,
    source: Materialize,
    checkpoint: Option<String>,
    consumer: mpsc::Sender<Batch>,
) -> Result<(), Error> {
    let checkpoint = watch::Sender::new(checkpoint);
    let mut prior = None;
    let mut failures = 0_u32;
    loop {
        let sink = ChannelSink::new(checkpoint.clone(), consumer.clone());
        match run_session(&request, source.unconnected(), sink, prior).await {
            // A larger budget would not do: the session derives from it how much history it needs.
            Err(SessionError::RetriesSpent { last, .. }) if request.retries_forever => {
                prior = Some(PriorRun::Connected);
                back_off(&request, request.config.retry.attempts, &last).await;
            }
            // Until it has connected, a session retries nothing, and takes a missing view for a typo.
            Err(error @ SessionError::Unreachable(_)) if request.retries_forever => {
                back_off(&request, failures, &error).await;
                failures = failures.saturating_add(1);
            }
            // An unqualified name falls back to other schemas, such as that of a staging copy.
            Err(SessionError::Catalog(CatalogError::ConfigurationChanged {
                setting: "source.object",
                now,
                then,
            })) => {
                let message = format!(
                    "the earlier batches came from {then}, but the name now resolves to {now}"
                );
                return Err(
                    Error::new(Kind::Session("object-replaced"), message).advise(format!(
                        "create {then} again, or subscribe without the token"
                    )),
                );
            }
            // A sink stops here until an operator asks for a snapshot, because its target may need a migration.
            Err(
                error @ SessionError::Catalog(
                    CatalogError::Narrowed { .. }
                    | CatalogError::ConfigurationChanged { .. }
                    | CatalogError::CheckpointAhead { .. }
                    | CatalogError::GoesOn(_),
                ),
            ) => {
                tracing::warn!(code = error.code(), "cannot resume; taking a new snapshot");
                checkpoint.send_replace(None);
            }
            result => return result.map_err(|error| Error::session(&error)),
        }
    }
}

async fn back_off(request: &Request, failures: u32, error: &SessionError) {
    let jitter = mz_sink_source::random_seed() as f64 / u64::MAX as f64;
    let wait = request.config.retry.backoff(failures, jitter);
    log_retry(wait, error);
    tokio::time::sleep(wait).await;
}

fn log_retry(wait: Duration, error: &SessionError) {
    let message = Error::session(error);
    tracing::warn!(code = error.code(), "retrying in {wait:.1?}: {message}");
}

fn spec(request: &Request) -> SinkSpec {
    let mut schema = SchemaPolicy::following();
    schema.set_value_form(ValueForm::Typed);
    SinkSpec {
        objects: request.objects.clone(),
        on_history_loss: None,
        on_view_error: OnViewError::Wait,
        schema,
        hold_limit: Some(DEFAULT_HOLD_LIMIT),
        key_check: KeyCheck::Watch,
        keeps_duplicated_keys: true,
        stream_above: Some(request.config.memory_bytes as u64 / 2),
        memory_budget: Some(MemoryBudget::default()),
        restarts_snapshots: true,
        ..SinkSpec::of(&request.config)
    }
}

async fn run_session(
    request: &Request,
    source: Materialize,
    sink: ChannelSink,
    prior: Option<PriorRun>,
) -> Result<(), SessionError> {
    let spec = spec(request);
    let config = &request.config;
    let spill = SpillFiles::open(request.spill_dir.clone());
    let spill = spill.map_err(|error| SessionError::Spill(error.to_string()))?;
    let (report, mut view_errors) = mpsc::unbounded_channel();
    let options = Options {
        session: config.clone(),
        seed: mz_sink_source::random_seed(),
        spill: Arc::new(spill),
        dead_letters: Arc::new(LogDeadLetters {
            sink_id: SINK_ID.into(),
            log_key: false,
        }),
        progress: Arc::default(),
        tell: Box::new(observer(report)),
        shutdown: watch::channel(false).1,
        sink_threads: None,
    };
    let sources: Vec<_> = (0..spec.peak_connections(config))
        .map(|_| source.unconnected())
        .collect();
    let names = NameWatch::spawn(source.unconnected());
    let holds = HistoryHolds::spawn(move || source.unconnected(), config.cluster.clone());
    let services = Services {
        lease: Some(holds.lease()),
        names: Some(names),
        budget: BUDGET.clone(),
        prior,
        ..Services::default()
    };
    tokio::select! {
        outcome = mz_sink_driver::run(sources, sink, options, spec, services) => match outcome {
            Outcome::Finished | Outcome::ShutDown => Ok(()),
            Outcome::Failed(error) => Err(error),
        },
        Some(error) = view_errors.recv() => Err(error),
    }
}

/// Logs retries, and reports a view that is still broken when it is read again. Its first error may lie
/// in the past. The session would wait for a fix, but a consumer has no status page to show that.
fn observer(view_errors: mpsc::UnboundedSender<SessionError>) -> impl FnMut(&Notice) + Send {
    let mut is_first_error = false;
    move |notice| match notice {
        Notice::ViewFailed { .. } => is_first_error = true,
        Notice::Retrying { error, wait, .. } if !matches!(error, SessionError::Recount(_)) => {
            let is_view_error = matches!(
                error,
                SessionError::Server {
                    class: ErrorClass::StreamPoisoned,
                    ..
                }
            );
            if is_view_error && !std::mem::take(&mut is_first_error) {
                drop(view_errors.send(error.clone()));
            } else {
                log_retry(*wait, error);
            }
        }
        Notice::HistoryLost { object, .. } => {
            tracing::warn!("the history of {object} has expired; taking a new snapshot");
        }
        _ => {}
    }
}

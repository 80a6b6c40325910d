//! Runs a single sink with the admin API.

use std::sync::Arc;

use mz_sink_admin::{Fleet, Name, RecentLog, Record};
use mz_sink_config::{ComponentPlace, Config};
use mz_sink_health::Activity;
use mz_sink_runtime::{Failure, Worker, WorkerContext};
use tokio::runtime::Handle;
use tokio::sync::watch;

use crate::admin::{self, SinkOperations, SinkSpec};
use crate::admin_server::AdminServer;
use crate::pause::SharedCheckpoint;

/// The tenant of the one sink.
pub(crate) const TENANT: &str = "run";

/// Creates the record in which [`run_single`] keeps the sink's status.
pub fn single_record(config: &Config) -> Arc<Record> {
    let name = Name {
        tenant: TENANT.into(),
        sink: config.sink_id.clone(),
    };
    Record::new(name, config.sink_id.clone(), false)
}

/// Runs one sink until its stream ends or `shutdown` becomes true. Operators can pause and restart
/// the sink, whose status is kept in `record`. `on_start` is called before each worker runs.
///
/// # Errors
/// Returns the first failure of a worker, which is not restarted. With `is_once`, a pause is an error
/// too, because nobody waits to resume a scheduled run.
pub async fn run_single(
    record: Arc<Record>,
    component: &ComponentPlace,
    config: Config,
    is_once: bool,
    log: RecentLog,
    mut shutdown: watch::Receiver<bool>,
    on_start: impl Fn(&mut Worker),
) -> Result<(), Failure> {
    let operations = Arc::new(operations(component, &config, &record));
    let _admin = AdminServer::start(&config.admin, operations.clone(), log).await?;
    let settings = admin::settings(config.settings());
    let mut requests = record.wishes();
    let mut loaded = None;
    let upstream = Arc::default();
    let mut is_next_start = true;
    loop {
        let is_start = std::mem::take(&mut is_next_start);
        let request = *requests.borrow_and_update();
        if request.rests() {
            let sink = SinkSpec {
                loaded: loaded.clone(),
                ..SinkSpec::of_run(component.clone(), config.clone())
            };
            let checkpoint = SharedCheckpoint::new(sink, None);
            let synchronize = async {
                // A running process does not follow, because it would take the sink from the other machine.
                let is_resumed = is_start && checkpoint.follow_resume(&record).await;
                if !is_resumed {
                    checkpoint.share(&record).await;
                }
                is_resumed
            };
            tokio::select! {
                is_resumed = synchronize => if is_resumed {
                    continue;
                },
                _ = requests.changed() => continue,
                _ = shutdown.wait_for(|is_asked| *is_asked) => return Ok(()),
            }
            record.is(Activity::Paused);
            if let Some(pause) = record.current_pause() {
                if is_once {
                    let message = pause
                        .message()
                        .after("the sink has not caught up, because ");
                    return Err(Failure::failed("paused", message));
                }
                tracing::info!(message = pause.message().after("paused: ").logged());
            }
            tokio::select! {
                _ = requests.changed() => continue,
                _ = shutdown.wait_for(|is_asked| *is_asked) => return Ok(()),
            }
        }
        record.is(Activity::Starting);
        let context = WorkerContext {
            loaded: loaded.clone(),
            progress: Some(record.progress.clone()),
            upstream: Arc::clone(&upstream),
            ..WorkerContext::default()
        };
        let preparing = prepare(component, config.clone(), context);
        let mut worker = tokio::select! {
            worker = preparing => worker?,
            _ = shutdown.wait_for(|is_asked| *is_asked) => {
                tracing::info!("stopped before it started");
                return Ok(());
            }
        };
        loaded = Some(worker.loaded());
        operations.set_loaded(&record.name, worker.loaded());
        record.set_target(worker.route().target);
        record.works(admin::sink_info(&worker, settings.clone()), worker.usage());
        on_start(&mut worker);
        let (stop, stopped) = watch::channel(false);
        let work = worker.run(stopped);
        tokio::pin!(work);
        let outcome = tokio::select! {
            outcome = &mut work => outcome,
            _ = requests.changed() => {
                stop.send_replace(true);
                work.await?;
                continue;
            }
            _ = shutdown.wait_for(|is_asked| *is_asked) => {
                stop.send_replace(true);
                work.await
            }
        };
        return outcome;
    }
}

/// Prepares a worker on a blocking thread.
async fn prepare(
    component: &ComponentPlace,
    config: Config,
    context: WorkerContext,
) -> Result<Worker, Failure> {
    let component = component.clone();
    let preparing = tokio::task::spawn_blocking(move || {
        Handle::current().block_on(Worker::prepare(&component, config, context))
    });
    let prepared = preparing.await;
    prepared.map_err(|e| Failure::failed("runtime", e.to_string()))?
}

/// Creates the admin API's operations for the one sink.
fn operations(component: &ComponentPlace, config: &Config, record: &Arc<Record>) -> SinkOperations {
    let fleet = Fleet::default();
    let operations = SinkOperations::new(fleet.clone(), None);
    let deployed = SinkSpec::of_run(component.clone(), config.clone());
    // The record must be in the fleet first, so that it gets the stored pause.
    fleet.add(record.clone());
    operations.set([(record.name.clone(), Some(deployed))].into_iter());
    operations
}

//! Runs `dlq`, `verify`, `explain`, `resend` and `resnapshot` for one sink.
//!
//! ```text
//!   command line ──────────────────────────────────────────┐
//!        └── --server ──> admin API ──> quotas, worker ────┴──> Executor ──> runtime
//! ```
//!
//! Each command is a method of [`Executor`] with a typed result, and has the same effect on both
//! paths. The command line only prompts and prints. The admin API only authorizes, applies limits,
//! stops the worker where that is needed, and serializes the result.

mod catch_up;
mod dead_letters;
mod rows;

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use mz_sink_admin::recovery::{RepairOptions, RepairReport, VerifyOptions, ViewReport};
use mz_sink_config::{ComponentPlace, Config};
use mz_sink_driver::{Verified, VerifyProgress};
use mz_sink_message::Message;
use mz_sink_runtime::deployment::{Accounting, LoadedComponent};
use mz_sink_runtime::verify::{self, Repaired, VerifyRequest};
use mz_sink_runtime::{Deployment, Failure, checkpoint_ops};
use mz_sink_sandbox::Engine;

use crate::admin::SinkSpec;
use crate::locate::LocatedSink;

pub(crate) use dead_letters::NO_DEAD_LETTERS;

/// Runs the commands of one CLI invocation or one admin API request.
///
/// The methods do blocking I/O, so each executor needs a thread of its own.
pub struct Executor {
    subject: Subject,
    /// Selects the dead letters with this sink id instead of the sink's own, because several sinks
    /// may share one file.
    pub other_sink_id: Option<String>,
    /// Whether a repair rewrites the rows that the previous comparison found, instead of comparing
    /// again.
    pub keeps_differences: bool,
    /// The result of the previous comparison, and whether that one was sampled.
    differences: Option<(Vec<Verified>, bool)>,
    /// The configuration with the dead letters' location, until they are next updated.
    located: Option<Config>,
    progress: Arc<VerifyProgress>,
    notes: Vec<String>,
    catch_up: catch_up::CatchUp,
}

enum Subject {
    Sink(Box<Sink>),
    DeadLetterFile(PathBuf),
}

struct Sink {
    /// The component's location, or the error to report if the configuration names no component.
    /// The error is deferred because most dead-letter commands work without a component.
    component: Result<ComponentPlace, Message>,
    config: Config,
    loaded: Option<LoadedComponent>,
    accounting: Option<Accounting>,
    engine: Option<Engine>,
}

impl Sink {
    fn component(&self) -> Result<ComponentPlace, Failure> {
        let component = self.component.clone();
        component.map_err(|message| Failure::usage("config", message))
    }

    async fn deployment(&mut self) -> Result<Deployment, Failure> {
        let config = self.config.clone();
        let mut deployment = match self.loaded.clone() {
            Some(loaded) => Deployment::with(loaded, config)?,
            None => Deployment::load(&self.component()?, config, self.engine.as_ref()).await?,
        };
        self.loaded = Some(deployment.loaded());
        deployment.accounting.clone_from(&self.accounting);
        Ok(deployment)
    }
}

impl Executor {
    /// Creates an executor for a sink that was found in files or derived from flags.
    pub fn new(sink: LocatedSink) -> Self {
        Self::of(Subject::Sink(Box::new(Sink {
            component: sink.component().map_err(|error| error.message().clone()),
            config: sink.config,
            loaded: None,
            accounting: None,
            engine: None,
        })))
    }

    /// Creates an executor for all dead letters in a file. Without a sink, it cannot replay them.
    pub fn of_dead_letter_file(path: PathBuf) -> Self {
        Self::of(Subject::DeadLetterFile(path))
    }

    /// Creates an executor for a sink that this process serves. The executor shares the worker's
    /// loaded component and quotas.
    pub(crate) fn beside_worker(sink: &SinkSpec, engine: Option<Engine>) -> Self {
        Self::of(Subject::Sink(Box::new(Sink {
            component: Ok(sink.component.clone()),
            config: sink.config.clone(),
            loaded: sink.loaded.clone(),
            accounting: sink.accounting.clone(),
            engine,
        })))
    }

    fn of(subject: Subject) -> Self {
        Self {
            subject,
            other_sink_id: None,
            keeps_differences: false,
            differences: None,
            located: None,
            progress: Arc::default(),
            notes: Vec::new(),
            catch_up: catch_up::CatchUp::default(),
        }
    }

    /// Returns the row counters of the comparison in progress.
    pub fn progress(&self) -> Arc<VerifyProgress> {
        self.progress.clone()
    }

    /// Takes the notes for the user that are not part of a result, such as which dead letters
    /// [`Self::dead_letters`] has ignored.
    pub fn take_notes(&mut self) -> Vec<String> {
        std::mem::take(&mut self.notes)
    }

    /// Describes the effect of a new snapshot on the target, for a confirmation prompt.
    ///
    /// # Errors
    /// Returns an error if the sink cannot be loaded.
    pub async fn snapshot_effect(&mut self) -> Result<&'static str, Failure> {
        Ok(checkpoint_ops::snapshot_effect(&self.deployment().await?))
    }

    /// Requests a new snapshot of `views`, or of all views if the list is empty. Returns a summary.
    ///
    /// # Errors
    /// Returns an error if there is no checkpoint, or it cannot be written.
    pub async fn resnapshot(&mut self, views: &[String]) -> Result<String, Failure> {
        checkpoint_ops::request_snapshot(&self.deployment().await?, views).await
    }

    /// Moves the sink to the configured Materialize environment, and requests a snapshot of all
    /// views there. Returns a summary.
    ///
    /// # Errors
    /// Returns an error if there is no checkpoint, or it cannot be written.
    pub async fn accept_environment(&mut self) -> Result<String, Failure> {
        checkpoint_ops::accept_environment(&self.deployment().await?).await
    }

    async fn deployment(&mut self) -> Result<Deployment, Failure> {
        match &mut self.subject {
            Subject::Sink(sink) => sink.deployment().await,
            Subject::DeadLetterFile(_) => {
                Err(Failure::usage("arguments", "this command needs a sink")
                    .advise("pass its name or --config instead of --file"))
            }
        }
    }

    /// Compares the target with its views, and returns a report for each view.
    ///
    /// # Errors
    /// Returns an error if the target or a view cannot be read. A difference is not an error.
    pub async fn verify(&mut self, options: VerifyOptions) -> Result<Vec<ViewReport>, Failure> {
        let verified = self.compare(&options, self.keeps_differences).await?;
        let report = |view| ViewReport::new(view, options.show, options.values);
        let reports = verified.iter().map(report).collect();
        let is_sampled = options.sample < 100.0;
        self.differences = self.keeps_differences.then_some((verified, is_sampled));
        Ok(reports)
    }

    async fn compare(
        &mut self,
        options: &VerifyOptions,
        is_for_repair: bool,
    ) -> Result<Vec<Verified>, Failure> {
        let deployment = self.deployment().await?;
        let memory_bytes = options.memory as usize;
        // Collect one extra difference to detect whether the list is truncated.
        let mut max_differences = options.show.saturating_add(1);
        if is_for_repair {
            max_differences =
                verify::max_repaired_keys(&deployment, memory_bytes).max(max_differences);
        }
        let request = VerifyRequest {
            view: options.view.clone(),
            sample: options.sample / 100.0,
            memory_bytes,
            max_differences,
            max_values: options.show,
        };
        self.progress.of_views.store(0, Relaxed);
        self.progress.of_targets.store(0, Relaxed);
        verify::compare(&deployment, request, &self.progress).await
    }

    /// Rewrites the rows that differ in the target.
    ///
    /// # Errors
    /// Returns an error if the comparison or the write fails, or a view has no key.
    pub async fn repair(&mut self, options: RepairOptions) -> Result<RepairReport, Failure> {
        let (verified, is_sampled) = match self.differences.take() {
            Some(kept) => kept,
            None => {
                let all_keys = VerifyOptions {
                    view: options.view,
                    ..VerifyOptions::default()
                };
                (self.compare(&all_keys, true).await?, false)
            }
        };
        let deployment = self.deployment().await?;
        let Repaired { written, left } =
            verify::repair(&deployment, verified, is_sampled, options.dry_run).await?;
        Ok(RepairReport { written, left })
    }
}

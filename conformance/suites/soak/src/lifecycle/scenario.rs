//! The state of one seed, and the loop over its steps.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::Result;
use e2e::{Host, Random};
use futures::future::LocalBoxFuture;

use super::bugs::Bug;
use super::plan::{Action, Plan};
use super::row::Row;
use super::serve::TENANT;
use super::sink::Sink;
use super::source::{PINNED_KEY, Source, VIEW};
use super::targets::Target;

/// The number of a worker's last log lines that a failure shows.
const LOG_LINES: usize = 12;

#[derive(Clone, Copy)]
pub struct RunOptions {
    pub timeout: Duration,
    pub is_verbose: bool,
}

pub struct Failure {
    /// The last of them failed; zero if the first start did.
    pub steps_begun: usize,
    pub error: anyhow::Error,
}

impl Failure {
    /// Identifies the check that failed. Checks put details after the first line.
    pub fn summary(&self) -> String {
        let cause = self.error.root_cause().to_string();
        cause.lines().next().unwrap_or_default().to_owned()
    }
}

/// Starts an empty target.
pub type StartTarget<T> = fn() -> LocalBoxFuture<'static, Result<T>>;

pub struct Scenario<T> {
    // Fields drop in this order, so the worker ends before its servers and its folder.
    pub worker: Option<Host>,
    pub target: T,
    pub start_target: StartTarget<T>,
    pub source: Source,
    pub sink: Sink,
    pub options: RunOptions,
    pub seed: u64,
    /// What [`Target::user_data`] must still contain.
    pub user_data: BTreeMap<String, String>,
    /// The sink id that created the place, now and in the backup.
    pub creator: Option<String>,
    pub creator_in_backup: Option<String>,
    /// Events that the operator has given up with `dlq discard`.
    pub discarded: Vec<Row>,
    /// Whether this step gives the sink a reason to stop and ask for an operator.
    pub may_stop: bool,
    /// Whether this step causes a difference that only `verify` can notice.
    pub may_differ: bool,
    /// The deliberate bug that a step has planted.
    pub bug: Option<Bug>,
}

/// Plays a plan against a new target.
pub async fn play<T: Target>(
    start_target: StartTarget<T>,
    plan: &Plan,
    options: RunOptions,
) -> Result<(), Failure> {
    let mut steps_begun = 0;
    let played = async {
        let mut scenario = Scenario::new(start_target, plan, options).await?;
        let result = scenario.run(plan, &mut steps_begun).await;
        if let Some(worker) = scenario.worker.take()
            && result.is_err()
        {
            scenario.trace(format_args!("the worker's log:\n{}", worker.output()));
        }
        result.and(scenario.target.close().await)
    };
    let result = played.await;
    result.map_err(|error| Failure { steps_begun, error })
}

impl<T: Target> Scenario<T> {
    async fn new(start_target: StartTarget<T>, plan: &Plan, options: RunOptions) -> Result<Self> {
        let target = start_target().await?;
        let is_stock = matches!(plan.first_action(), Some(Action::Gaps(_)));
        let mut source = Source::start_with(target.traits().is_keyed, is_stock).await?;
        source.has_numerics = target.traits().rounds_numerics;
        source.has_null_key = target.traits().stores_null_keys;
        if target.traits().shares_rows {
            source.put(PINNED_KEY, false);
        }
        if !plan.starts_empty {
            let mut random = Random::seeded(plan.seed);
            (0..4).for_each(|_| source.put_any(&mut random, false));
        }
        source.recreate().await?;
        let sink = Sink {
            folder: source.folder(),
            materialize_url: source.url(),
            view: VIEW,
            mode: plan.mode,
            has_second_view: plan.has_second_view,
            follows: plan.follows,
            watches_key: plan.watches_key,
            rejects_bad_rows: true,
            ..Sink::default()
        };
        let mut sink = sink.named(TENANT, "first");
        if plan.uses_flags {
            sink.derive(&target, options.timeout).await?;
        }
        Ok(Self {
            worker: None,
            target,
            start_target,
            source,
            sink,
            options,
            seed: plan.seed,
            user_data: BTreeMap::new(),
            creator: None,
            creator_in_backup: None,
            discarded: Vec::new(),
            may_stop: false,
            may_differ: false,
            bug: None,
        })
    }

    async fn run(&mut self, plan: &Plan, steps_begun: &mut usize) -> Result<()> {
        self.user_data = self.target.user_data().await?;
        self.add_foreign_row(0).await?;
        if plan.steps.iter().any(|step| step.action == Action::Restore) {
            self.target.back_up().await?;
        }
        // These actions choose the rows of the first snapshot.
        if !matches!(
            plan.first_action(),
            Some(Action::Crashes(_) | Action::Handovers(_) | Action::Gaps(_))
        ) {
            self.settle().await?;
            self.check().await?;
        }
        for step in &plan.steps {
            *steps_begun += 1;
            self.trace(format_args!("step {step}"));
            self.creator.get_or_insert_with(|| self.sink.id.clone());
            self.may_stop = false;
            self.may_differ = false;
            self.add_foreign_row(*steps_begun).await?;
            // Another user takes over a key before the first step and before the final resync.
            if *steps_begun == 1 || step.action == Action::Resync {
                self.reuse_key(step).await?;
            }
            self.apply(step).await?;
            self.settle().await?;
            self.check().await?;
        }
        Ok(())
    }

    pub fn trace(&self, line: std::fmt::Arguments<'_>) {
        if self.options.is_verbose {
            println!("seed {}: {line}", self.seed);
        }
    }
}

/// The end of a process's output.
pub fn tail(output: &str) -> String {
    let lines: Vec<_> = output.lines().collect();
    lines[lines.len().saturating_sub(LOG_LINES)..].join("\n")
}

//! Shows results as they come, and the mistakes at the end.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::io::IsTerminal as _;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use indicatif::ProgressBar;
use mz_sink_kit::{DeliveryCheck, Finding, Leftover, Progress, Scenario, Test};
use mz_sink_message::plural::counted;
use mz_sink_runtime::Failure;
use tokio::task::JoinSet;

use crate::output::{self, LiveLine, one_line};

/// How often the line at the bottom is written again.
const TICK: Duration = Duration::from_millis(100);

/// Lines of a scenario that are shown.
const SCENARIO: usize = 30;

/// Lines of a trace that are shown.
const TRACE: usize = 40;

/// Names of leftover views that are shown.
const LEFTOVERS: usize = 10;

const UNVERIFIED: &str = "some tests could only verify that each batch produced events, because no \
    event had a word or a long number that is unique to its row";

const KEYS_ONLY: &str = "some tests could only verify the keys of rows, because the sink has read back \
    none of their other columns";

/// What is shown of one test.
pub(super) struct Shown {
    is_json: bool,
    progress: Arc<Progress>,
    started: Instant,
}

/// Lists scenarios.
pub(super) fn list(scenarios: &[Scenario]) -> Result<(), Failure> {
    let mut text = String::new();
    for scenario in scenarios {
        // Writing to a string cannot fail.
        let _ = writeln!(text, "{:<16} {}", scenario.name, one_line(&scenario.about));
    }
    output::print(&text)
}

impl Shown {
    pub(super) fn new(name: &str, is_json: bool, progress: Arc<Progress>) -> Result<Self, Failure> {
        if !is_json {
            output::print(&format!("testing {}\n", one_line(name)))?;
        }
        Ok(Self {
            is_json,
            progress,
            started: Instant::now(),
        })
    }

    /// A line that counts the runs, if somebody can see it. Dropping the result ends it.
    pub(super) fn live(&self) -> JoinSet<()> {
        let mut task = JoinSet::new();
        let progress = self.progress.clone();
        let is_json = self.is_json;
        task.spawn(async move {
            if is_json || !std::io::stderr().is_terminal() {
                return;
            }
            let bar = ProgressBar::new_spinner();
            let live = LiveLine::new(bar);
            loop {
                live.set(counted(progress.runs.load(Relaxed), "run", "runs"));
                tokio::time::sleep(TICK).await;
            }
        });
        task
    }

    /// A result.
    pub(super) fn test(&mut self, test: &Test) {
        if self.is_json {
            return;
        }
        let result = match &test.finding {
            None if test.has_ended_early() || test.is_unverified() => "part",
            None => "ok  ",
            Some(_) => "FAIL",
        };
        let runs = match test.runs {
            1 => String::new(),
            runs => format!("{runs} runs, "),
        };
        let mut line = format!(
            "  {result} {:<26} {runs}{:.0} ms\n",
            one_line(&test.id),
            test.took.as_secs_f64() * 1000.0
        );
        if let Some(finding) = &test.finding {
            line += &format!("       {} ({})\n", one_line(&finding.what), finding.rule.id);
            if let Some(detail) = finding.details.first() {
                let _ = writeln!(line, "       {}", one_line(detail));
            }
        }
        // A reader that has gone does not end the test.
        let _ = output::print(&line);
    }

    /// Lists what is still in the target, after an error has ended the test.
    pub(super) fn leftovers(&self) {
        for line in left_behind(&self.progress.leftovers()).trim().lines() {
            output::tell(line);
        }
    }

    /// The mistakes, each once. `command` repeats a test when `--only` follows.
    pub(super) fn end(&self, command: &str, tests: &[Test]) -> Result<(), Failure> {
        let findings: Vec<_> = tests
            .iter()
            .filter_map(|test| test.finding.as_ref())
            .collect();
        let runs = self.progress.runs.load(Relaxed);
        let took = self.started.elapsed().as_secs_f64();
        let leftovers = self.progress.leftovers();
        let skipped = self.progress.skipped();
        let partial = tests.iter().filter(|test| test.has_ended_early());
        let partial: Vec<_> = partial.map(|test| &test.id).collect();
        let unverified = tests.iter().filter(|test| test.is_unverified());
        let unverified: Vec<_> = unverified.map(|test| &test.id).collect();
        if self.is_json {
            let json = serde_json::json!({
                "tests": tests, "runs": runs, "seconds": (took * 1000.0).round() / 1000.0,
                "left": leftovers, "skipped": BTreeMap::from_iter(skipped),
                "ended_early": partial, "unverified": unverified,
            });
            output::print(&output::json(&format!("{json}\n")))?;
        } else {
            let mut text = String::new();
            let mut told = BTreeSet::new();
            for finding in &findings {
                if told.insert(finding.rule.id) {
                    text += &explained(command, finding);
                }
            }
            let notes: BTreeSet<_> = tests.iter().flat_map(|test| &test.notes).collect();
            for note in notes {
                let _ = write!(text, "\nnote: {}\n", one_line(note));
            }
            let has_rows =
                (tests.iter()).any(|test| test.delivery_check == DeliveryCheck::KeysOnly);
            let (note, limit) = if has_rows {
                (KEYS_ONLY, "only compared keys")
            } else {
                (UNVERIFIED, "only counted events")
            };
            if !unverified.is_empty() {
                let _ = write!(text, "\nnote: {note}\n");
            }
            text += &not_applicable(&skipped);
            text += &left_behind(&leftovers);
            let total = counted(tests.len(), "test", "tests");
            let verdict = match findings.len() {
                0 => passed(tests.len(), partial.len(), unverified.len(), limit),
                failed => format!("{failed} of {total} failed"),
            };
            let runs = counted(runs, "run", "runs");
            let _ = writeln!(text, "\n{verdict} ({runs}, {took:.1} s)");
            output::print(&text)?;
        }
        let rules: BTreeSet<_> = findings.iter().map(|finding| finding.rule.id).collect();
        match rules.len() {
            0 => Ok(()),
            count => {
                let rules = rules.into_iter().collect::<Vec<_>>().join(", ");
                let lines = if count == 1 { "line" } else { "lines" };
                let text = format!("the sink breaks {count} {lines} of the contract: {rules}");
                Err(Failure::failed("broken-contract", text))
            }
        }
    }
}

/// The verdict on `total` tests without a finding. `limit` says what the `unverified` ones did.
fn passed(total: usize, ended_early: usize, unverified: usize, limit: &str) -> String {
    let passed = counted(total - ended_early - unverified, "test", "tests");
    let early = format!("{ended_early} ended early");
    let counted = format!("{unverified} {limit}");
    match (ended_early, unverified) {
        (0, 0) => format!("{passed} passed"),
        (_, 0) => format!("{passed} passed, and {early}"),
        (0, _) => format!("{passed} passed, and {counted}"),
        _ => format!("{passed} passed, {early}, and {counted}"),
    }
}

/// The scenarios that were left out, grouped by the reason.
fn not_applicable(skipped: &[(String, String)]) -> String {
    let mut groups = BTreeMap::<_, Vec<_>>::new();
    for (scenario, reason) in skipped {
        groups.entry(reason).or_default().push(scenario.as_str());
    }
    let mut text = String::new();
    if !groups.is_empty() {
        text += "\nthese scenarios were left out:\n";
    }
    for (reason, scenarios) in groups {
        let _ = writeln!(text, "  {}: {reason}", scenarios.join(", "));
    }
    text
}

/// What is still in the target, and how to avoid that.
fn left_behind(leftovers: &[Leftover]) -> String {
    let views: Vec<_> = leftovers.iter().flat_map(|run| &run.views).collect();
    let Some(first) = views.first() else {
        return String::new();
    };
    let prefix = first.split_inclusive('x').next().unwrap_or(first);
    let mut text = format!(
        "\nleft in the target: the data of {} from {}, all with names that begin with `{prefix}`\n",
        counted(views.len(), "view", "views"),
        counted(leftovers.len(), "run", "runs"),
    );
    for view in views.iter().take(LEFTOVERS) {
        let _ = writeln!(text, "  {}", one_line(view));
    }
    let hidden = views.len().saturating_sub(LEFTOVERS);
    if hidden > 0 {
        let _ = writeln!(text, "  ({hidden} more; use --json to see all)");
    }
    text + "  hint: `test` removes them if the sink exports `retirement`, or with `test.clean`\n"
}

/// A mistake, for its author.
fn explained(command: &str, finding: &Finding) -> String {
    let mut text = format!(
        "\n{}: {}\n  {}\n",
        finding.rule.id,
        finding.rule.line,
        one_line(&finding.what)
    );
    let mut add = |indent: &str, line: &str| {
        text += &format!("{indent}{}\n", one_line(line));
    };
    for detail in &finding.details {
        add("    ", detail);
    }
    add("  hint: ", finding.rule.advice);
    add("", "  in this scenario:");
    let lines = finding.scenario.lines();
    let lines = lines.filter(|line| !line.starts_with("rule "));
    for line in lines.clone().take(SCENARIO) {
        add("    ", line);
    }
    let hidden = lines.count().saturating_sub(SCENARIO);
    if hidden > 0 {
        let note = format!("({hidden} more; use --json to see all lines)");
        add("    ", &note);
    }
    add("", "  trace:");
    let hidden = finding.trace.len().saturating_sub(TRACE);
    if hidden > 0 {
        let note = format!("({hidden} earlier; use --json to see all lines)");
        add("    ", &note);
    }
    for line in &finding.trace[hidden..] {
        add("    ", line);
    }
    let rerun = format!("  to reproduce: {command} --only {}", finding.id);
    add("", &rerun);
    text
}

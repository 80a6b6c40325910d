//! `mz-wasm-sink verify`.

mod repair;
mod report;

use std::io::IsTerminal;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use bytesize::ByteSize;
use clap::Args;
use indicatif::{HumanCount, HumanDuration, ProgressBar};
use mz_sink_admin::recovery::{MAX_DIFFERENCES, VerifyOptions, ViewReport};
use mz_sink_compare::verification::Unrepaired;
use mz_sink_driver::VerifyProgress;
use mz_sink_message::{command_with, short_command};
use mz_sink_runtime::Failure;

use crate::commands::catch_up;
use crate::commands::chosen::ChosenSink;
use crate::commands::remote::ProcessArguments;
use crate::commands::runtime::block_on;
use crate::commands::target::{Intent, Target};
use crate::output::{self, LiveLine};
use crate::telemetry::{self, LogFormat};

/// How often the progress is shown.
const LOOK: Duration = Duration::from_millis(500);

/// Arguments of `verify`.
#[derive(Args)]
pub struct Arguments {
    #[command(flatten)]
    sink: ChosenSink,
    /// Compare only this view.
    #[arg(long, value_name = "NAME")]
    view: Option<String>,
    /// Compare only this percentage of the keys. Each run takes a different sample.
    #[arg(long, value_name = "PERCENT", default_value = "100", value_parser = percent)]
    sample: f64,
    /// Show the values of differing rows, not just their keys.
    #[arg(long)]
    values: bool,
    /// Show at most this many differing rows per view.
    #[arg(long, value_name = "NUMBER", default_value_t = 20)]
    show: usize,
    /// Rewrite the differing rows from the view, then compare again. Asks for confirmation first.
    #[arg(long)]
    repair: bool,
    /// Show what `--repair` would write, without writing anything.
    #[arg(long)]
    dry_run: bool,
    /// Skip the confirmation prompt.
    #[arg(long, short)]
    yes: bool,
    /// Print one JSON object for each comparison. A repair is followed by a second one.
    #[arg(long)]
    json: bool,
    /// Memory for rows. Rows that do not fit are spilled to `buffer.dir`.
    #[arg(long, value_name = "BYTES", default_value = "128MiB")]
    memory: ByteSize,
    #[command(flatten)]
    server: ProcessArguments,
}

fn percent(text: &str) -> Result<f64, String> {
    match text.trim_end_matches('%').parse() {
        Ok(percent) if percent > 0.0 && percent <= 100.0 => Ok(percent),
        _ => Err("must be a number greater than 0 and at most 100".into()),
    }
}

/// Compares the target with its views, and repairs it if that is wanted.
///
/// # Errors
/// When they differ, or cannot be compared.
pub fn run(arguments: &Arguments) -> Result<(), Failure> {
    telemetry::start(LogFormat::Text);
    let repairs = arguments.repair || arguments.dry_run;
    let intent = Intent {
        is_query: arguments.json && !arguments.repair,
        ..Intent::action("verify", arguments.yes)
    };
    let mut target = match arguments.sink.on_server(&arguments.server)? {
        Some(served) => Target::remote(served, intent),
        None => Target::local(arguments.sink.summarized()?.0, &arguments.server, intent)?,
    };
    if let Target::Local(executor) = &mut target {
        executor.keeps_differences = repairs;
    }
    block_on(async {
        match verify_and_repair(&mut target, arguments).await {
            Err(failure) if arguments.repair && !arguments.dry_run => {
                catch_up::offer(&mut target, failure, arguments.yes).await?;
                verify_and_repair(&mut target, arguments).await
            }
            Err(failure) if catch_up::applies(&target, &failure) => Err(failure.advise_with(
                "or run {}, which lets a stopped sink catch up first",
                [command_with("verify", ["--repair"])],
            )),
            result => result,
        }
    })
}

async fn verify_and_repair(target: &mut Target, arguments: &Arguments) -> Result<(), Failure> {
    let views = verify(target, arguments).await?;
    print(&views, arguments)?;
    if is_right(&views) {
        return Ok(());
    }
    if !arguments.repair && !arguments.dry_run {
        let failure = Failure::failed("different", "the target differs from its view");
        if has_triggers(&views) {
            return Err(failure.advise(
                "if a trigger skips rows or sets a column that differs, make it ignore the sink's role, or \
                 leave that column out of the view. Otherwise use --repair to correct it",
            ));
        }
        return Err(failure
            .advise("check for other writers and duplicate keys, and use --repair to correct it"));
    }
    repair::confirm_repair(target, &views, arguments)?;
    let rejected = |views: &[ViewReport]| views.iter().map(|view| view.rejected).sum::<u64>();
    let rejected_before = rejected(&views);
    let mut before = views;
    let (views, is_complete) = loop {
        let is_complete = repair::repair(target, arguments).await?;
        // The target can have rows that no write replaces, for example without a key.
        let after = verify(target, arguments).await?;
        // A repair has a limited size, so repairs are repeated for as long as they help.
        let differing = |views: &[ViewReport]| views.iter().map(repair::differing).sum::<usize>();
        let was_limited = before
            .iter()
            .any(|view| repair::differing(view) > MAX_DIFFERENCES);
        if !was_limited || is_right(&after) || differing(&after) >= differing(&before) {
            break (after, is_complete);
        }
        before = after;
    };
    if arguments.json || !is_right(&views) {
        print(&views, arguments)?;
    }
    if is_right(&views) {
        // A comparison excuses a row that the repair has made a dead letter, and a sample can miss it.
        if !is_complete && (rejected(&views) > rejected_before || arguments.sample < 100.0) {
            let failure = Failure::failed("different", "some rows could not be repaired");
            return Err(target.advise(failure.advise_with(
                "{} shows those that the target has refused",
                [short_command("dlq list")],
            )));
        }
        return say(
            if rejected(&views) > 0 {
                "the target now matches except for dead letters"
            } else {
                "the target now matches"
            },
            arguments,
        );
    }
    let failure = Failure::failed("different", "the target still differs from its view");
    let failure = if views
        .iter()
        .all(|view| view.is_right || view.awaits_refresh)
    {
        failure.map_message(|message| Unrepaired::AwaitsRefresh.advise(message))
    } else if arguments.sample < 100.0 {
        failure.advise("repeat the command without --sample to repair all rows")
    } else if has_triggers(&views) {
        failure.map_message(|message| Unrepaired::Triggers.advise(message))
    } else {
        failure.advise_with("use {} to rewrite all rows", [short_command("resnapshot")])
    };
    Err(target.advise(failure))
}

/// Prints a line for people, which must not end up among JSON.
fn say(line: &str, arguments: &Arguments) -> Result<(), Failure> {
    if arguments.json {
        output::tell(line);
        return Ok(());
    }
    output::print(&format!("{line}\n"))
}

fn has_triggers(views: &[ViewReport]) -> bool {
    views.iter().any(|view| !view.triggers.is_empty())
}

fn is_right(views: &[ViewReport]) -> bool {
    views.iter().all(|view| view.is_right)
}

fn print(views: &[ViewReport], arguments: &Arguments) -> Result<(), Failure> {
    let text = if arguments.json {
        report::json(views)
    } else {
        report::text(views, arguments.sample)
    };
    output::print(&output::json(&text))
}

async fn verify(target: &mut Target, arguments: &Arguments) -> Result<Vec<ViewReport>, Failure> {
    let options = VerifyOptions {
        view: arguments.view.clone(),
        sample: arguments.sample,
        show: arguments.show,
        values: arguments.values,
        memory: arguments.memory.as_u64(),
    };
    let Target::Local(executor) = &*target else {
        return target.verify(options).await;
    };
    let progress = executor.progress();
    tokio::select! {
        views = target.verify(options) => views,
        () = show(&progress) => Ok(Vec::new()),
    }
}

/// Shows how far the pass is, for ever.
async fn show(progress: &VerifyProgress) {
    let bar = ProgressBar::new_spinner();
    bar.enable_steady_tick(LOOK);
    let live = std::io::stderr().is_terminal().then(|| LiveLine::new(bar));
    let started = Instant::now();
    let mut last = (0, 0);
    loop {
        tokio::time::sleep(LOOK).await;
        let Some(live) = &live else { continue };
        let of_views = progress.of_views.load(Relaxed);
        let of_targets = progress.of_targets.load(Relaxed);
        let rate = of_targets as f64 / started.elapsed().as_secs_f64();
        // Once the views are read, the targets should have about as many rows.
        let is_known = last.0 == of_views && of_views > of_targets && rate > 0.0;
        let left = is_known.then(|| Duration::from_secs_f64((of_views - of_targets) as f64 / rate));
        let left = left.map_or_else(String::new, |left| {
            format!(", {} left", HumanDuration(left))
        });
        live.set(format!(
            "{} view rows, {} target rows, {}/s{left}",
            HumanCount(of_views),
            HumanCount(of_targets),
            HumanCount(rate as u64),
        ));
        last = (of_views, of_targets);
    }
}

//! `mz-wasm-sink resend`.

use std::convert::Infallible;
use std::io::IsTerminal;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, UNIX_EPOCH};

use indicatif::{HumanCount, ProgressBar};
use mz_sink_admin::recovery::{ResendOptions, ResendReport};
use mz_sink_message::plural::counted;
use mz_sink_runtime::Failure;
use mz_sink_runtime::resend::ResendProgress;
use serde_json::json;

use crate::commands::catch_up;
use crate::commands::chosen::ChosenSink;
use crate::commands::confirm::require;
use crate::commands::remote::ProcessArguments;
use crate::commands::runtime::block_on;
use crate::commands::target::{Intent, Target};
use crate::output::{self, LiveLine, one_line};
use crate::signals;
use crate::telemetry::{self, LogFormat};

/// How often the progress is shown on a terminal, and how often elsewhere.
const LIVE_INTERVAL: Duration = Duration::from_millis(500);
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// How long the current part may take after a signal. A second signal ends the process at once.
const STOP_WITHIN: Duration = Duration::from_secs(3600);

/// Arguments of `resend`.
#[derive(clap::Args)]
pub struct Arguments {
    #[command(flatten)]
    sink: ChosenSink,
    /// Send only the rows that match, such as "customer_id = 7". It compares columns with values by =,
    /// <>, <, <=, >, >=, IN, BETWEEN, LIKE and IS NULL, and combines those with AND, OR and NOT.
    #[arg(long = "where", value_name = "CONDITION")]
    condition: Option<String>,
    /// Send an event sink the changes from this time on, instead of the current rows. A time is like
    /// 2026-03-02T10:00:00Z, 2h for two hours ago, or a Materialize timestamp.
    #[arg(long, value_name = "TIME", value_parser = time)]
    since: Option<u64>,
    /// Send only the changes before this time. Default: all that are committed.
    #[arg(long, value_name = "TIME", value_parser = time, requires = "since")]
    until: Option<u64>,
    /// The view. Required if the sink has several.
    #[arg(long, value_name = "NAME")]
    view: Option<String>,
    /// Count the rows or events, without sending anything.
    #[arg(long)]
    dry_run: bool,
    /// Skip the confirmation prompt.
    #[arg(long, short)]
    yes: bool,
    /// Print one JSON object.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    server: ProcessArguments,
}

/// Parses a time into milliseconds since the Unix epoch.
fn time(text: &str) -> Result<u64, &'static str> {
    const EXPECTED: &str = "expected a time with its zone such as 2026-03-02T10:00:00Z, an age such as 2h, or a timestamp";
    if let Ok(timestamp) = text.parse() {
        return Ok(timestamp);
    }
    let millis = match text.parse::<jiff::Timestamp>() {
        Ok(time) => time.as_millisecond().try_into().ok(),
        Err(_) => {
            let age = mz_sink_config::parse_duration(text).map_err(|_| EXPECTED)?;
            let now = UNIX_EPOCH.elapsed().unwrap_or_default();
            now.checked_sub(age).map(|time| time.as_millis() as u64)
        }
    };
    millis.ok_or(EXPECTED)
}

/// Sends the selected rows or events again.
///
/// # Errors
/// Returns an error if some of them were not sent.
pub fn run(arguments: &Arguments) -> Result<(), Failure> {
    telemetry::start(LogFormat::Text);
    let intent = Intent::action("resend", arguments.yes);
    let mut target = match arguments.sink.on_server(&arguments.server)? {
        Some(served) => Target::remote(served, intent),
        None => Target::local(arguments.sink.summarized()?.0, &arguments.server, intent)?,
    };
    target.require_recovery()?;
    let options = |dry_run| ResendOptions {
        view: arguments.view.clone(),
        condition: arguments.condition.clone(),
        since: arguments.since,
        until: arguments.until,
        dry_run,
    };
    let report = block_on(async {
        if arguments.dry_run {
            return resend(&mut target, options(true), &ResendProgress::default()).await;
        }
        if !arguments.yes {
            let count = with_catch_up(&mut target, options(true), arguments, false).await?;
            let question = format!("send {} again?", arguments.counted(count.selected));
            require(&question, count.selected == 0, "nothing was sent")?;
        }
        with_catch_up(&mut target, options(false), arguments, true).await
    })?;
    if arguments.json {
        output::print(&output::json(&format!("{}\n", json!(report))))?;
    } else {
        output::print(&arguments.text(&report))?;
    }
    if report.left.is_empty() || arguments.dry_run {
        return Ok(());
    }
    Err(
        Failure::failed("not-resent", "some rows could not be sent again").advise_with(
            "fix the cause, and repeat the command. If {} shows any of them, replay those",
            [mz_sink_message::command("dlq list")],
        ),
    )
}

/// Runs the resend, after a stopped sink has caught up if it must. With `handles_signals`, the first
/// signal lets the current part finish, so that no key is left with an old event.
async fn with_catch_up(
    target: &mut Target,
    options: ResendOptions,
    arguments: &Arguments,
    handles_signals: bool,
) -> Result<ResendReport, Failure> {
    let progress = ResendProgress::default();
    let is_local = matches!(target, Target::Local(_));
    let signal = (handles_signals && is_local).then(|| signals::watch(STOP_WITHIN));
    let signal = signal.transpose()?;
    let interrupt = async {
        if let Some(mut signal) = signal
            && signal.wait_for(|is_asked| *is_asked).await.is_ok()
        {
            progress.is_interrupted.store(true, Relaxed);
        }
        std::future::pending().await
    };
    let work = async {
        match resend(target, options.clone(), &progress).await {
            Err(failure) => catch_up::offer(target, failure, arguments.yes).await?,
            report => return report,
        }
        resend(target, options, &progress).await
    };
    tokio::select! {
        report = work => report,
        never = interrupt => never,
    }
}

async fn resend(
    target: &mut Target,
    options: ResendOptions,
    progress: &ResendProgress,
) -> Result<ResendReport, Failure> {
    let is_local = matches!(target, Target::Local(_));
    tokio::select! {
        report = target.resend(options, progress) => report,
        never = show(progress), if is_local => match never {},
    }
}

async fn show(progress: &ResendProgress) -> Infallible {
    let live = std::io::stderr().is_terminal().then(|| {
        let bar = ProgressBar::new_spinner();
        bar.enable_steady_tick(LIVE_INTERVAL);
        LiveLine::new(bar)
    });
    loop {
        tokio::time::sleep(live.as_ref().map_or(LOG_INTERVAL, |_| LIVE_INTERVAL)).await;
        let selected = HumanCount(progress.selected.load(Relaxed));
        let sent = HumanCount(progress.sent.load(Relaxed));
        let line = format!("{selected} selected, {sent} sent");
        match &live {
            Some(live) => live.set(line),
            None => output::tell(&line),
        }
    }
}

impl Arguments {
    fn counted(&self, count: u64) -> String {
        match self.since {
            Some(_) => counted(count, "event", "events"),
            None => counted(count, "row", "rows"),
        }
    }

    fn text(&self, report: &ResendReport) -> String {
        let view = one_line(&report.view);
        let mut text = if self.dry_run {
            format!("would send {} of {view}\n", self.counted(report.selected))
        } else {
            format!("sent {} of {view}\n", self.counted(report.sent))
        };
        if report.followed > 0 {
            let keys = counted(report.followed, "key", "keys");
            text += &format!("sent the current state of {keys} whose last event was outdated\n");
        }
        for (reason, count) in &report.left {
            text += &format!(
                "{} left: {}\n",
                self.counted(*count as u64),
                one_line(reason)
            );
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_is_a_timestamp_an_instant_with_its_zone_or_an_age() {
        assert_eq!(time("1772445600000"), Ok(1_772_445_600_000));
        assert_eq!(time("2026-03-02T10:00:00Z"), Ok(1_772_445_600_000));
        assert_eq!(time("2026-03-02T11:00:00+01:00"), Ok(1_772_445_600_000));
        assert!(time("2h").unwrap() < time("1h").unwrap());
        for invalid in [
            "2026-03-02T10:00:00",
            "yesterday",
            "1960-01-01T00:00:00Z",
            "",
        ] {
            assert!(time(invalid).is_err(), "{invalid}");
        }
    }
}

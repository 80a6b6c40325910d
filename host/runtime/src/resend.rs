//! Sends selected rows or events of a deployed sink again.
//!
//! The selection is kept in a temporary file, and written in parts: current rows as a repair writes
//! them, and events as a replay does. Each part claims the sink, and a worker continues in between.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::{Duration, UNIX_EPOCH};

use mz_sink_core::dead_letter::entry;
use mz_sink_core::types::{Envelope, Guarantee, Timestamp};
use mz_sink_driver::{
    RepairHooks, ReplayFailure, ResendRequest, ResendSelection, select_for_resend,
};
use mz_sink_message::{Message, command_with, plural, short_command};
use mz_sink_replay::read::ReplayOptions;
use mz_sink_replay::{Entries, PackedKeys, ReplayError, Replayed, Stays};

use crate::dead_letters::{
    self, InFlight, MEMORY_PER_BYTE, MEMORY_PER_KEY, MIN_PART_BYTES, Selected, WorkerDeadLetters,
    replay_failure,
};
use crate::worker::spill_files;
use crate::{Deployment, Failure, verify};

/// How often a key is tried that has changed at the very end of the last commit, and the wait for the
/// next commit in between.
const ATTEMPTS: usize = 4;
const COMMIT_WAIT: Duration = Duration::from_secs(1);

const DUPLICATED: &str = "its key is duplicated, or was during the period; once it is unique, \
                          `--where` without `--since` sends its current row";

/// The state of a running resend, which another task can watch and interrupt.
#[derive(Debug, Default)]
pub struct ResendProgress {
    /// The rows or events that have matched so far.
    pub selected: AtomicU64,
    /// The number of them that the sink has accepted.
    pub sent: AtomicU64,
    /// Set this to stop after the current part.
    pub is_interrupted: AtomicBool,
}

/// The outcome of [`resend`].
#[derive(Debug, Default)]
pub struct Resent {
    /// The name of the view.
    pub view: String,
    /// The number of rows or events that matched.
    pub selected: u64,
    /// The number of them that the sink has accepted.
    pub sent: u64,
    /// The number of current rows and deletes that have followed outdated events.
    pub followed: u64,
    /// The number of rows or events that could not be sent, by reason.
    pub left: BTreeMap<String, usize>,
    /// Whether any event has become a dead letter.
    has_dead_letters: bool,
}

/// Sends what `request` selects, or with `is_dry_run` only counts it.
///
/// # Errors
/// Returns an error if the request does not fit the sink, a part fails, or the resend is interrupted.
pub async fn resend(
    deployment: &Deployment,
    request: &ResendRequest,
    is_dry_run: bool,
    progress: &ResendProgress,
) -> Result<Resent, Failure> {
    let options = ReplayOptions {
        resends_rows: request.since.is_none(),
        selects_keys: true,
        is_partial_repair: true,
        keeps_deleted_rows: false,
        ..dead_letters::replay_options(deployment)
    };
    check(deployment, request, options).map_err(|message| Failure::usage("arguments", message))?;
    let mut selected = Selected::default();
    let selection = select(deployment, request, &mut selected, progress).await?;
    let mut resent = Resent {
        view: selection.view,
        selected: selected.len() as u64,
        ..Resent::default()
    };
    if selection.duplicated_keys > 0 {
        resent
            .left
            .insert(DUPLICATED.into(), selection.duplicated_keys);
    }
    if is_dry_run {
        return Ok(resent);
    }
    let cost: fn(usize) -> usize = if deployment.session().guarantee == Guarantee::AtLeastOnce {
        |length| length * MEMORY_PER_BYTE
    } else {
        |_| MEMORY_PER_KEY
    };
    let part_bytes = (deployment.config.buffer.memory as usize).max(MIN_PART_BYTES);
    for part in selected.parts(part_bytes, cost) {
        if progress.is_interrupted.load(Relaxed) {
            return Err(resent.ended_by(interrupted()));
        }
        let mut entries = Entries::default();
        for entry in selected.read(&part) {
            if options.resends_rows {
                entries.push_key(entry?);
            } else {
                entries.letters.push(entry?);
            }
        }
        let written = Box::pin(resent.write(deployment, entries, options)).await;
        progress.sent.store(resent.sent, Relaxed);
        written.map_err(|failure| resent.ended_by(failure))?;
    }
    Ok(resent)
}

/// Makes dead letters of the events that are not completely `written`, and returns their number.
fn settle(
    deployment: &Deployment,
    in_flight: InFlight,
    written: &[Replayed],
) -> Result<usize, Failure> {
    // Even a write that delivers nothing has an entry.
    if written.is_empty() {
        return in_flight.cancel().map(|()| 0).map_err(not_recorded);
    }
    let outcomes = written.iter().flat_map(Replayed::outcomes);
    let delivered = outcomes.filter_map(|(event, stays)| stays.is_none().then_some(event.id));
    let store = WorkerDeadLetters::new(&deployment.config, deployment.state()?.clone())?;
    (in_flight.finish(&delivered.collect(), &store)).map_err(not_recorded)
}

fn not_recorded(error: io::Error) -> Failure {
    Failure::failed(
        "dead-letter",
        format!("the events of the resend cannot be recorded: {error}"),
    )
}

fn interrupted() -> Failure {
    Failure::failed("interrupted", "the resend was interrupted")
        .advise("repeat the command to send everything")
}

/// Refuses a request that the sink's target cannot take.
fn check(
    deployment: &Deployment,
    request: &ResendRequest,
    options: ReplayOptions,
) -> Result<(), Message> {
    let session = deployment.session();
    let counts_rows = session.envelope == Envelope::Diff && !options.pairs_rows;
    let repair = || command_with("verify", ["--repair"]);
    match (request.since, request.until) {
        (None, Some(_)) => Err(Message::new("--until needs --since").advise("pass both")),
        (Some(since), Some(until)) if until <= since => {
            Err(Message::new("the period is empty").advise("pass an --until that is after --since"))
        }
        (Some(_), _) if !options.sends_events(&session) => Err(Message::new(
            "--since needs an event sink, and this one keeps only the current rows",
        )
        .advise_with("select rows with --where alone, or run {}", [repair()])),
        (Some(_), _) => Ok(()),
        (None, None) if counts_rows => Err(Message::new(
            "this sink's target counts rows, so it would count the resent ones twice",
        )
        .advise_with("run {}, or for an event sink pass --since", [repair()])),
        (None, None) if request.condition.is_none() => Err(Message::new("no rows are selected")
            .advise_with(
                "pass --where or --since, or send all rows with {}",
                [short_command("resnapshot")],
            )),
        (None, None) => Ok(()),
    }
}

/// Adds the rows or events of `request` to `selected`.
async fn select(
    deployment: &Deployment,
    request: &ResendRequest,
    selected: &mut Selected,
    progress: &ResendProgress,
) -> Result<ResendSelection, Failure> {
    let mut visit = |line: String| {
        let letter = entry(&line, selected.len()).map_err(io::Error::other)?;
        (selected.push(&letter)).map_err(|failure| io::Error::other(failure.text()))?;
        progress.selected.store(selected.len() as u64, Relaxed);
        Ok(())
    };
    let mut source = deployment.source();
    let mut sink = deployment.sink()?;
    let session = deployment.session();
    let pairs_rows = deployment.pairs_rows();
    let read = select_for_resend(
        &mut source,
        &mut sink,
        &session,
        request,
        pairs_rows,
        &mut visit,
    );
    let interruption = async {
        while !progress.is_interrupted.load(Relaxed) {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    let selection = tokio::select! {
        selection = Box::pin(read) => selection,
        () = interruption => return Err(interrupted()),
    };
    selection.map_err(|error| match &error {
        ReplayFailure::Replay(ReplayError::PeriodLost { earliest }) => {
            period_lost(error.message(), *earliest)
        }
        ReplayFailure::Replay(ReplayError::NothingCommitted) => {
            Failure::failed("nothing-committed", error.message())
        }
        _ => replay_failure(error),
    })
}

fn period_lost(problem: Message, earliest: Option<Timestamp>) -> Failure {
    /// The first millisecond of the year 10000, which RFC 3339 cannot express.
    const MAX_TIME_MS: Timestamp = 253_402_300_800_000;
    let reach = earliest.filter(|time| *time < MAX_TIME_MS).map(|time| {
        let time = humantime::format_rfc3339_millis(UNIX_EPOCH + Duration::from_millis(time));
        format!("; its history now begins at about {time}")
    });
    Failure::failed("period-lost", problem.append(reach.unwrap_or_default())).advise(
        "pass a later --since, or send the current rows with --where alone. RETAIN HISTORY on the \
         view keeps more changes",
    )
}

impl Resent {
    /// Writes one part, and counts what it has delivered, also if it fails.
    async fn write(
        &mut self,
        deployment: &Deployment,
        entries: Entries,
        options: ReplayOptions,
    ) -> Result<(), Failure> {
        if deployment.session().guarantee == Guarantee::AtLeastOnce {
            let mut delivered = Vec::new();
            let in_flight = (!options.resends_rows)
                .then(|| InFlight::begin(&deployment.config, &entries.letters));
            let in_flight = in_flight.transpose().map_err(not_recorded)?;
            let hooks = RepairHooks {
                delivered: Some(&mut delivered),
                spill: Some(Arc::new(spill_files(&deployment.config)?)),
                ..RepairHooks::default()
            };
            let outcome = dead_letters::rewrite(deployment, entries, options, hooks).await;
            let written = outcome.as_ref().unwrap_or(&delivered);
            self.add(written, options, false);
            if let Some(in_flight) = in_flight {
                self.has_dead_letters |= settle(deployment, in_flight, written)? > 0;
            }
            return outcome.map(drop);
        }
        let mut keys = entries.keys;
        for attempt in 1..=ATTEMPTS {
            let replayed = verify::write_rows(deployment, keys, options, None).await?;
            keys = self.add(&replayed, options, attempt < ATTEMPTS);
            if keys.is_empty() {
                break;
            }
            tokio::time::sleep(COMMIT_WAIT).await;
        }
        Ok(())
    }

    /// Counts the outcomes of a write. With `may_retry`, returns the keys that need another attempt.
    fn add(
        &mut self,
        replayed: &[Replayed],
        options: ReplayOptions,
        may_retry: bool,
    ) -> PackedKeys {
        let mut retried = PackedKeys::default();
        for group in replayed {
            let rows = group.rows_written() as u64;
            if !options.resends_rows && group.events.is_none() {
                self.followed += rows;
            }
            for (entry, stays) in group.outcomes() {
                let reason = match stays {
                    None => {
                        self.sent += 1;
                        continue;
                    }
                    Some(Stays::LeftView) => continue,
                    Some(Stays::JustChanged) if may_retry => {
                        retried.push(entry);
                        continue;
                    }
                    Some(Stays::Refused | Stays::EventRefused | Stays::NullKey) => {
                        "the sink rejected it".into()
                    }
                    Some(Stays::NoFollowUp) => "the event was sent, but it is outdated, and the \
                        current row that must follow it was rejected or is duplicated"
                        .into(),
                    Some(other) => other.to_string(),
                };
                *self.left.entry(reason).or_default() += 1;
            }
        }
        retried
    }

    /// Adds the progress so far to the `failure` that ends the resend.
    fn ended_by(&self, failure: Failure) -> Failure {
        let sent = self.sent;
        let selected = plural::counted(self.selected, "row or event", "rows or events");
        let progress = format!("sent {sent} of {selected}: ");
        let failure = failure.map_message(|message| message.after(&progress));
        if !self.has_dead_letters {
            return failure;
        }
        failure.advise_with(
            "the unfinished events are dead letters now, and the receiver may have old rows until you run {}",
            [command_with("dlq replay", ["--all"])],
        )
    }
}

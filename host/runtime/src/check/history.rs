//! Checks whether an object keeps enough history for a sink to resume. The suggested remedy depends
//! on which features the server supports.

use mz_sink_core::catalog::{Refresh, ResolvedObject, Table};
use mz_sink_core::classify::is_retention_unavailable;
use mz_sink_core::recovery::{Forecast, Recovery};
use mz_sink_core::server_error::ServerError;
use mz_sink_message::{Finding, Level, Message, assign, fill, setting, text};

use super::object::fitness;

/// Whether a server accepts `RETAIN HISTORY`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RetentionSupport {
    /// The server accepts `RETAIN HISTORY`.
    Available,
    /// The server's feature flag for `RETAIN HISTORY` is off.
    Disabled,
    /// The probe statement failed for an unrelated reason, so support is unknown.
    Unknown,
}

impl RetentionSupport {
    /// Reads the response to [`mz_sink_core::statements::probe_retention`].
    pub fn from_probe(response: &Result<Table, ServerError>) -> Self {
        match response {
            Ok(_) => Self::Available,
            Err(error) if is_retention_unavailable(&error.message) => Self::Disabled,
            Err(_) => Self::Unknown,
        }
    }
}

/// Like [`fitness`], but also considers read transactions that hold back compaction, the
/// refresh schedule, and whether the server supports `RETAIN HISTORY`. `name` is the view's configured name.
pub fn check_history(
    forecast: &Forecast<'_>,
    found: &ResolvedObject,
    name: Option<&str>,
    support: RetentionSupport,
) -> Vec<Finding> {
    let Forecast { spec, config, .. } = *forecast;
    let mut findings = fitness(&found.object, &found.kind, config);
    for finding in &mut findings {
        match (finding.check, &found.object.index) {
            ("index", Some(index)) if spec.holds(found, config) => {
                let index = mz_sink_message::names::quoted_if_bare(index);
                let held =
                    format!("{index} is read, and its history is held in the cluster's memory");
                *finding = Finding::ok("index", &finding.subject, held);
            }
            ("index", None) if found.object.is_computed() => {
                finding.message = finding
                    .message
                    .clone()
                    .append(", so the cluster computes it again for each resume and each slice");
            }
            ("retention", _) if found.resumable_for() < config.commit_lag() => {
                *finding = short_retention(found, found.keeps_history(name), support, forecast);
            }
            _ => {}
        }
    }
    findings
}

fn short_retention(
    found: &ResolvedObject,
    keeps_history: bool,
    support: RetentionSupport,
    forecast: &Forecast<'_>,
) -> Finding {
    let Forecast { spec, config, .. } = *forecast;
    let recovery = forecast.after_expiry();
    let kept = found.object.retention;
    let mut needed = config.commit_lag();
    let mut message =
        format!("keeps {kept:?} of history, but retries can delay a commit by up to {needed:?}");
    if found.object.is_computed() {
        message = "is not stored, so its history is only that of its inputs".into();
    }
    match found.refresh {
        _ if found.object.is_computed() => {}
        Refresh::Every(period) => {
            message +=
                &format!(" and the refresh period of {period:?} counts against the retention");
            needed = needed.saturating_add(period);
        }
        Refresh::AtTimes => {
            message += " and the time between two refreshes counts against the retention"
        }
        _ => {}
    }
    let alter = format!(
        "run: ALTER {} {} SET (RETAIN HISTORY FOR '{}h')",
        found.kind,
        found.object.sql_name(),
        needed.as_secs().div_ceil(3600).max(1)
    );
    let retain: String = match support {
        _ if found.object.is_computed() => "read a materialized view with RETAIN HISTORY".into(),
        RetentionSupport::Available => alter,
        RetentionSupport::Unknown => format!("if the server offers it, {alter}"),
        RetentionSupport::Disabled => "have RETAIN HISTORY enabled on this server, where it is off: set the flag \
             enable_logical_compaction_window as mz_system, or ask Materialize support in the Cloud. \
             Then check again"
            .into(),
    };
    let is_held = spec.holds(found, config);
    let mut remedy = Vec::new();
    if is_held {
        message += ". The sink holds history while it runs, and after a stop it ";
        message += recovery.effect();
        remedy.push(text("to resume after a stop, "));
        if found.object.check_index().is_err() {
            let cluster = setting("materialize.cluster");
            remedy.extend(fill(
                "set {} to a cluster without the index, and ",
                [cluster],
            ));
        }
    } else if !found.object.has_own_timeline {
        let hold = assign("source.hold_limit", "\"15m\"");
        remedy.extend(fill(
            "set {} to hold history while the sink runs, or ",
            [hold],
        ));
    }
    remedy.push(text(retain));
    if keeps_history {
        message += ". Each restart therefore leaves a gap in the history that the target keeps";
    } else if is_held && recovery == Recovery::Resync {
        return Finding::ok("retention", &found.object.name(), message);
    }
    let starts = is_held || config.allow_short_retention || kept >= config.commit_lag();
    let level = if starts { Level::Warning } else { Level::Error };
    let message = Message::new(message).advise_parts(remedy);
    Finding::new("retention", &found.object.name(), level, message)
}

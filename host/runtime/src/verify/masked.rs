//! Recognises rows that differ only because they contain the value of a secret.
//!
//! The host replaces that value in every response of the target, including the rows that a sink reads back.
//! Such a row was written correctly, and no repair can make it compare equal.

use mz_sink_compare::{Difference, Fault, Form, Row};
use mz_sink_config::Config;
use mz_sink_driver::Verified;
use mz_sink_message::setting;

use crate::Failure;

/// The number of a view's differences of each kind that keep their values for this check.
pub(super) const EXAMINED: usize = 8;

/// The number of a view's differences that are listed for this check, however few are shown.
pub(super) const LISTED: usize = 3 * EXAMINED;

/// Fails if masking explains all differences that have their values. Any other difference is reported as
/// usual, so that it can be repaired first.
pub(super) fn check(config: &Config, verified: &[Verified]) -> Result<(), Failure> {
    let mut first = None;
    for view in verified {
        let mut missing = 0;
        let mut masked_keys = 0;
        for difference in view.differences.with_values() {
            if difference.fault == Fault::Missing {
                missing += 1;
                continue;
            }
            let Some((column, secret)) = masked_column(config, &view.form, difference) else {
                return Ok(());
            };
            masked_keys += usize::from(difference.fault == Fault::Extra);
            first.get_or_insert((&view.view.name, column, secret));
        }
        // A row whose key is masked also seems to be missing.
        if missing > masked_keys {
            return Ok(());
        }
    }
    let Some((view, column, secret)) = first else {
        return Ok(());
    };
    let problem = format!(
        "the view {view:?} cannot be compared: its column {column:?} contains the value of the secret \
         {secret:?}, which the host masks in every response of the target. That does not affect the \
         rows that the sink writes"
    );
    Err(Failure::needs_operator("verify", problem).advise_with(
        "give {} a value that no row contains, and restart the sink",
        [setting(&format!("secrets.{secret}"))],
    ))
}

/// Returns whether a row of the `target` differs from that of the `view` only in masked columns.
pub(crate) fn explains(config: &Config, form: &Form, view: &Row, target: &Row) -> bool {
    let difference = Difference {
        key: view.key.clone(),
        fault: Fault::Different,
        view: Some(view.rest.clone()),
        target: Some(target.rest.clone()),
        has_values: true,
    };
    masked_column(config, form, &difference).is_some()
}

/// Returns a column and the secret that is masked in it, if every differing column of the row has one.
fn masked_column<'a>(
    config: &'a Config,
    form: &'a Form,
    difference: &'a Difference,
) -> Option<(&'a str, &'a str)> {
    let masked = |(column, value): (&'a str, Option<&str>)| {
        let value = value?;
        let mut secrets = config.secret_sources.keys();
        let secret = secrets.find(|name| value.contains(&format!("{{{{secret:{name}}}}}")))?;
        Some((column, secret.as_str()))
    };
    let (Some(view), Some(target)) = (&difference.view, &difference.target) else {
        return form.key(&difference.key).into_iter().find_map(masked);
    };
    let differing = form.differing(view, target);
    let mut values = form.rest(target);
    values.retain(|(column, _)| differing.contains(column));
    let all: Option<Vec<_>> = values.into_iter().map(masked).collect();
    all?.first().copied()
}

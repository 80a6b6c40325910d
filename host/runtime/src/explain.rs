//! Gathers what is known about one row of a deployed sink, without changing anything.

use mz_sink_core::dead_letter::Entry;
use mz_sink_core::types::Envelope;
use mz_sink_driver::{FoundRow, RowRequest, find_row};
use mz_sink_replay::resend::Texts;

use crate::dead_letters::{self, Delivered};
use crate::{Deployment, Failure, verify};

/// Returns whether the sink identifies its rows by the keys of their views.
pub fn has_key(deployment: &Deployment) -> bool {
    deployment.session().envelope == Envelope::Upsert || deployment.pairs_rows()
}

/// Looks up the row with `key`. Also returns its dead letters, the oldest first, each with whether a
/// later change has superseded it.
///
/// # Errors
/// Returns an error if `key` is not the view's key, or a source of the facts cannot be read.
pub async fn find(
    deployment: &Deployment,
    view: Option<String>,
    key: Texts,
) -> Result<(FoundRow, Vec<(Entry, bool)>), Failure> {
    let session = deployment.session();
    let request = RowRequest {
        view,
        key,
        has_key: has_key(deployment),
        reads_by_key: deployment.inspection.declaration.reads_by_key,
        shares_target: deployment.shares_target(),
    };
    let mut source = deployment.source();
    let mut sink = deployment.unrecorded_sink()?;
    let found = Box::pin(find_row(&mut source, &mut sink, &session, &request)).await;
    let mut found = found.map_err(verify::failure)?;
    let target = Vec::from_iter(found.facts.target.iter().flat_map(|rows| rows.keys()));
    if let ([view], [target]) = (&Vec::from_iter(found.facts.view.keys())[..], &target[..])
        && verify::masked::explains(&deployment.config, &found.form, view, target)
    {
        // The view's row is shown as masked as the target's.
        let differing = found.form.differing(&view.rest, &target.rest);
        let mut masked = found.form.rest(&target.rest);
        masked.retain(|(column, _)| differing.contains(column));
        if let Some((mut values, count)) = found.view_rows.pop_first() {
            values.extend(
                masked
                    .into_iter()
                    .map(|(column, text)| (column.into(), text.map(String::from))),
            );
            found.view_rows.insert(values, count);
        }
        found.listing.is_masked = true;
        found.facts.target = None;
    }

    let config = deployment.state()?.config();
    let delivered = Delivered::new(&config);
    let mut letters = Vec::new();
    dead_letters::for_each(&config, &mut |letter| {
        let has_value = |(column, value)| {
            (letter.text.as_ref()).is_some_and(|text| text.get(column) == Some(value))
        };
        if letter.view == found.view.name && found.key.iter().all(has_value) {
            let is_superseded = delivered.contains(&letter);
            letters.push((letter, is_superseded));
        }
    })?;
    letters.sort_by_key(|(letter, _)| letter.position);
    Ok((found, letters))
}

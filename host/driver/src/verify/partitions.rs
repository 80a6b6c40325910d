//! Finds the missing rows that have expired with their partition. `wit/README.md` describes the
//! request under `mz:influences`.

use std::collections::{BTreeMap, HashSet};

use mz_sink_compare::{Counts, Differences, Fault, Form, PageError};
use serde_json::json;

use super::{ReadBack, VerifyFailure, target};

/// The number of keys in one request.
const KEYS_PER_REQUEST: usize = 1000;

/// Removes the expired rows from `differences` and `counts`, and returns their number. A truncated
/// list is a random sample, so it stands for the missing rows that it omits.
pub(super) async fn remove_expired(
    sink: &mut impl ReadBack,
    view: u32,
    form: &Form,
    counts: &mut Counts,
    differences: &mut Differences,
) -> Result<u64, VerifyFailure> {
    let missing = Vec::from_iter(differences.keys(Fault::Missing));
    let mut expired = HashSet::new();
    for rows in missing.chunks(KEYS_PER_REQUEST) {
        let keys = rows.iter().map(|key| BTreeMap::from_iter(form.key(key)));
        let request = json!({ "mz:missing": Vec::from_iter(keys) }).to_string();
        let page = target::page(sink, view, Some(request.into()), rows.len() as u32).await?;
        let indexes: Vec<usize> =
            serde_json::from_str(&page.rows).map_err(|_| PageError::NoRows)?;
        let found = indexes.into_iter().filter_map(|index| rows.get(index));
        expired.extend(found.map(|key| key.to_vec()));
    }
    if expired.is_empty() {
        return Ok(0);
    }
    let rows = counts.missing.saturating_mul(expired.len() as u64) / missing.len() as u64;
    counts.missing -= rows;
    differences.retain(|key| !expired.contains(key));
    Ok(rows)
}

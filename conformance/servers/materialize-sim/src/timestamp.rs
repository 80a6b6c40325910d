//! Checks the timestamps at which an object can be read, and returns the server's errors for the
//! others.

use std::sync::Arc;

use crate::error::SqlError;
use crate::object::{DEFAULT_RETENTION_MS, Kind, Object};
use crate::world::{Inner, World};

/// The input that is read in the place of a query, or of a view without an index in `cluster`.
pub(crate) fn computed_from(inner: &Inner, view: &Object, cluster: &str) -> Option<Arc<Object>> {
    let mut indexes = inner.indexes.iter();
    let is_indexed = indexes.any(|i| i.on == view.id() && i.cluster == cluster);
    let derivation = view.derivation()?;
    (view.kind == Kind::View && !is_indexed).then(|| derivation.input.clone())
}

/// Whether it is a plain view or a query that reads no stored object. The server then ignores AS OF,
/// as in the recording `constant_plain_view`.
pub(crate) fn is_timeless(view: &Object) -> bool {
    view.kind == Kind::View
        && match view.derivation() {
            Some(derivation) => derivation.is_empty || is_timeless(&derivation.input),
            None => view.frontiers().upper.is_none(),
        }
}

/// Checks `as_of` against the read frontier, including that of an index in `cluster`.
///
/// # Errors
/// 22000 with the constraints, if the history was deleted.
pub(crate) fn no_valid_timestamp(
    world: &World,
    object: &Object,
    cluster: &str,
    as_of: u64,
) -> Result<(), SqlError> {
    let input = computed_from(&world.inner(), object, cluster);
    if let Some(input) = input {
        return no_valid_timestamp(world, &input, cluster, as_of);
    }
    let frontiers = object.frontiers();
    let id = object.id();
    let indexes = &world.inner().indexes;
    let index = indexes.iter().find(|i| i.on == id && i.cluster == cluster);
    let (inputs, since) = match (index, frontiers.upper) {
        // The dataflow reads the index, so the object's retention does not matter.
        (Some(index), Some(upper)) => (
            format!("Indexed inputs: [(u1, u{})]", index.id),
            frontiers
                .since
                .max(object.compaction_limit(upper, DEFAULT_RETENTION_MS))
                .max(index.created_at.min(object.latest().unwrap_or(0))),
        ),
        _ => (
            format!("Storage inputs: [{}]", object.catalog_id()),
            frontiers.since,
        ),
    };
    if as_of >= since {
        return Ok(());
    }
    let width = since.to_string().len();
    let show = |time: u64| format!("{time:>width$} ({})", date(time));
    Err(
        SqlError::new("22000", "could not find a valid timestamp for the query").detail(format!(
            "Constraints:\nlower:\n  ({inputs}): [{}]\nupper:\n  (Query's AS OF): [{}]\n",
            show(since),
            show(as_of),
        )),
    )
}

/// Formats milliseconds since the epoch as `2026-12-01 00:16:12.000`.
pub(crate) fn date(time: u64) -> String {
    let days = time / 86_400_000;
    let ms = time % 86_400_000;
    // This computes the date from the days since the epoch, in eras of 400 years that start in
    // March.
    let shifted = days + 719_468;
    let era = shifted / 146_097;
    let day_of_era = shifted % 146_097;
    let year_of_era =
        (day_of_era - day_of_era / 1460 + day_of_era / 36_524 - day_of_era / 146_096) / 365;
    let day_of_year = day_of_era - (365 * year_of_era + year_of_era / 4 - year_of_era / 100);
    let march_month = (5 * day_of_year + 2) / 153;
    let day = day_of_year - (153 * march_month + 2) / 5 + 1;
    let month = if march_month < 10 {
        march_month + 3
    } else {
        march_month - 9
    };
    let year = year_of_era + era * 400 + u64::from(month <= 2);
    let hour = ms / 3_600_000;
    let minute = ms / 60_000 % 60;
    let second = ms / 1000 % 60;
    let ms = ms % 1000;
    format!("{year:04}-{month:02}-{day:02} {hour:02}:{minute:02}:{second:02}.{ms:03}")
}

#[cfg(test)]
mod tests {
    use super::date;

    #[test]
    fn dates_are_those_a_real_server_printed() {
        assert_eq!(date(1_796_084_172_000), "2026-12-01 00:16:12.000");
        assert_eq!(date(20), "1970-01-01 00:00:00.020");
        assert_eq!(date(951_782_400_000), "2000-02-29 00:00:00.000");
    }
}

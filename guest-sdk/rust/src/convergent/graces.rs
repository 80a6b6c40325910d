//! Parses the grace periods for which retired incarnations and tombstones are kept.

use std::time::Duration;

use crate::error::Error;
use crate::wording::invalid;

/// The minimum `tombstone_grace`: the longest that a write can take with the default retries.
const MIN_TOMBSTONE_GRACE: Duration = Duration::from_secs(15 * 60);

/// Parses the setting `retired_grace`: how long an incarnation is kept after a newer one has
/// replaced it.
///
/// # Errors
/// Returns [`Error::Permanent`] if `text` is not a valid duration.
pub fn retired_grace(text: &str) -> Result<Duration, Error> {
    duration("retired_grace", text)
}

/// Parses the setting `tombstone_grace`: how long a tombstone is kept. `None` means forever.
///
/// # Errors
/// Returns [`Error::Permanent`] if `text` is not a valid duration, or is so short that a late write
/// could arrive after the tombstone is deleted.
pub fn tombstone_grace(text: Option<&str>) -> Result<Option<Duration>, Error> {
    let Some(text) = text else {
        return Ok(None);
    };
    let grace = duration("tombstone_grace", text)?;
    if grace < MIN_TOMBSTONE_GRACE {
        return Err(invalid(format!(
            "`tombstone_grace` must be at least {}: a worker may still be writing for that long \
             after another has taken over",
            humantime::format_duration(MIN_TOMBSTONE_GRACE)
        )));
    }
    Ok(Some(grace))
}

fn duration(field: &str, text: &str) -> Result<Duration, Error> {
    humantime::parse_duration(text)
        .or_else(|_| humantime::parse_duration(&text.to_lowercase()))
        .map_err(|_| {
            invalid(format!(
                "`{field}` must be a duration such as `30min`, `48h` or `7days`"
            ))
        })
}

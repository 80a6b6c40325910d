//! How long things are kept that are no longer used.

use std::time::Duration;

use crate::error::Error;

/// The shortest time for a tombstone: that which a write can take with the default retries.
const LEAST_TOMBSTONE_GRACE: Duration = Duration::from_secs(15 * 60);

/// Reads the setting `retired_grace`: how long an incarnation is kept after a newer one has replaced
/// it.
///
/// # Errors
/// [`Error::Permanent`] when it is no time.
pub fn retired_grace(text: &str) -> Result<Duration, Error> {
    duration("retired_grace", text)
}

/// Reads the setting `tombstone_grace`: how long a tombstone is kept; forever when there is none.
///
/// # Errors
/// [`Error::Permanent`] when it is no time, or a late write could still come after it.
pub fn tombstone_grace(text: Option<&str>) -> Result<Option<Duration>, Error> {
    let Some(text) = text else {
        return Ok(None);
    };
    let grace = duration("tombstone_grace", text)?;
    if grace < LEAST_TOMBSTONE_GRACE {
        return Err(invalid(format!(
            "`tombstone_grace` must be at least {}: a worker may still be writing for that long \
             after another has taken over",
            humantime::format_duration(LEAST_TOMBSTONE_GRACE)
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

fn invalid(message: String) -> Error {
    Error::permanent("invalid-config", message)
}

//! The file in which the holder of a sink shows that it is at work, if it cannot rewrite its checkpoint.
//!
//! The file holds a deadline in milliseconds since the Unix epoch. It only delays a standby, so errors
//! are ignored.

use std::path::PathBuf;
use std::time::Duration;

use mz_sink_config::Config;

use super::failure_file;
use crate::last_failure::now_ms;

/// A deadline that is further ahead than this comes from a wrong clock.
const MAX_AHEAD_MS: u64 = 120_000;

fn path(config: &Config) -> PathBuf {
    failure_file::path(config).with_extension(failure_file::RENEWAL_EXTENSION)
}

pub(super) fn set(config: &Config, valid_for: Option<Duration>) {
    let result = match valid_for {
        Some(time) => {
            let deadline = now_ms().saturating_add(time.as_millis() as u64);
            failure_file::write(&path(config), deadline.to_string().as_bytes())
        }
        None => std::fs::remove_file(path(config)),
    };
    if let Err(error) = result {
        tracing::debug!(%error, "the claim's renewal was not recorded");
    }
}

pub(super) fn is_valid(config: &Config) -> bool {
    let (text, now) = (std::fs::read_to_string(path(config)), now_ms());
    let deadline = text.ok().and_then(|text| text.parse().ok());
    deadline.is_some_and(|deadline| (now..now + MAX_AHEAD_MS).contains(&deadline))
}

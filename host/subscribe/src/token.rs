//! Resume tokens: `mz1.`, then the session's checkpoint and its checksum in URL-safe base64.
//!
//! The checkpoint identifies the environment, the objects and their columns. Without the checksum, a
//! corrupted digit of its frontier would skip changes.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use mz_sink_core::checkpoint::Checkpoint;
use xxhash_rust::xxh3::xxh3_64;

use crate::error::{Error, Kind};

const PREFIX: &str = "mz1.";

/// The sink id in every token.
pub(crate) const SINK_ID: &str = "subscribe";

pub(crate) fn encode(checkpoint: &str) -> String {
    let checksum = xxh3_64(checkpoint.as_bytes()).to_be_bytes();
    let bytes = [checkpoint.as_bytes(), &checksum].concat();
    format!("{PREFIX}{}", URL_SAFE_NO_PAD.encode(bytes))
}

/// Returns the checkpoint for a subscription to `views`.
pub(crate) fn decode(token: &str, views: &[&str]) -> Result<String, Error> {
    let refuse = |problem: &str| {
        let message = format!("the token {problem}");
        Error::new(Kind::Token, message).advise("start without it for a new snapshot")
    };
    let unknown = || refuse("has a format that this version does not know");
    let payload = token.trim().strip_prefix(PREFIX).ok_or_else(unknown)?;
    let checkpoint = verify(payload).ok_or_else(|| refuse("is truncated or corrupt"))?;
    let stored = Checkpoint::parse(&checkpoint, SINK_ID).map_err(|_| unknown())?;
    // The consumer would keep rows that are no longer updated.
    match stored
        .views
        .iter()
        .find(|view| !views.contains(&view.name.as_str()))
    {
        Some(view) => Err(refuse(&format!(
            "covers {:?}, which is not in this subscription",
            view.name
        ))),
        None => Ok(checkpoint),
    }
}

fn verify(payload: &str) -> Option<String> {
    let bytes = URL_SAFE_NO_PAD.decode(payload).ok()?;
    let (checkpoint, checksum) = bytes.split_last_chunk()?;
    let is_intact = xxh3_64(checkpoint) == u64::from_be_bytes(*checksum);
    if !is_intact {
        return None;
    }
    String::from_utf8(checkpoint.into()).ok()
}

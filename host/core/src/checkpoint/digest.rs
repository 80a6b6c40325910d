//! Normalizes and hashes the values of settings, because a checkpoint stores only their digests.

use std::collections::BTreeMap;

use serde_json::Value;
use sha2::{Digest, Sha256};

/// Maps each setting path to the digest of the values that it selects. A path that selects nothing
/// is absent.
pub(super) type Digests = BTreeMap<String, String>;

pub(super) fn digest(value: &Value) -> String {
    let canonical = serde_json_canonicalizer::to_vec(value).unwrap_or_default();
    hex::encode(&Sha256::digest(canonical)[..8])
}

/// Returns `url` without its credentials and trailing slashes.
pub fn address(url: &str) -> String {
    let (scheme, rest) = url.split_once("://").unwrap_or(("", url));
    let authority = rest.find(['/', '?']).unwrap_or(rest.len());
    let host = rest[..authority].rfind('@').map_or(0, |at| at + 1);
    format!("{scheme}://{}", rest[host..].trim_end_matches('/'))
}

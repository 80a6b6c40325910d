//! Warnings about URLs and certificates, which would otherwise repeat with every connection.

use std::collections::BTreeSet;
use std::sync::{Mutex, PoisonError};

/// Further ones are logged every time.
const MAX_REMEMBERED: usize = 1024;

static WARNINGS: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());

pub(crate) fn warn_once(warning: String) {
    let mut warnings = WARNINGS.lock().unwrap_or_else(PoisonError::into_inner);
    if !warnings.contains(&warning) {
        tracing::warn!("{warning}");
        if warnings.len() < MAX_REMEMBERED {
            warnings.insert(warning);
        }
    }
}

/// The warnings of all connections of this process so far, so not for showing to one tenant.
pub fn warnings() -> Vec<String> {
    let warnings = WARNINGS.lock().unwrap_or_else(PoisonError::into_inner);
    warnings.iter().cloned().collect()
}

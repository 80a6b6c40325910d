//! Parses the configuration schema of a component, which also holds its `mz:` keywords.
//!
//! A starting sink looks up keywords about a hundred times, so the latest schemas are kept.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, PoisonError};

use mz_sink_sandbox::Inspection;
use serde_json::Value;

const MAX_KEPT: usize = 8;

/// The longest schema that is kept. Parsed JSON can be a hundred times as large as its text, and no tenant
/// is charged for it.
const MAX_KEPT_BYTES: usize = 32 << 10;

/// Returns the schema, or `null` if it is not JSON.
pub(crate) fn of(inspection: &Inspection) -> Arc<Value> {
    static KEPT: Mutex<VecDeque<(String, Arc<Value>)>> = Mutex::new(VecDeque::new());
    let kept = || KEPT.lock().unwrap_or_else(PoisonError::into_inner);
    let text = &inspection.config_schema;
    if let Some((_, schema)) = kept().iter().find(|(known, _)| known == text) {
        return schema.clone();
    }
    let schema = Arc::new(serde_json::from_str::<Value>(text).unwrap_or_default());
    if text.len() <= MAX_KEPT_BYTES {
        let mut kept = kept();
        kept.truncate(MAX_KEPT - 1);
        kept.push_front((text.clone(), schema.clone()));
    }
    schema
}

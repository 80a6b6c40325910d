//! The endpoints with which a test controls the emulator.

use serde_json::json;

use crate::exchange::Answer;
use crate::fault::FaultRule;
use crate::shared::Shared;

/// Whether a path belongs to the control endpoints. They never get a fault, and are not logged.
pub(crate) fn is_control(path: &str) -> bool {
    path.starts_with("/_sim/")
}

pub(crate) fn answer(shared: &Shared, method: &str, path: &str, body: &[u8]) -> Answer {
    let done = Answer::json(200, &json!({ "status": "OK" }));
    match (method, path) {
        ("GET", "/_sim/requests") => {
            let log = shared.requests();
            Answer::json(200, &json!({ "counts": log.counts(), "last": log.last() }))
        }
        ("POST", "/_sim/faults") => match serde_json::from_slice::<Vec<FaultRule>>(body) {
            Ok(rules) => {
                shared.faults().add(rules);
                done
            }
            Err(error) => shared.api.refusal(422, &error.to_string()),
        },
        ("DELETE", "/_sim/faults") => {
            shared.faults().clear();
            done
        }
        _ => shared.api.refusal(404, "no such endpoint"),
    }
}

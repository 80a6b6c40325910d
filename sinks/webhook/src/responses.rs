//! Interprets the endpoint's responses.

use mz_sink_guest::{Error, Op, Response, Result};
use serde_json::Value;

use crate::config::{Action, Config};

pub(crate) enum Statuses {
    Whole(u16),
    PerEvent(Vec<u16>),
}

pub(crate) fn action(config: &Config, status: u16, op: Op) -> Action {
    let overrides = config.delete.as_ref().filter(|_| op == Op::Delete);
    let configured = |key: String| {
        overrides
            .and_then(|delete| delete.statuses.get(&key))
            .or(config.statuses.get(&key))
            .copied()
    };
    // These concern the endpoint and not a change, so a setting for `4xx` does not include them.
    let specific = match status {
        // Some endpoints answer 409 while they still process the request that is repeated.
        408 | 409 | 425 | 429 => Some(Action::Retry),
        401 | 403 | 410 => Some(Action::Stop),
        _ => None,
    };
    let fallback = match status {
        200..=299 => Action::Done,
        // Routers answer 404 during a deployment.
        404 | 500..=599 => Action::Retry,
        _ => Action::Stop,
    };
    configured(status.to_string())
        .or(specific)
        .or_else(|| configured(format!("{}xx", status / 100)))
        .unwrap_or(fallback)
}

pub(crate) fn statuses(config: &Config, response: &Response, events: usize) -> Result<Statuses> {
    if config.failure.is_none() && config.results.is_none() {
        return Ok(Statuses::Whole(response.status));
    }
    let body = String::from_utf8_lossy(&response.body);
    let document = serde_json::from_str(body.trim_start_matches('\u{feff}')).unwrap_or_default();
    let status = corrected(config, response.status, &document);
    let Some(rule) = config
        .results
        .as_ref()
        .filter(|_| action(config, status, Op::Put) == Action::Done)
    else {
        return Ok(Statuses::Whole(status));
    };
    let mismatch = |setting: &str, pointer: &str, expected: &str| {
        let message = format!(
            "sink.results.{setting} is {pointer}, and there the response does not have \
             {expected}: correct the setting, or remove it"
        );
        Error::permanent("wrong-answer", message)
    };
    let results = document
        .pointer(&rule.field)
        .and_then(Value::as_array)
        .filter(|results| results.len() == events);
    let results =
        results.ok_or_else(|| mismatch("field", &rule.field, "one result for each event"))?;
    let of_result = |result: &Value| {
        let own = match &rule.status {
            Some(pointer) => result
                .pointer(pointer)
                .and_then(as_status)
                .ok_or_else(|| mismatch("status", pointer, "a status"))?,
            None => status,
        };
        Ok(corrected(config, own, result))
    };
    results
        .iter()
        .map(of_result)
        .collect::<Result<_>>()
        .map(Statuses::PerEvent)
}

/// A code that does not have three digits, such as 20000, only has the class of its first digit.
fn as_status(value: &Value) -> Option<u16> {
    let code = match value {
        Value::String(text) => text.trim().parse().ok()?,
        Value::Bool(flag) => f64::from(*flag),
        _ => value.as_f64()?,
    };
    match code.to_string() {
        digits if digits.len() == 3 => digits.parse().ok(),
        digits => Some(digits.get(..1)?.parse::<u16>().ok()? * 100 + 99),
    }
}

/// The status, or the one that `sink.failure` gives to such a document.
fn corrected(config: &Config, status: u16, document: &Value) -> u16 {
    let Some(rule) = &config.failure else {
        return status;
    };
    let is_failure = match (document.pointer(&rule.field), &rule.value) {
        (None, _) | (Some(Value::Null | Value::Bool(false)), None) => false,
        (Some(_), None) => true,
        (Some(Value::Number(found)), Some(Value::Number(value))) => {
            found.as_f64() == value.as_f64()
        }
        (Some(found), Some(value)) => found == value,
    };
    if is_failure && action(config, status, Op::Put) == Action::Done {
        rule.status.unwrap_or(400)
    } else {
        status
    }
}

/// What happened, and what the operator can do about it.
pub(crate) fn describe(status: u16, action: Action) -> String {
    let hint = match status {
        _ if action == Action::Reject => "",
        401 | 403 => ": check the secret or the signature, and the clock of this machine",
        404 => {
            ": check sink.url; if this means that the row is deleted already, set \
             sink.delete.statuses = { 404 = \"done\" }"
        }
        410 => ": the endpoint is gone for good; remove this sink, or change sink.url",
        301 | 302 | 307 | 308 => ": redirects are not followed; set sink.url to the new address",
        _ if action == Action::Stop => {
            ": correct the request; or say what this status means, for example sink.statuses = \
             { 4xx = \"reject\" }, which makes dead letters of such changes"
        }
        _ => "",
    };
    format!("the endpoint answered with {status}{hint}")
}

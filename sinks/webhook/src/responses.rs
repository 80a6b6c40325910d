//! Interprets the endpoint's responses.

use mz_sink_guest::{Error, Failure, Op, Response, Result};
use serde_json::Value;

use crate::config::{Action, Config};

pub(crate) enum Statuses {
    Whole(u16),
    PerEvent(Vec<u16>),
}

fn configured(config: &Config, key: &str, op: Op) -> Option<Action> {
    let overrides = if op == Op::Delete {
        config.delete.as_ref()
    } else {
        None
    };
    overrides
        .and_then(|delete| delete.statuses.get(key))
        .or(config.statuses.get(key))
        .copied()
}

/// Whether a request with several events is sent again in halves.
pub(crate) fn splits(config: &Config, status: u16, op: Op) -> bool {
    status == 413 && matches!(configured(config, "413", op), None | Some(Action::Reject))
}

pub(crate) fn action(config: &Config, status: u16, op: Op) -> Action {
    // These statuses say nothing about a single change, so a setting for their class does not include
    // them.
    let specific = match status {
        // A 207 (Multi-Status) can refuse some of the events, and only its body says which.
        207 if config.results.is_none() => Some(Action::Stop),
        // Some endpoints respond with 409 to a repeated request that they are still processing.
        407 | 408 | 409 | 421 | 425 | 429 => Some(Action::Retry),
        401 | 403 | 410 | 411 | 426 => Some(Action::Stop),
        _ => None,
    };
    let fallback = match status {
        200..=299 => Action::Done,
        413 => Action::Reject,
        // Routers answer 404 during a deployment.
        404 | 500..=599 => Action::Retry,
        _ => Action::Stop,
    };
    if config.statuses.is_empty() && config.delete.is_none() {
        return specific.unwrap_or(fallback);
    }
    // A gateway that cannot reach the endpoint says nothing about a change.
    let of_class = || {
        configured(config, &format!("{}xx", status / 100), op)
            .filter(|action| !matches!((action, status), (Action::Reject, 502..=505 | 520..=530)))
    };
    configured(config, &status.to_string(), op)
        .or(specific)
        .or_else(of_class)
        .unwrap_or(fallback)
}

/// Returns the dead-letter categories that `statuses` and `max_retries` ask for.
pub(crate) fn requested_rejections(config: &Config) -> Vec<String> {
    let limits_retries = config.max_retries().is_some();
    let is_requested = |status: u16, op| match action(config, status, op) {
        Action::Reject if status == 413 => ["413", "4xx"]
            .iter()
            .any(|key| configured(config, key, op).is_some()),
        Action::Reject => true,
        Action::Retry => limits_retries,
        Action::Done | Action::Stop => false,
    };
    let mut categories = Vec::new();
    for status in 100..600 {
        if is_requested(status, Op::Put) || is_requested(status, Op::Delete) {
            categories.push(format!("http-{status}"));
        }
    }
    if limits_retries {
        categories.push("maybe-sent".into());
    }
    categories
}

pub(crate) fn statuses(config: &Config, response: &Response, events: usize) -> Result<Statuses> {
    if config.failure.is_none() && config.results.is_none() {
        return Ok(Statuses::Whole(response.status));
    }
    let body = String::from_utf8_lossy(&response.body);
    let document = serde_json::from_str(body.trim_start_matches('\u{feff}')).unwrap_or_default();
    let status = corrected(config, response.status, &document);
    if action(config, status, Op::Put) != Action::Done {
        return Ok(Statuses::Whole(status));
    }
    let Some(rule) = config.results.as_ref() else {
        return Ok(Statuses::Whole(status));
    };
    let mismatch = |setting: &str, pointer: &str, expected: &str| {
        let message = format!(
            "sink.results.{setting} is {pointer}, but the response does not have {expected} there"
        );
        Error::permanent("wrong-answer", message).advise("correct the setting, or remove it")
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

/// What happened, and what the operator can do about it. `status` differs from `http_status` if it
/// comes from the response's body.
pub(crate) fn describe(status: u16, http_status: u16, action: Action, op: Op) -> Failure {
    let treat_as = |action: &str| format!("set sink.statuses = {{ {status} = \"{action}\" }}");
    let reject = || format!("to make such changes dead letters, {}", treat_as("reject"));
    let advice = match status {
        413 => {
            Some("the request is too large; raise the endpoint's limit, or shrink sink.body".into())
        }
        _ if action == Action::Reject => None,
        401 | 403 => Some("check the secret or the signature, and the system clock".into()),
        404 if op == Op::Delete => Some(
            "check the URL; if this means that the row is already deleted, set \
             sink.delete.statuses = { 404 = \"done\" }"
                .into(),
        ),
        404 => Some("check sink.url".into()),
        410 => {
            Some("the endpoint is permanently gone; remove this sink, or change sink.url".into())
        }
        301 | 302 | 307 | 308 => {
            Some("redirects are not followed; set sink.url to the new address".into())
        }
        _ if action != Action::Stop => None,
        207 => Some(format!(
            "it may have refused some events; with request_per = \"batch\", set sink.results to where \
             the response has each event's status; if the endpoint never refuses single events, or \
             sink.failure detects that, {}",
            treat_as("done")
        )),
        303 => Some(format!(
            "redirects are not followed; if this means that the event was accepted, {}, and \
             otherwise set sink.url to the new address",
            treat_as("done")
        )),
        100..=399 => Some(format!(
            "check sink.url; if this means that the event was accepted, {}",
            treat_as("done")
        )),
        405 => Some(match op {
            Op::Delete => "check sink.method and sink.delete.method".into(),
            _ => "check sink.method".into(),
        }),
        407 => Some("a proxy requires authentication; check its credentials".into()),
        411 | 426 => Some("check the scheme of sink.url, and any proxy on the way".into()),
        406 | 415 => Some("check accept and content-type in sink.headers".into()),
        414 | 431 => Some(format!("shorten sink.url or sink.headers; {}", reject())),
        408 | 409 | 421 | 425 | 429 | 500..=599 => Some(format!(
            "sink.statuses stops the sink for this status; to retry instead, {}",
            treat_as("retry")
        )),
        _ => Some(format!("correct the request; {}", reject())),
    };
    let source = if status == http_status {
        format!("the endpoint responded with {status}")
    } else {
        format!("the body of the endpoint's {http_status} response counts as {status}")
    };
    Failure {
        remedy: advice,
        ..Failure::new(format!("http-{status}"), source)
    }
}

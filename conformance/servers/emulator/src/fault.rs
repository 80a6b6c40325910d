//! Faults that a test can inject with rules.

use serde::{Deserialize, Serialize};
use tokio::sync::watch;

/// The requests that a rule affects. An empty match affects every request.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Match {
    /// The HTTP method in upper case.
    pub method: Option<String>,
    /// The beginning of the path, without the query string. `/v2/namespaces/a` also matches the
    /// namespace `ab`.
    pub path_prefix: Option<String>,
    /// The whole path, without the query string. For example, this selects the writes to a
    /// namespace, but not its queries.
    pub path: Option<String>,
    /// A text that the body contains, such as `"delete_by_filter"`.
    pub body: Option<String>,
}

/// A fault. It replaces the normal response, or adds something to it.
///
/// The fields can be combined. `hold` comes first, then `delay_ms`, and `hold_answer` last. Set at
/// most one of `status`, `garbage`, `drop_after_apply`, `cut_answer`, `hang` and `reset`: if there are
/// several, the first in this order is used.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(deny_unknown_fields, default)]
pub struct Fault {
    /// Wait until the rules are removed, like a request that the network delivers late.
    pub hold: bool,
    /// Apply the request at once, but respond only when the rules are removed.
    pub hold_answer: bool,
    /// Wait for this time before everything else.
    pub delay_ms: u64,
    /// Respond with this HTTP status and an error body. The request is applied only if
    /// `after_apply` is set.
    pub status: Option<u16>,
    /// Adds a `retry-after` header, in seconds, to `status`.
    pub retry_after_s: Option<u64>,
    /// Send `retry_after_s` as a date.
    pub retry_after_date: bool,
    /// Respond with status 200 and a body that is not JSON. The request is applied only if
    /// `after_apply` is set.
    pub garbage: bool,
    /// Apply the request first, and then respond with `status` or `garbage`.
    pub after_apply: bool,
    /// Apply the request, and then close the connection without a response.
    pub drop_after_apply: bool,
    /// Never respond, and do not apply the request.
    pub hang: bool,
    /// Reset the connection (TCP RST), and do not apply the request.
    pub reset: bool,
    /// Apply the request, and then close the connection in the middle of the response.
    pub cut_answer: bool,
    /// The maximum number of rows that a by-filter operation may change in this request, if the API
    /// has such operations.
    pub by_filter_rows: Option<usize>,
    /// Items of a bulk request that are refused, if the API has such requests.
    pub items: Option<ItemFault>,
}

/// Refuses single items of a bulk request, and applies the others.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct ItemFault {
    /// The status of these items.
    pub status: u16,
    /// This many items at the start of the request are not affected.
    #[serde(default)]
    pub skip: usize,
    /// Then this many items are refused.
    #[serde(default = "one")]
    pub count: usize,
}

fn one() -> usize {
    1
}

/// A fault, and the requests that it affects.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct FaultRule {
    /// The affected requests.
    #[serde(rename = "match", default)]
    pub matches: Match,
    /// This many matching requests pass first.
    #[serde(default)]
    pub skip: u64,
    /// Then this many requests get the fault. The default is 1, and 0 means none.
    #[serde(default = "once")]
    pub times: u64,
    /// The fault.
    pub fault: Fault,
}

impl FaultRule {
    /// Injects the fault into the next request, whatever it is.
    pub fn next(fault: Fault) -> Self {
        Self {
            matches: Match::default(),
            skip: 0,
            times: 1,
            fault,
        }
    }
}

fn once() -> u64 {
    1
}

/// The rules that are not used up yet, in the order in which they were added.
#[derive(Default)]
pub(crate) struct Faults {
    rules: Vec<FaultRule>,
    /// Replaced when the rules are removed. Every held request waits for that.
    present: watch::Sender<()>,
}

/// The fault of one request.
pub(crate) struct Taken {
    pub(crate) fault: Fault,
    /// Closed when a held request or response may continue.
    pub(crate) held: Option<watch::Receiver<()>>,
}

impl Faults {
    pub(crate) fn add(&mut self, rules: impl IntoIterator<Item = FaultRule>) {
        self.rules.extend(rules);
    }

    pub(crate) fn clear(&mut self) {
        self.rules.clear();
        self.present = watch::Sender::default();
    }

    /// The number of held requests and responses.
    pub(crate) fn held(&self) -> usize {
        self.present.receiver_count()
    }

    /// Returns the fault for this request. The first active rule is applied. Rules that still let
    /// requests pass count this request, too.
    pub(crate) fn take(&mut self, method: &str, path: &str, body: &[u8]) -> Option<Taken> {
        self.rules.retain(|rule| rule.times > 0);
        for rule in &mut self.rules {
            if !rule.matches.is(method, path, body) {
                continue;
            }
            if rule.skip > 0 {
                rule.skip -= 1;
                continue;
            }
            rule.times -= 1;
            let fault = rule.fault.clone();
            let is_held = fault.hold || fault.hold_answer;
            let held = is_held.then(|| self.present.subscribe());
            return Some(Taken { fault, held });
        }
        None
    }
}

impl Match {
    fn is(&self, method: &str, path: &str, body: &[u8]) -> bool {
        let is_in = |text: &str| {
            text.is_empty() || (body.windows(text.len())).any(|part| part == text.as_bytes())
        };
        self.method.as_deref().is_none_or(|m| m == method)
            && self
                .path_prefix
                .as_deref()
                .is_none_or(|p| path.starts_with(p))
            && self.path.as_deref().is_none_or(|p| p == path)
            && self.body.as_deref().is_none_or(is_in)
    }
}

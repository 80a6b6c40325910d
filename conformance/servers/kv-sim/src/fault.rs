//! Faults that a test can inject with rules.

use serde::{Deserialize, Serialize};

/// What happens to a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum Fault {
    /// The request is applied, and the connection is closed without a response.
    LoseAnswer,
    /// The connection is closed, and the request is not applied.
    Cut,
    /// The client gets this response, and the request is not applied.
    Status {
        /// HTTP status code.
        code: u16,
        /// Adds the header `retry-after`, in seconds.
        retry_after_s: Option<u32>,
    },
    /// The request is applied after a pause.
    Delay {
        /// Length of the pause, in milliseconds.
        ms: u64,
    },
}

/// A fault, and the requests that it affects.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct FaultRule {
    /// Only requests with this method, in upper case.
    pub method: Option<String>,
    /// Only requests whose path begins with this.
    pub path: Option<String>,
    /// This many of these requests pass first.
    #[serde(default)]
    pub skip: u64,
    /// Then this many requests get the fault; the default is 1.
    #[serde(default = "once")]
    pub times: u64,
    /// The fault.
    pub fault: Fault,
}

fn once() -> u64 {
    1
}

impl FaultRule {
    /// Injects a fault into the next change only.
    #[must_use]
    pub fn next_change(fault: Fault) -> Self {
        Self {
            method: Some("PATCH".into()),
            path: None,
            skip: 0,
            times: 1,
            fault,
        }
    }

    fn is_about(&self, method: &str, path: &str) -> bool {
        self.method.as_deref().is_none_or(|wanted| wanted == method)
            && (self.path.as_deref()).is_none_or(|prefix| path.starts_with(prefix))
    }
}

/// The rules in the order in which they were added, and the number of faults so far.
#[derive(Default)]
pub(crate) struct Faults {
    rules: Vec<FaultRule>,
    pub(crate) happened: u64,
}

impl Faults {
    pub(crate) fn add(&mut self, rules: impl IntoIterator<Item = FaultRule>) {
        self.rules.extend(rules);
    }

    pub(crate) fn clear(&mut self) {
        self.rules.clear();
    }

    /// Returns the fault for this request. The first active rule is applied. Rules that still let
    /// requests pass count this request, too.
    pub(crate) fn take(&mut self, method: &str, path: &str) -> Option<Fault> {
        for rule in &mut self.rules {
            if rule.times == 0 || !rule.is_about(method, path) {
                continue;
            }
            if rule.skip > 0 {
                rule.skip -= 1;
                continue;
            }
            rule.times -= 1;
            self.happened += 1;
            return Some(rule.fault);
        }
        None
    }
}

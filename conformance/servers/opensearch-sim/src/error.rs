//! A response that rejects a request or an item of a bulk request.

use serde_json::{Map, Value, json};

/// A rejected request or item, in the form of the real servers.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{status} {kind}: {reason}")]
pub(crate) struct Refusal {
    pub(crate) status: u16,
    /// Such as `version_conflict_engine_exception`.
    pub(crate) kind: &'static str,
    pub(crate) reason: String,
    /// The index that it is about.
    pub(crate) index: Option<String>,
    /// Type and text of the error behind it.
    pub(crate) cause: Option<(&'static str, String)>,
}

pub(crate) type Result<T, E = Refusal> = std::result::Result<T, E>;

impl Refusal {
    pub(crate) fn new(status: u16, kind: &'static str, reason: impl Into<String>) -> Self {
        Self {
            status,
            kind,
            reason: reason.into(),
            index: None,
            cause: None,
        }
    }

    /// 400: the request is well formed, but not acceptable.
    pub(crate) fn illegal(reason: impl Into<String>) -> Self {
        Self::new(400, "illegal_argument_exception", reason)
    }

    /// 400: the real servers can do this, but the emulator cannot.
    pub(crate) fn unsupported(what: impl std::fmt::Display) -> Self {
        Self::illegal(format!("{what} is not supported by this emulator"))
    }

    /// 400: a request that cannot be valid, whatever is stored.
    pub(crate) fn invalid(reason: impl std::fmt::Display) -> Self {
        Self::new(
            400,
            "action_request_validation_exception",
            format!("Validation Failed: 1: {reason};"),
        )
    }

    pub(crate) fn missing_index(name: &str) -> Self {
        let reason = format!("no such index [{name}]");
        Self::new(404, "index_not_found_exception", reason).about(name)
    }

    /// A request with `require_alias` names something else.
    pub(crate) fn no_alias(name: &str) -> Self {
        let reason = format!(
            "no such index [{name}] and [require_alias] request flag is [true] and [{name}] is not \
             an alias"
        );
        Self::new(404, "index_not_found_exception", reason).about(name)
    }

    pub(crate) fn closed(index: &str) -> Self {
        Self::new(400, "index_closed_exception", "closed").about(index)
    }

    pub(crate) fn conflict(index: &str, id: &str, why: impl std::fmt::Display) -> Self {
        let reason = format!("[{id}]: version conflict, {why}");
        Self::new(409, "version_conflict_engine_exception", reason).about(index)
    }

    pub(crate) fn about(mut self, index: &str) -> Self {
        self.index = Some(index.to_owned());
        self
    }

    pub(crate) fn because(mut self, kind: &'static str, reason: impl Into<String>) -> Self {
        self.cause = Some((kind, reason.into()));
        self
    }

    /// The error object, as an item of a bulk response has it.
    pub(crate) fn object(&self) -> Map<String, Value> {
        let mut object = Map::new();
        object.insert("type".into(), json!(self.kind));
        object.insert("reason".into(), json!(self.reason));
        if let Some(index) = &self.index {
            object.insert("index_uuid".into(), json!("_na_"));
            if self.status == 409 {
                object.insert("shard".into(), json!("0"));
            }
            object.insert("index".into(), json!(index));
        }
        if let Some((kind, reason)) = &self.cause {
            let cause = json!({ "type": kind, "reason": reason });
            object.insert("caused_by".into(), cause);
        }
        object
    }

    /// The body of a whole response.
    pub(crate) fn body(&self) -> Value {
        let mut error = self.object();
        let mut root = error.clone();
        root.remove("caused_by");
        error.insert("root_cause".into(), json!([root]));
        json!({ "error": error, "status": self.status })
    }
}

/// Invalid JSON, or JSON of the wrong form.
impl From<serde_json::Error> for Refusal {
    fn from(error: serde_json::Error) -> Self {
        let kind = match error.is_data() {
            true => "parsing_exception",
            false => "json_parse_exception",
        };
        Self::new(400, kind, error.to_string())
    }
}

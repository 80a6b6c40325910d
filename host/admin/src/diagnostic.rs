//! Lays out an error as rustc does: a summary, then details, then `help:` lines.
//!
//! ```text
//! error[history-lost]: the required history is no longer available
//!   could not find a valid timestamp for the query
//!   help: run `mz-wasm-sink resnapshot` to read the object again
//! ```

use mz_sink_message::{Audience, Layout, Message};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// An error, split for display.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Diagnostic {
    /// The error code, or the reason why the sink is stuck.
    pub code: String,
    /// What is wrong, in one clause.
    pub summary: String,
    /// The rest of the explanation.
    pub details: Vec<String>,
    /// The next step, if one is known.
    pub help: Option<String>,
}

impl Diagnostic {
    /// Words a message for its reader. It is not escaped.
    pub fn new(code: &str, message: &Message, audience: &Audience) -> Self {
        let Layout {
            summary,
            details,
            help,
        } = message.layout(audience);
        let repeats_code = summary.strip_prefix(&format!("{code}: "));
        Self {
            code: code.into(),
            summary: repeats_code.unwrap_or(&summary).into(),
            details,
            help,
        }
    }

    /// The lines for a terminal. All but the first are indented.
    pub fn lines(&self) -> Vec<String> {
        let mut lines = vec![format!("error[{}]: {}", self.code, self.summary)];
        lines.extend(self.details.iter().map(|detail| format!("  {detail}")));
        lines.extend(self.help.iter().map(|help| format!("  help: {help}")));
        lines
    }
}

//! The result of embedding one text: a vector or a refusal.

use super::Embedder;
use crate::{Batch, Error, Response};

/// The result of embedding one text.
pub enum Embedded {
    /// The text's vector.
    Vector(Vec<f32>),
    /// The service rejects this text, and would do so again.
    Refused(Refusal),
}

/// The service's response to a text that it rejects.
#[derive(Clone)]
pub struct Refusal {
    status: u16,
    /// The service's error message. It may quote the text, so it belongs only in a dead letter.
    server_message: String,
}

impl Refusal {
    pub(super) fn of(response: &Response) -> Self {
        let body: serde_json::Value = serde_json::from_slice(&response.body).unwrap_or_default();
        let message = body["error"].as_str().map(str::to_owned);
        Self {
            status: response.status,
            server_message: message
                .unwrap_or_else(|| String::from_utf8_lossy(&response.body).into_owned()),
        }
    }

    /// Makes a dead letter of the row at `position`.
    pub fn reject(
        &self,
        embedder: &Embedder,
        position: u64,
        batch: &mut impl Batch,
    ) -> Result<(), Error> {
        let category = "embedding-refused";
        let attribute = &embedder.settings.attribute;
        if self.status == 200 {
            let message =
                format!("the embeddings service returned NaN or an infinity for `{attribute}`");
            return Ok(batch.reject(position, category, &message)?);
        }
        let message = format!(
            "the embeddings service returned {} for `{attribute}`: `mz-wasm-sink dlq show` prints its message",
            self.status
        );
        Ok(batch.reject_with_server_message(position, category, &message, &self.server_message)?)
    }

    pub(super) fn is_throttling(&self) -> bool {
        self.status == 429
    }

    /// Returns how often a text must fail like this to be rejected. An unexplained failure needs more
    /// evidence, because a flaky service can produce it by chance.
    pub(super) fn max_strikes(&self) -> u32 {
        let phrases = ["too large", "too long", "context length", "tokens"];
        let is_about_length = phrases
            .iter()
            .any(|phrase| self.server_message.contains(phrase));
        match self.status {
            429 => 3,
            413 => 2,
            _ if is_about_length => 2,
            _ => 5,
        }
    }

    /// Returns the service's message, shortened and on one line. Use this only if the request
    /// contained no row values.
    pub(super) fn quoted(&self) -> String {
        crate::wording::shortened(&self.server_message)
    }
}

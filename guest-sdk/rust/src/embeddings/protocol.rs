//! Encodes the requests of OpenAI's embeddings API, and interprets its responses.

use serde::Deserialize;
use serde_json::{Value, json};

use super::{Embedded, Embedder, Refusal, Transform};
use crate::{Error, Failure, HttpError, Request, Response};

/// The ways to ask for a vector size, in the order in which they are tried: the name of the
/// parameter, and whether to ask for base64, which is a third of the size and far cheaper to parse.
/// Many models reject a size, some gateways reject base64, and the last name is Voyage's.
const DIALECTS: [(Option<&str>, bool); 4] = [
    (Some("dimensions"), true),
    (None, false),
    (Some("dimensions"), false),
    (Some("output_dimension"), false),
];

/// OpenAI's error codes for an account without credit.
const NO_CREDIT: [&str; 2] = ["insufficient_quota", "billing_hard_limit_reached"];

/// Returns the dialect to try first. Only OpenAI's models are known to accept both parameters.
pub(super) fn first_dialect(transform: &Transform) -> usize {
    usize::from(!transform.model.starts_with("text-embedding-3-"))
}

/// The cause of a failed request.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Fault {
    /// The vectors do not have the configured size.
    WrongSize,
    /// The service finds the request invalid, perhaps because of its size or one of its texts.
    Invalid,
    /// The service or one of the texts is at fault: a content filter responds with 403, and
    /// llama.cpp with 500 to an overlong text.
    Ambiguous,
    /// The request exceeds a rate limit.
    Throttled,
    /// The same request may succeed later.
    Temporary,
    /// The write must fail, although the host may retry it.
    Fatal,
}

#[derive(Deserialize)]
struct ResponseBody {
    data: Vec<Item>,
}

#[derive(Deserialize)]
struct Item {
    index: Option<usize>,
    #[serde(deserialize_with = "super::numbers::deserialize")]
    embedding: Vec<f32>,
}

/// Returns whether a response has a vector with NaN or an infinity. JSON has neither, so services
/// write `null`, a string, or a bare word.
fn has_non_finite(body: &[u8]) -> bool {
    if let Ok(ResponseBody { data }) = serde_json::from_slice(body) {
        let mut numbers = data.iter().flat_map(|item| &item.embedding);
        return numbers.any(|number| !number.is_finite());
    }
    let words = ["-Infinity", "Infinity", "NaN"].iter();
    let body = String::from_utf8_lossy(body).into_owned();
    let body = words.fold(body, |body, word| body.replace(word, "null"));
    let body: Value = serde_json::from_str(&body).unwrap_or_default();
    let items = body["data"].as_array().into_iter().flatten();
    let mut numbers = items
        .filter_map(|item| item["embedding"].as_array())
        .flatten();
    numbers.any(|value| {
        value.is_null()
            || value == "null"
            || value.as_f64().is_some_and(|n| (n as f32).is_infinite())
    })
}

impl Embedder {
    /// Returns whether a parameter of the requests may be what the service refuses.
    pub(super) fn has_unconfirmed_parameter(&self) -> bool {
        !self.is_size_confirmed.get() && DIALECTS[self.dialect.get()].0.is_some()
    }

    /// Switches to the next dialect. Returns false if none is left, or this one has worked before.
    pub(super) fn try_next_dialect(&self) -> bool {
        let next = self.dialect.get() + 1;
        let has_next = !self.is_size_confirmed.get() && next < DIALECTS.len();
        self.dialect.set(if has_next {
            next
        } else {
            first_dialect(&self.settings)
        });
        self.is_size_confirmed.set(false);
        has_next
    }

    pub(super) fn request(&self, texts: &[String], timeout_ms: u32) -> Request {
        // Do not set `encoding_format` to `float`: that is the default, and Voyage rejects a
        // request that sets it explicitly.
        let mut body = json!({ "model": self.settings.model_name(), "input": texts });
        let (size_parameter, wants_base64) = DIALECTS[self.dialect.get()];
        if let Some(name) = size_parameter {
            body[name] = json!(self.settings.dimensions);
        }
        if wants_base64 {
            body["encoding_format"] = json!("base64");
        }
        let mut request = Request::new("POST", &self.settings.endpoint)
            .header("content-type", "application/json");
        if let Some(name) = &self.settings.api_key_secret {
            request = request.header("authorization", format!("Bearer {{{{secret:{name}}}}}"));
        }
        request.body = body.to_string().into();
        request.timeout_ms = Some(timeout_ms);
        request
    }

    /// Parses the body of a successful response to a request with `texts` texts.
    pub(super) fn vectors(
        &self,
        texts: usize,
        body: &[u8],
    ) -> Result<Vec<Embedded>, (Fault, Error)> {
        let Transform {
            model,
            attribute,
            dimensions,
            ..
        } = &self.settings;
        let malformed = |what: &str| {
            let fault = if has_non_finite(body) {
                Fault::Ambiguous
            } else {
                Fault::Fatal
            };
            let message = format!("{} returned {what}", self.origin());
            (fault, Error::retryable("unexpected-embeddings", message))
        };
        let parsed: ResponseBody = serde_json::from_slice(body).map_err(|_| {
            let (fault, error) = malformed("a response without embeddings");
            (fault, error.advise("check `endpoint`"))
        })?;
        let mut vectors: Vec<_> = (0..texts).map(|_| None).collect();
        // Gemini omits `index` when it is 0. So if any item has an index, a missing index means 0.
        let has_indexes = parsed.data.iter().any(|item| item.index.is_some());
        for (position, item) in parsed.data.into_iter().enumerate() {
            let index = item.index.unwrap_or(if has_indexes { 0 } else { position });
            let size = item.embedding.len();
            if size != *dimensions as usize {
                let message = format!("model `{model}` returns vectors with {size} dimensions");
                return Err((
                    Fault::WrongSize,
                    Error::permanent("embedding-dimensions", message)
                        .advise(format!("set `dimensions` of `{attribute}` to this number")),
                ));
            }
            match vectors.get_mut(index) {
                Some(slot) if item.embedding.iter().all(|n| n.is_finite()) => {
                    *slot = Some(Embedded::Vector(item.embedding));
                }
                _ => return Err(malformed("an invalid or unexpected embedding")),
            }
        }
        self.is_size_confirmed.set(true);
        let all: Option<Vec<_>> = vectors.into_iter().collect();
        all.ok_or_else(|| malformed("fewer embeddings than texts"))
    }

    /// The endpoint for messages, without the path and query, which may hold a token.
    fn origin(&self) -> &str {
        let endpoint = self.settings.endpoint.as_str();
        let host = endpoint.find("://").map_or(0, |at| at + "://".len());
        let path = endpoint[host..].find(['/', '?', '#']);
        path.map_or(endpoint, |at| &endpoint[..host + at])
    }

    /// Interprets an HTTP failure. An embeddings request has no side effects, so it can be repeated
    /// even if it may have been sent.
    pub(super) fn unanswered(&self, error: HttpError) -> (Fault, Error) {
        let endpoint = self.origin();
        let message = format!("the embeddings request to {endpoint} failed: {error}");
        match error {
            // Pass the denial on unchanged. The host's log names the configuration line to add.
            HttpError::Denied(_) => (Fault::Fatal, error.into()),
            HttpError::Invalid(_) => (Fault::Fatal, Error::permanent("invalid-request", message)),
            HttpError::Limit(_) => (Fault::Fatal, Error::retryable("no-embeddings", message)),
            _ => (Fault::Temporary, Error::retryable("no-embeddings", message)),
        }
    }

    /// Interprets an error status. The service's message is quoted only for a test text, and never
    /// where it may contain part of the API key.
    pub(super) fn failed(&self, response: &Response, is_test: bool) -> (Fault, Error) {
        let endpoint = self.origin();
        let status = response.status;
        let quote = if is_test && !matches!(status, 401 | 403) && !response.body.is_empty() {
            format!(" ({})", Refusal::of(response).quoted())
        } else {
            String::new()
        };
        let message = |hint: &str| format!("{endpoint} returned {status}{quote}{hint}");
        let body: Value = response.json().unwrap_or_default();
        let mut labels = ["code", "type"]
            .iter()
            .filter_map(|name| body["error"][name].as_str());
        if status == 402 || labels.any(|label| NO_CREDIT.contains(&label)) {
            let error = Error::permanent(
                "embeddings-no-credit",
                message(", because the account has no credit"),
            );
            let remedy = "add credit or raise its spending limit, and start the sink again";
            return (Fault::Fatal, error.advise(remedy));
        }
        let fault = match status {
            400 | 413 | 422 => Fault::Invalid,
            403 | 500 => Fault::Ambiguous,
            429 => Fault::Throttled,
            408 | 409 | 425 | 501.. => Fault::Temporary,
            _ => Fault::Fatal,
        };
        let error = match status {
            401 | 403 => Error::permanent("embeddings-unauthorized", message("")).advise(
                "check the secret that `api_key_secret` names. For Azure, give it `header = \
                 \"api-key\"` and `template = \"{}\"`",
            ),
            408 | 409 | 425 | 429 | 500.. => Error::Retryable(
                Failure::new("embeddings-unavailable", message(""))
                    .retry_after_ms(response.retry_after_ms()),
            ),
            _ => {
                let evidence = if is_test {
                    ", even for a test text"
                } else {
                    ""
                };
                Error::permanent("embeddings-refused", message(evidence))
                    .advise("check `endpoint` and `model`")
            }
        };
        (fault, error)
    }
}

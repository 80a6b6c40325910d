//! A client for an embeddings service with OpenAI's API. It turns texts into vectors.

use std::collections::VecDeque;

use serde::Deserialize;
use serde_json::json;

use super::{Embedded, Embedder, Refusal, Transform};
use crate::convergent::Backoff;
use crate::{Clock, Error, Exchange, Failure, Http, HttpError, Log, Request, Response};

/// The maximum number of texts to send before the service is known to return vectors of the
/// configured size. With more texts, a single text is sent first as a probe, because vectors of the
/// wrong size are billed too.
const PROBE_ABOVE: usize = 4;

/// The names of the request parameter for the vector size, at OpenAI and at Voyage.
const SIZE_PARAMETERS: [&str; 2] = ["dimensions", "output_dimension"];

const TEST_TEXT: &str = "probe";
const CHECK_TIMEOUT_MS: u32 = 30_000;

/// The number of failures after which a text is rejected, for example because it keeps getting a
/// 403 or an unexplained 500. A failure counts only if the service still accepts [`TEST_TEXT`].
const FAILURES_TO_REJECT: u32 = 5;

/// Checks a transform's embeddings service by embedding a test text. The request is the same as in
/// a running sink, but is not retried.
pub fn check_service(host: &(impl Http + Clock + Log), transform: &Transform) -> Result<(), Error> {
    let service = Service {
        host,
        embedder: &Embedder::new(transform, Vec::new()),
        timeout_ms: CHECK_TIMEOUT_MS,
        in_flight: 1,
    };
    service.embed(&[TEST_TEXT.into()], &mut Vec::new())
}

/// A client for the embeddings service of one transform.
pub struct Service<'a, H> {
    /// The host, which sends the requests.
    pub host: &'a H,
    /// The transform whose endpoint and model are used.
    pub embedder: &'a Embedder,
    /// The timeout of each request.
    pub timeout_ms: u32,
    /// The maximum number of requests in flight.
    pub in_flight: usize,
}

struct InFlight<'t, E> {
    texts: &'t [String],
    size_parameter: Option<&'static str>,
    reply: Reply<E>,
}

enum Reply<E> {
    Pending(Result<E, HttpError>),
    Received(Result<Response, HttpError>),
}

/// A request that [`Service::begin`] has started.
pub struct PendingEmbeddings<E> {
    texts: Vec<String>,
    size_parameter: Option<&'static str>,
    exchange: Result<E, HttpError>,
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
    let body: serde_json::Value = serde_json::from_str(&body).unwrap_or_default();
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

impl<H: Http + Clock + Log> Service<'_, H> {
    /// Appends the result for each text to `embedded`, in order. After an error, `embedded` holds
    /// the results of the texts that were finished before it.
    pub fn embed(&self, mut texts: &[String], embedded: &mut Vec<Embedded>) -> Result<(), Error> {
        if self.needs_probe(texts.len()) {
            self.settle(
                self.start(&texts[..1], self.embedder.size_parameter.get()),
                embedded,
            )?;
            texts = &texts[1..];
        }
        let mut waiting = VecDeque::new();
        let mut parts = texts.chunks(self.embedder.settings.batch_texts.max(1) as usize);
        loop {
            while waiting.len() < self.in_flight.max(1)
                && let Some(part) = parts.next()
            {
                waiting.push_back(self.start(part, self.embedder.size_parameter.get()));
            }
            let Some(oldest) = waiting.pop_front() else {
                return Ok(());
            };
            self.settle(oldest, embedded)?;
        }
    }

    /// Returns whether to send one text as a probe before sending `texts` texts. The probe confirms
    /// that the service returns vectors of the configured size.
    pub fn needs_probe(&self, texts: usize) -> bool {
        texts > PROBE_ABOVE && !self.embedder.is_size_confirmed.get()
    }

    /// Starts one request, for a caller that keeps several in flight itself.
    pub fn begin(&self, texts: Vec<String>) -> PendingEmbeddings<H::Exchange> {
        let size_parameter = self.embedder.size_parameter.get();
        PendingEmbeddings {
            exchange: self.host.start(self.request(&texts, size_parameter)),
            texts,
            size_parameter,
        }
    }

    /// Waits for a request, retries it as [`Self::embed`] would, and returns the result for each
    /// text.
    pub fn finish(&self, pending: PendingEmbeddings<H::Exchange>) -> Result<Vec<Embedded>, Error> {
        let request = InFlight {
            texts: &pending.texts,
            size_parameter: pending.size_parameter,
            reply: Reply::Pending(pending.exchange),
        };
        let mut embedded = Vec::new();
        self.settle(request, &mut embedded).map(|()| embedded)
    }

    /// Finishes a request whose `response` the caller has already read, retrying or splitting it as
    /// needed. Appends the result for each text to `embedded`. Set `is_healthy` if the service has
    /// just returned a vector.
    pub(super) fn resume(
        &self,
        texts: &[String],
        size_parameter: Option<&'static str>,
        response: Result<Response, HttpError>,
        is_healthy: bool,
        embedded: &mut Vec<Embedded>,
    ) -> Result<(), Error> {
        // If the service is known to be healthy, start with a placeholder vector. `settle` then
        // sends no test request before rejecting a text, because the previous result is a vector.
        let mut results = Vec::from_iter(is_healthy.then_some(Embedded::Vector(Vec::new())));
        let reply = Reply::Received(response);
        let outcome = self.settle(
            InFlight {
                texts,
                size_parameter,
                reply,
            },
            &mut results,
        );
        embedded.extend(results.into_iter().skip(is_healthy.into()));
        outcome
    }

    fn start<'t>(
        &self,
        texts: &'t [String],
        size_parameter: Option<&'static str>,
    ) -> InFlight<'t, H::Exchange> {
        InFlight {
            texts,
            size_parameter,
            reply: Reply::Pending(self.host.start(self.request(texts, size_parameter))),
        }
    }

    /// Waits for `request`, and appends the result for each of its texts to `embedded`. If the
    /// service rejects a request with several texts, each half is resent separately, so that one
    /// bad text does not fail the others.
    fn settle(
        &self,
        request: InFlight<'_, H::Exchange>,
        embedded: &mut Vec<Embedded>,
    ) -> Result<(), Error> {
        let (texts, size_parameter) = (request.texts, request.size_parameter);
        let response = self.wait_for_rows(request)?;
        let vectors = (response.status == 200).then(|| self.vectors(texts.len(), &response.body));
        let is_invalid =
            |response: &Response| response.status == 200 && has_non_finite(&response.body);
        let is_rejected = matches!(vectors, Some(Err(Error::Retryable(_))))
            && is_invalid(&response)
            && self.is_caused_by(texts, size_parameter, is_invalid);
        match vectors {
            Some(vectors) if !is_rejected => embedded.extend(match vectors {
                Err(wrong_size @ Error::Permanent(_)) => self
                    .negotiate_size(texts, size_parameter)?
                    .ok_or(wrong_size)?,
                vectors => vectors?,
            }),
            _ if texts.len() == 1 && size_parameter.is_none() => {
                // Probe before blaming this text, because the service may have begun to reject all
                // texts.
                if !matches!(embedded.last(), Some(Embedded::Vector(_))) {
                    self.probe()?;
                }
                embedded.push(Embedded::Refused(Refusal::of(&response)));
            }
            // Retry without the optional parameters: if they are at fault, every row would
            // otherwise become a dead letter.
            _ if texts.len() == 1 => {
                let was_sent = self.embedder.size_parameter.take();
                let had_base64 = self.embedder.wants_base64.take();
                let outcome = self.settle(self.start(texts, None), embedded);
                if outcome.is_err() || matches!(embedded.last(), Some(Embedded::Refused(_))) {
                    self.embedder.size_parameter.set(was_sent);
                    self.embedder.wants_base64.set(had_base64);
                }
                outcome?;
            }
            _ => {
                let (first, second) = texts.split_at(texts.len() / 2);
                for half in [first, second] {
                    self.settle(
                        self.start(half, self.embedder.size_parameter.get()),
                        embedded,
                    )?;
                }
            }
        }
        Ok(())
    }

    /// Finds the request parameter with which this service sets the vector size. Sends `texts` with
    /// each known parameter name except `tried`, and remembers the first name that yields vectors
    /// of the configured size. Returns those vectors, or `None` if no name works.
    fn negotiate_size(
        &self,
        texts: &[String],
        tried: Option<&str>,
    ) -> Result<Option<Vec<Embedded>>, Error> {
        for name in SIZE_PARAMETERS
            .into_iter()
            .filter(|name| Some(*name) != tried)
        {
            let response = self.wait(self.start(texts, Some(name)), |_| false)?;
            if response.status != 200 {
                continue;
            }
            match self.vectors(texts.len(), &response.body) {
                Ok(vectors) => {
                    self.embedder.size_parameter.set(Some(name));
                    return Ok(Some(vectors));
                }
                Err(Error::Permanent(_)) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(None)
    }

    /// Sends a harmless test text, and fails if the service rejects it. This keeps a configuration
    /// error, such as a wrong model name, from being blamed on a row.
    fn probe(&self) -> Result<(), Error> {
        let response = self.wait(self.start(&[TEST_TEXT.into()], None), |_| false)?;
        if response.status == 200 {
            return Ok(());
        }
        Err(Error::permanent(
            "embeddings-refused",
            format!(
                "{} returned {}, even for a test text: {}. Check `endpoint` and `model`",
                self.embedder.settings.endpoint,
                response.status,
                Refusal::of(&response).quoted()
            ),
        ))
    }

    /// Like [`Self::wait`], but also treats a 429 or 500 response as a rejection if the request's
    /// texts seem to be its cause.
    fn wait_for_rows(&self, request: InFlight<'_, H::Exchange>) -> Result<Response, Error> {
        let can_split = request.texts.len() > 1;
        let (mut throttled, mut failures) = (0, 0);
        self.wait(request, |response| match response.status {
            // After a second 429, split the request: it may exceed the token rate limit by itself.
            429 => {
                throttled += 1;
                can_split && throttled > 1
            }
            // llama.cpp returns 500 for an overlong text, so send a test text to see whether the
            // service itself is healthy. Send one more test text after each failure. Otherwise a
            // load balancer with one broken backend could route every retry of the row to that
            // backend, and every test to a working one.
            500 => {
                let is_healthy = (0..=failures).all(|_| self.accepts_test_text());
                failures = if is_healthy { failures + 1 } else { 0 };
                is_healthy
                    && (can_split
                        || failures >= FAILURES_TO_REJECT
                        || Refusal::of(response).is_about_length())
            }
            _ => false,
        })
    }

    fn accepts_test_text(&self) -> bool {
        let response = self.host.send(self.request(&[TEST_TEXT.into()], None));
        response.is_ok_and(|response| response.status == 200 && !has_non_finite(&response.body))
    }

    /// Returns whether the last failure was caused by `texts`, rather than by the API key or the
    /// service. The texts are blamed only if a test text succeeds. A single text must also fail
    /// several more times, with a growing number of successful test requests after each failure.
    fn is_caused_by(
        &self,
        texts: &[String],
        size_parameter: Option<&'static str>,
        is_failure: impl Fn(&Response) -> bool,
    ) -> bool {
        let fails_again = || {
            let response = self.host.send(self.request(texts, size_parameter));
            response.is_ok_and(|response| is_failure(&response))
        };
        let rounds = if texts.len() > 1 {
            1
        } else {
            FAILURES_TO_REJECT
        };
        !self.embedder.is_check()
            && (0..rounds).all(|round| {
                (round == 0 || fails_again()) && (0..=round).all(|_| self.accepts_test_text())
            })
    }

    /// Waits for a request, and retries it until the service accepts or rejects its texts. After
    /// the backoff for a retryable response, calls `is_rejection`. If that returns true, the
    /// response is returned instead of retried.
    fn wait(
        &self,
        mut request: InFlight<'_, H::Exchange>,
        mut is_rejection: impl FnMut(&Response) -> bool,
    ) -> Result<Response, Error> {
        let mut backoff = Backoff::default();
        let is_forbidden = |response: &Response| response.status == 403;
        loop {
            let received = match request.reply {
                Reply::Pending(exchange) => exchange.and_then(Exchange::wait),
                Reply::Received(received) => received,
            };
            let (error, response) = match received {
                Ok(response) if matches!(response.status, 200 | 400 | 413 | 422) => {
                    return Ok(response);
                }
                // A 403 can come from a content filter or from a wrong API key. Treat it as a
                // rejection of the texts only if the texts caused it.
                Ok(response)
                    if is_forbidden(&response)
                        && self.is_caused_by(
                            request.texts,
                            request.size_parameter,
                            is_forbidden,
                        ) =>
                {
                    return Ok(response);
                }
                Ok(response) => (self.failed(response.status, &response), Some(response)),
                Err(error @ HttpError::Limit(_)) => return Err(self.unanswered(&error)),
                Err(error) => (self.unanswered(&error), None),
            };
            if self.embedder.is_check()
                || !matches!(&error, Error::Retryable(failure) if backoff.wait(self.host, failure))
            {
                return Err(error);
            }
            if let Some(response) = response.filter(&mut is_rejection) {
                return Ok(response);
            }
            request = self.start(request.texts, request.size_parameter);
        }
    }

    pub(super) fn vectors(&self, texts: usize, body: &[u8]) -> Result<Vec<Embedded>, Error> {
        let malformed = |what: &str| {
            Error::retryable(
                "unexpected-embeddings",
                format!("{} returned {what}", self.embedder.settings.endpoint),
            )
        };
        let parsed: ResponseBody = serde_json::from_slice(body)
            .map_err(|_| malformed("a response without embeddings: check `endpoint`"))?;
        let mut vectors: Vec<_> = (0..texts).map(|_| None).collect();
        // Gemini omits `index` when it is 0. So if any item has an index, a missing index means 0.
        let has_indexes = parsed.data.iter().any(|item| item.index.is_some());
        for (position, item) in parsed.data.into_iter().enumerate() {
            let index = item.index.unwrap_or(if has_indexes { 0 } else { position });
            let dimensions = self.embedder.settings.dimensions;
            if item.embedding.len() != dimensions as usize {
                return Err(Error::permanent(
                    "embedding-dimensions",
                    format!(
                        "model `{}` returns vectors with {} dimensions: set `dimensions` of `{}` to \
                         this number",
                        self.embedder.settings.model,
                        item.embedding.len(),
                        self.embedder.settings.attribute
                    ),
                ));
            }
            match vectors.get_mut(index) {
                Some(slot) if item.embedding.iter().all(|n| n.is_finite()) => {
                    *slot = Some(Embedded::Vector(item.embedding));
                }
                _ => return Err(malformed("an invalid or unexpected embedding")),
            }
        }
        self.embedder.is_size_confirmed.set(true);
        let all: Option<Vec<_>> = vectors.into_iter().collect();
        all.ok_or_else(|| malformed("fewer embeddings than texts"))
    }

    pub(super) fn request(
        &self,
        texts: &[String],
        size_parameter: Option<&'static str>,
    ) -> Request {
        let mut headers = vec![("content-type".to_owned(), "application/json".to_owned())];
        if let Some(name) = &self.embedder.settings.api_key_secret {
            headers.push((
                "authorization".into(),
                format!("Bearer {{{{secret:{name}}}}}"),
            ));
        }
        // Do not set `encoding_format` to `float`: that is the default, and Voyage rejects a
        // request that sets it explicitly.
        let mut body = json!({ "model": self.embedder.settings.model_name(), "input": texts });
        if let Some(name) = size_parameter {
            body[name] = json!(self.embedder.settings.dimensions);
            // Base64 is a third of the size of JSON numbers, and far cheaper to parse.
            if self.embedder.wants_base64.get() {
                body["encoding_format"] = json!("base64");
            }
        }
        Request {
            method: "POST".into(),
            url: self.embedder.settings.endpoint.clone(),
            headers,
            body: body.to_string().into_bytes(),
            timeout_ms: Some(self.timeout_ms),
        }
    }

    /// Converts an HTTP failure into an error. An embeddings request has no side effects, so it is
    /// retryable even if it may have been sent.
    pub(super) fn unanswered(&self, error: &HttpError) -> Error {
        let endpoint = &self.embedder.settings.endpoint;
        match error {
            // Pass the denial on unchanged. The host's log names the configuration line to add.
            HttpError::Denied(text) => Error::permanent("http-denied", text),
            HttpError::Invalid(text) => Error::permanent(
                "invalid-request",
                format!("request to {endpoint} is not valid HTTP: {text}"),
            ),
            HttpError::NotSent(text) | HttpError::MaybeSent(text) | HttpError::Limit(text) => {
                Error::retryable(
                    "no-embeddings",
                    format!("the embeddings request to {endpoint} failed: {text}"),
                )
            }
        }
    }

    /// Converts an error status into an error. The service's message is omitted if it may quote a
    /// row or part of the API key.
    pub(super) fn failed(&self, status: u16, response: &Response) -> Error {
        let endpoint = &self.embedder.settings.endpoint;
        let may_quote = self.embedder.is_check() && !matches!(status, 401 | 403);
        let quote = if may_quote && !response.body.is_empty() {
            format!(" ({})", Refusal::of(response).quoted())
        } else {
            String::new()
        };
        let message = |hint: &str| format!("{endpoint} returned {status}{quote}{hint}");
        match status {
            401 | 403 => Error::permanent(
                "embeddings-unauthorized",
                message(
                    ": check the secret that `api_key_secret` names. For Azure, give it \
                     `header = \"api-key\"` and `template = \"{}\"`",
                ),
            ),
            408 | 409 | 425 | 429 | 500.. => Error::Retryable(
                Failure::new("embeddings-unavailable", message(""))
                    .retry_after_ms(response.retry_after_ms()),
            ),
            _ => Error::permanent(
                "embeddings-refused",
                message(": check `endpoint` and `model`"),
            ),
        }
    }
}

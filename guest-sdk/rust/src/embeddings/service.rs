//! A client for an embeddings service with OpenAI's API. It turns texts into vectors.

use std::collections::VecDeque;

use serde::Deserialize;
use serde_json::json;

use super::Embedder;
use crate::convergent::Backoff;
use crate::{Batch, Clock, Error, Exchange, Failure, Http, HttpError, Log, Request, Response};

/// Vectors of the wrong size are billed too, so one text goes ahead of more than this many.
const PROBE_ABOVE: usize = 4;

/// The most characters of the service's message in an error.
const MAX_QUOTED: usize = 300;

/// The result for one text.
pub enum Embedded {
    /// Its vector.
    Vector(Vec<f32>),
    /// The service rejects this text, and would do so again.
    Refused(Refusal),
}

/// The service's response to a text that it rejects.
pub struct Refusal {
    status: u16,
    /// It may quote the text, so it belongs only in a dead letter.
    server_message: String,
}

impl Refusal {
    fn of(response: &Response) -> Self {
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
        let message = format!(
            "the embeddings service returned {} for `{}`: `mz-wasm-sink dlq show` prints its message",
            self.status, embedder.settings.attribute
        );
        let category = "embedding-refused";
        Ok(batch.reject_with_server_message(position, category, &message, &self.server_message)?)
    }

    /// The message on one line. Use it only if the request had no row values.
    fn quoted(&self) -> String {
        let message = self.server_message.chars().take(MAX_QUOTED);
        let message: String = message
            .map(|c| if c.is_control() { ' ' } else { c })
            .collect();
        message.trim_end_matches(['.', ' ']).to_owned()
    }
}

/// The service behind one transform.
pub struct Service<'a, H> {
    /// Sends the requests.
    pub host: &'a H,
    /// The transform.
    pub embedder: &'a Embedder,
    /// The timeout of each request.
    pub timeout_ms: u32,
    /// The maximum number of requests in flight.
    pub in_flight: usize,
}

struct InFlight<'t, E> {
    texts: &'t [String],
    with_dimensions: bool,
    exchange: Result<E, HttpError>,
}

#[derive(Deserialize)]
struct Answer {
    data: Vec<Item>,
}

#[derive(Deserialize)]
struct Item {
    index: usize,
    embedding: Vec<f32>,
}

impl<H: Http + Clock + Log> Service<'_, H> {
    /// Appends the result for each text, in the same order. After an error, `embedded` has those of
    /// the first texts.
    pub fn embed(&self, mut texts: &[String], embedded: &mut Vec<Embedded>) -> Result<(), Error> {
        if texts.len() > PROBE_ABOVE && !self.embedder.is_size_confirmed.get() {
            self.settle(
                self.start(&texts[..1], self.embedder.sends_dimensions.get()),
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
                waiting.push_back(self.start(part, self.embedder.sends_dimensions.get()));
            }
            let Some(oldest) = waiting.pop_front() else {
                return Ok(());
            };
            self.settle(oldest, embedded)?;
        }
    }

    fn start<'t>(&self, texts: &'t [String], with_dimensions: bool) -> InFlight<'t, H::Exchange> {
        InFlight {
            texts,
            with_dimensions,
            exchange: self.host.start(self.request(texts, with_dimensions)),
        }
    }

    /// Appends the results of one request. If the service rejects several texts, each half is sent
    /// again, so that one bad text does not cost the others their vectors.
    fn settle(
        &self,
        request: InFlight<'_, H::Exchange>,
        embedded: &mut Vec<Embedded>,
    ) -> Result<(), Error> {
        let (texts, with_dimensions) = (request.texts, request.with_dimensions);
        let response = self.wait(request)?;
        match response.status {
            200 => embedded.extend(match self.vectors(texts.len(), &response.body) {
                Err(Error::Permanent(wrong_size)) if !with_dimensions => {
                    let response = self.wait(self.start(texts, true))?;
                    if response.status != 200 {
                        return Err(Error::Permanent(wrong_size));
                    }
                    self.embedder.sends_dimensions.set(true);
                    self.vectors(texts.len(), &response.body)?
                }
                vectors => vectors?,
            }),
            _ if texts.len() == 1 && !with_dimensions => {
                // The service may have begun to reject every text since it returned a vector.
                if !matches!(embedded.last(), Some(Embedded::Vector(_))) {
                    self.probe()?;
                }
                embedded.push(Embedded::Refused(Refusal::of(&response)));
            }
            // The parameter may be at fault, and must not turn every row into a dead letter.
            _ if texts.len() == 1 => {
                let was_sent = self.embedder.sends_dimensions.replace(false);
                self.settle(self.start(texts, false), embedded)?;
                if let Some(Embedded::Refused(_)) = embedded.last() {
                    self.embedder.sends_dimensions.set(was_sent);
                }
            }
            _ => {
                let (first, second) = texts.split_at(texts.len() / 2);
                for half in [first, second] {
                    self.settle(
                        self.start(half, self.embedder.sends_dimensions.get()),
                        embedded,
                    )?;
                }
            }
        }
        Ok(())
    }

    /// Fails if the service also rejects a harmless text, so that no row is blamed for a wrong model.
    fn probe(&self) -> Result<(), Error> {
        let response = self.wait(self.start(&["probe".to_owned()], false))?;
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

    /// Retries a request until the service accepts or rejects its content. A second 429 for several texts
    /// counts as a rejection, because the request alone may exceed the token rate.
    fn wait(&self, mut request: InFlight<'_, H::Exchange>) -> Result<Response, Error> {
        let mut backoff = Backoff::default();
        let mut throttled = 0;
        loop {
            let response = request.exchange.and_then(Exchange::wait);
            let too_many = response
                .as_ref()
                .ok()
                .filter(|response| response.status == 429)
                .cloned();
            let error = match response {
                Ok(response) if matches!(response.status, 200 | 400 | 413 | 422) => {
                    return Ok(response);
                }
                Ok(response) => self.failed(response.status, &response),
                Err(error @ HttpError::Limit(_)) => return Err(self.unanswered(&error)),
                Err(error) => self.unanswered(&error),
            };
            if !matches!(&error, Error::Retryable(failure) if backoff.wait(self.host, failure)) {
                return Err(error);
            }
            throttled += u32::from(too_many.is_some());
            if let Some(response) = too_many.filter(|_| throttled > 1 && request.texts.len() > 1) {
                return Ok(response);
            }
            request = self.start(request.texts, request.with_dimensions);
        }
    }

    fn vectors(&self, texts: usize, body: &[u8]) -> Result<Vec<Embedded>, Error> {
        let malformed = |what: &str| {
            Error::retryable(
                "unexpected-embeddings",
                format!("{} returned {what}", self.embedder.settings.endpoint),
            )
        };
        let answer: Answer = serde_json::from_slice(body)
            .map_err(|_| malformed("a response without embeddings: check `endpoint`"))?;
        let mut vectors: Vec<_> = (0..texts).map(|_| None).collect();
        for item in answer.data {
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
            match vectors.get_mut(item.index) {
                Some(place) if item.embedding.iter().all(|n| n.is_finite()) => {
                    *place = Some(Embedded::Vector(item.embedding));
                }
                _ => return Err(malformed("an invalid or unexpected embedding")),
            }
        }
        self.embedder.is_size_confirmed.set(true);
        let all: Option<Vec<_>> = vectors.into_iter().collect();
        all.ok_or_else(|| malformed("fewer embeddings than texts"))
    }

    fn request(&self, texts: &[String], with_dimensions: bool) -> Request {
        let mut headers = vec![("content-type".to_owned(), "application/json".to_owned())];
        if let Some(name) = &self.embedder.settings.api_key_secret {
            headers.push((
                "authorization".into(),
                format!("Bearer {{{{secret:{name}}}}}"),
            ));
        }
        let mut body = json!({
            "model": self.embedder.settings.model, "input": texts, "encoding_format": "float",
        });
        if with_dimensions {
            body["dimensions"] = json!(self.embedder.settings.dimensions);
        }
        Request {
            method: "POST".into(),
            url: self.embedder.settings.endpoint.clone(),
            headers,
            body: body.to_string().into_bytes(),
            timeout_ms: Some(self.timeout_ms),
        }
    }

    /// A request for embeddings changes nothing, so it can always be sent again when that may help.
    fn unanswered(&self, error: &HttpError) -> Error {
        let endpoint = &self.embedder.settings.endpoint;
        match error {
            // The host's text names the line to add to the configuration.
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

    /// The service's own text is left out, because it may quote a row.
    fn failed(&self, status: u16, response: &Response) -> Error {
        let endpoint = &self.embedder.settings.endpoint;
        let message = |hint: &str| format!("{endpoint} returned {status}{hint}");
        match status {
            401 | 403 => Error::permanent(
                "embeddings-unauthorized",
                message(": check the secret that `api_key_secret` names"),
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

//! Requests to turbopuffer.

mod response;

use std::cell::Cell;
use std::sync::Arc;

use mz_sink_guest::convergent::retry;
use mz_sink_guest::requests::{InFlight, RequestLoop, Requests};
use mz_sink_guest::throttle::{Throttle, is_throttling};
use mz_sink_guest::{Clock, Error, Exchange, Failure, Http, HttpError, Log, Request, Response};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::{Value, json};

use crate::config::Config;
use crate::namespace_settings::Pinning;
use crate::schema::Table;

use response::answered;
pub(crate) use response::{
    CHECK_BASE_URL, CHECK_SCHEMA, FIX_THE_CAUSE, Operation, Rejection, Trouble, with_advice,
};

/// Namespaces in a page of a listing: the maximum that turbopuffer returns.
const PAGE: usize = 1000;

const CHECK_ENCRYPTION: &str = "If the encryption key is at fault, check `encryption.key_name` and that \
                                turbopuffer is allowed to use that key";

/// The fields of a write's response that are used here.
#[derive(Debug, Deserialize)]
pub(crate) struct Written {
    status: String,
    /// Rows that an upsert wrote; conditions may have skipped others.
    pub(crate) rows_upserted: Option<u64>,
    pub(crate) rows_patched: Option<u64>,
    pub(crate) rows_deleted: Option<u64>,
    /// Whether a filter may match more rows than one request can change.
    pub(crate) rows_remaining: Option<bool>,
    /// The ids of the rows that a patch changed, if the request asked for them.
    #[serde(default)]
    pub(crate) patched_ids: Vec<Value>,
}

/// The response to a query.
#[derive(Deserialize)]
pub(crate) struct Found<T> {
    pub(crate) rows: T,
}

/// Sends requests with a placeholder for the API key; the host inserts the key.
pub(crate) struct Client<H> {
    host: H,
    base_url: String,
    authorization: String,
    /// The operation of the writes that only declare a schema.
    declaring: Operation,
    pub(crate) timeout_ms: u32,
    pub(crate) throttle: Arc<Throttle>,
    /// Whether requests wait out a 429. A batch of several requests sets this, because repeating the batch
    /// would use the same quota again.
    pub(crate) waits_for_quota: Cell<bool>,
}

/// A request in flight, or the reason why it did not start.
pub(crate) struct Pending<E> {
    exchange: Result<E, HttpError>,
    namespace: String,
    operation: Operation,
}

impl<H: Http + Clock + Log> Client<H> {
    pub(crate) fn new(host: H, config: &Config) -> Result<Self, Error> {
        Ok(Client {
            host,
            base_url: config.base_url()?,
            authorization: format!("Bearer {{{{secret:{}}}}}", config.api_key_secret),
            declaring: if config.schema.is_empty() {
                Operation::Write
            } else {
                Operation::WriteOptions
            },
            timeout_ms: config.timeout_ms,
            throttle: Arc::new(Throttle::new(config.requests_in_flight as usize)),
            waits_for_quota: Cell::new(false),
        })
    }

    pub(crate) fn host(&self) -> &H {
        &self.host
    }

    /// Creates the state of a request loop. All loops share the throttle, and so pause together.
    pub(crate) fn requests<J, P>(&self, max_bytes: usize) -> Requests<'_, H, J, P> {
        Requests::new(&self.host, self.throttle.clone(), max_bytes)
    }

    /// Makes a request for each item, with several in flight. Stops at the first error of `finish`, but
    /// repeats an item that is throttled while others succeed. With `outlasts_outages`, it repeats an item
    /// after any temporary failure.
    pub(crate) fn pipeline<T, P>(
        &self,
        items: &[T],
        outlasts_outages: bool,
        start: impl Fn(&T) -> P,
        finish: impl FnMut(&T, P) -> Result<(), Trouble>,
    ) -> Result<(), Trouble> {
        let requests = self.requests(usize::MAX);
        let mut each = ForEach {
            requests,
            start,
            finish,
            outlasts_outages,
            has_succeeded: false,
        };
        items
            .iter()
            .try_for_each(|item| each.submit(item, &mut ()))?;
        each.drain(&mut ())
    }

    /// Sends a small request and waits for its response.
    fn send(&self, request: Request) -> Result<Response, HttpError> {
        loop {
            let round = self.throttle.admit(&self.host);
            let response = self.host.send(request.clone())?;
            if response.status != 429 || !self.waits_for_quota.get() {
                if response.status == 200 {
                    self.throttle.succeeded();
                }
                return Ok(response);
            }
            let failure = Failure::new("rate-limited", "turbopuffer returned 429");
            if !self.throttle.failed(
                &self.host,
                round,
                &failure.retry_after_ms(response.retry_after_ms()),
            ) {
                return Ok(response);
            }
        }
    }

    /// Starts a write. `operation` decides whether errors include the server's message.
    pub(crate) fn start_write(
        &self,
        namespace: &str,
        body: Vec<u8>,
        operation: Operation,
    ) -> Pending<H::Exchange> {
        self.start(self.write_request(namespace, body), namespace, operation)
    }

    fn write_request(&self, namespace: &str, body: Vec<u8>) -> Request {
        self.request("POST", &format!("/v2/namespaces/{namespace}"), body)
    }

    fn start(
        &self,
        request: Request,
        namespace: &str,
        operation: Operation,
    ) -> Pending<H::Exchange> {
        Pending {
            exchange: self.host.start(request),
            namespace: namespace.to_owned(),
            operation,
        }
    }

    /// Writes something other than rows and waits for the answer.
    pub(crate) fn write(&self, namespace: &str, body: Vec<u8>) -> Result<Written, Trouble> {
        let response = self.send(self.write_request(namespace, body));
        written(namespace, answered(namespace, response, Operation::Write)?)
    }

    /// Declares the schema of a namespace that must exist.
    pub(crate) fn declare(&self, namespace: &str, table: &Table) -> Result<Written, Trouble> {
        let request = self.write_request(namespace, declaration(table));
        written(
            namespace,
            answered(namespace, self.send(request), self.declaring)?,
        )
    }

    /// Sends a write without rows, whose schema has options from the setting `schema`.
    pub(crate) fn try_options(&self, namespace: &str, request: &Value) -> Result<Written, Trouble> {
        let body = request.to_string().into_bytes();
        self.start_write(namespace, body, Operation::WriteOptions)
            .wait()
    }

    pub(crate) fn start_declare(&self, namespace: &str, table: &Table) -> Pending<H::Exchange> {
        self.start_write(namespace, declaration(table), self.declaring)
    }

    /// Starts to create a namespace, with the settings that only its first write can have.
    pub(crate) fn start_create(
        &self,
        namespace: &str,
        table: &Table,
        config: &Config,
    ) -> Pending<H::Exchange> {
        let mut body = String::from(r#"{"create_namespace":true,"#);
        if let Some(encryption) = &config.encryption {
            body += &format!(r#""encryption":{},"#, json!(encryption));
        }
        if let Some(sharding) = &config.sharding {
            body += &format!(r#""sharding":{},"#, json!(sharding));
        }
        let mut body = body.into_bytes();
        table.push_schema(&mut body);
        body.push(b'}');
        self.start_write(namespace, body, self.declaring)
    }

    /// Pins or unpins a namespace.
    pub(crate) fn pin(&self, namespace: &str, pinning: Pinning) -> Result<(), Trouble> {
        let body = json!({ "pinning": pinning }).to_string().into_bytes();
        let path = format!("/v1/namespaces/{namespace}/metadata");
        let request = self.request("PATCH", &path, body);
        answered::<IgnoredAny>(namespace, self.send(request), Operation::Write).map(drop)
    }

    /// Queries a namespace. The query must have no keys or values of rows.
    pub(crate) fn query<T: DeserializeOwned>(
        &self,
        namespace: &str,
        query: &Value,
    ) -> Result<T, Trouble> {
        let response = self.send(self.query_request(namespace, query));
        answered(namespace, response, Operation::Read)
    }

    /// Returns the documents that match `filter`, in the order of their ids. A missing namespace has none.
    pub(crate) fn find<T: DeserializeOwned>(
        &self,
        namespace: &str,
        filter: Value,
        limit: usize,
    ) -> Result<Vec<T>, Trouble> {
        let query = json!({
            "rank_by": ["id", "asc"],
            "filters": filter,
            "limit": limit,
            "include_attributes": true,
            "consistency": { "level": "strong" },
        });
        match self.query(namespace, &query) {
            Err(Trouble::NoNamespace(_)) => Ok(Vec::new()),
            found => found.map(|Found { rows }| rows),
        }
    }

    /// Starts a query with a filter on keys. Errors omit the server's message, which may quote them.
    pub(crate) fn query_by_key(&self, namespace: &str, query: &Value) -> Pending<H::Exchange> {
        let request = self.query_request(namespace, query);
        self.start(request, namespace, Operation::ReadByKey)
    }

    fn query_request(&self, namespace: &str, query: &Value) -> Request {
        let body = query.to_string().into_bytes();
        self.request("POST", &format!("/v2/namespaces/{namespace}/query"), body)
    }

    /// Whether a namespace exists.
    pub(crate) fn exists(&self, namespace: &str) -> Result<bool, Trouble> {
        let query =
            json!({ "rank_by": ["id", "asc"], "limit": 1, "consistency": { "level": "strong" } });
        match self.query::<IgnoredAny>(namespace, &query) {
            Ok(_) => Ok(true),
            Err(Trouble::NoNamespace(_)) => Ok(false),
            Err(trouble) => Err(trouble),
        }
    }

    /// Reads the metadata of a namespace.
    pub(crate) fn metadata(&self, namespace: &str) -> Result<Value, Trouble> {
        let response = self.send(self.metadata_request(namespace));
        answered(namespace, response, Operation::Read)
    }

    /// Starts to read the metadata of a namespace.
    pub(crate) fn start_metadata(&self, namespace: &str) -> Pending<H::Exchange> {
        self.start(self.metadata_request(namespace), namespace, Operation::Read)
    }

    fn metadata_request(&self, namespace: &str) -> Request {
        let path = format!("/v2/namespaces/{namespace}/metadata");
        self.request("GET", &path, Vec::new())
    }

    /// Deletes namespaces. Returns false if none of them existed.
    pub(crate) fn delete(&self, namespaces: &[String]) -> Result<bool, Trouble> {
        let start = |namespace: &String| {
            let request =
                self.request("DELETE", &format!("/v2/namespaces/{namespace}"), Vec::new());
            self.start(request, namespace, Operation::Write)
        };
        let mut existed = false;
        self.pipeline(namespaces, false, start, |_, deletion| {
            match deletion.parse::<IgnoredAny>() {
                Ok(_) => existed = true,
                Err(Trouble::NoNamespace(_)) => {}
                Err(trouble) => return Err(trouble),
            }
            Ok(())
        })?;
        Ok(existed)
    }

    /// Returns a page of the namespaces whose names begin with `prefix`, and the cursor of the next
    /// page.
    pub(crate) fn list(
        &self,
        prefix: &str,
        cursor: Option<&str>,
    ) -> Result<(Vec<String>, Option<String>), Trouble> {
        let mut path = format!("/v1/namespaces?prefix={prefix}&page_size={PAGE}");
        if let Some(cursor) = cursor {
            path.push_str("&cursor=");
            path.extend(utf8_percent_encode(cursor, NON_ALPHANUMERIC));
        }
        let request = self.request("GET", &path, Vec::new());
        let listing: Listing = self.start(request, prefix, Operation::List).parse()?;
        let names = listing.namespaces.into_iter().map(|n| n.id).collect();
        Ok((names, listing.next_cursor))
    }

    fn request(&self, method: &str, path: &str, body: Vec<u8>) -> Request {
        Request {
            method: method.into(),
            url: format!("{}{path}", self.base_url),
            headers: vec![
                ("authorization".into(), self.authorization.clone()),
                ("content-type".into(), "application/json".into()),
            ],
            body,
            timeout_ms: Some(self.timeout_ms),
        }
    }

    /// Repeats an idempotent request, with backoff, while it fails temporarily.
    pub(crate) fn retrying<T>(
        &self,
        request: impl FnMut() -> Result<T, Trouble>,
    ) -> Result<T, Trouble> {
        retry(&self.host, Trouble::transient, request)
    }
}

/// The request loop of [`Client::pipeline`].
struct ForEach<'a, H, J, P, S, F> {
    requests: Requests<'a, H, J, P>,
    start: S,
    finish: F,
    outlasts_outages: bool,
    has_succeeded: bool,
}

impl<'a, H: Clock + Log, J: Copy, P, S, F> RequestLoop<'a, H> for ForEach<'a, H, J, P, S, F>
where
    S: Fn(J) -> P,
    F: FnMut(J, P) -> Result<(), Trouble>,
{
    type Job = J;
    type Pending = P;
    type Error = Trouble;

    fn requests(&mut self) -> &mut Requests<'a, H, J, P> {
        &mut self.requests
    }

    fn start(&mut self, item: &mut J) -> Result<Option<(P, usize)>, Trouble> {
        Ok(Some(((self.start)(*item), 0)))
    }

    fn receive(&mut self, request: InFlight<J, P>, (): &mut ()) -> Result<(), Trouble> {
        let Err(trouble) = (self.finish)(request.job, request.pending) else {
            self.has_succeeded = true;
            self.requests.throttle.succeeded();
            return Ok(());
        };
        let is_retried = trouble.passing().is_some_and(|failure| {
            (self.outlasts_outages || (self.has_succeeded && is_throttling(failure)))
                && self
                    .requests
                    .retry(request.job, request.round, failure)
                    .is_ok()
        });
        if is_retried { Ok(()) } else { Err(trouble) }
    }
}

impl<E: Exchange> Pending<E> {
    /// Waits for the response, and parses its body.
    pub(crate) fn parse<T: DeserializeOwned>(self) -> Result<T, Trouble> {
        let response = self.exchange.and_then(E::wait);
        answered(&self.namespace, response, self.operation)
    }

    /// Waits for the response to [`Client::start_create`].
    pub(crate) fn wait_created(self, config: &Config) -> Result<(), Trouble> {
        self.wait().map(drop).map_err(|trouble| match trouble {
            Trouble::NoNamespace(failure) => Trouble::Refused(with_advice(failure, CHECK_BASE_URL)),
            Trouble::BadRequest(failure) | Trouble::SchemaConflict(failure)
                if config.encryption.is_some() =>
            {
                Trouble::BadRequest(with_advice(failure, CHECK_ENCRYPTION))
            }
            other => other,
        })
    }

    /// Waits for the response to a write.
    pub(crate) fn wait(self) -> Result<Written, Trouble> {
        written(&self.namespace.clone(), self.parse()?)
    }

    /// Whether the response is known not to have arrived.
    pub(crate) fn is_awaited(&self) -> bool {
        matches!(&self.exchange, Ok(exchange) if exchange.poll_response(0) == Some(false))
    }

    /// Whether the response is known to have arrived.
    pub(crate) fn has_response(&self) -> bool {
        matches!(&self.exchange, Ok(exchange) if exchange.poll_response(0) == Some(true))
    }
}

/// Fails unless the response to a write reports success.
fn written(namespace: &str, written: Written) -> Result<Written, Trouble> {
    if written.status == "OK" {
        return Ok(written);
    }
    let message =
        format!("turbopuffer returned a status other than OK for a write to `{namespace}`");
    Err(Trouble::MaybeProcessed(Failure::new(
        "unexpected-answer",
        message,
    )))
}

/// The body of a write that only declares the schema of an existing namespace.
pub(crate) fn declaration(table: &Table) -> Vec<u8> {
    let mut body = br#"{"create_namespace":false,"#.to_vec();
    table.push_schema(&mut body);
    body.push(b'}');
    body
}

#[derive(Deserialize)]
struct Listing {
    namespaces: Vec<Listed>,
    next_cursor: Option<String>,
}

#[derive(Deserialize)]
struct Listed {
    id: String,
}

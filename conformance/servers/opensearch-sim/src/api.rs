//! The paths of the API, and the functions that they call.

use emulator::{Answer, Api, Call};
use hyper::header::{HeaderName, HeaderValue};
use percent_encoding::percent_decode_str;
use serde_json::{Map, Value, json};

use crate::cluster::Cluster;
use crate::error::{Refusal, Result};
use crate::filter_path::FilterPath;
use crate::parameters::Parameters;
use crate::server::{Options, Product};
use crate::{
    aliases, bulk, by_query, documents, indices, pipelines, pits, search, snapshots, templates,
};

/// What all requests share.
pub(crate) struct Service {
    pub(crate) options: Options,
    pub(crate) cluster: Cluster,
}

impl Service {
    pub(crate) fn new(options: Options) -> Self {
        Self {
            options,
            cluster: Cluster::default(),
        }
    }
}

/// The status and the JSON of a response.
pub(crate) type Reply = (u16, Value);

/// A request whose path and query string were parsed.
pub(crate) struct Request<'a> {
    pub(crate) service: &'a Service,
    pub(crate) parameters: Parameters,
    pub(crate) call: &'a Call<'a>,
}

impl Request<'_> {
    pub(crate) fn product(&self) -> Product {
        self.service.options.product
    }

    /// The body as an object; empty when there is none.
    pub(crate) fn object(&self) -> Result<Map<String, Value>> {
        match self.call.body {
            b"" => Ok(Map::new()),
            body => Ok(serde_json::from_slice(body)?),
        }
    }

    /// Rejects the parameters that were not used.
    pub(crate) fn finish(&mut self) -> Result<()> {
        let left = std::mem::replace(&mut self.parameters, Parameters::parse(""));
        left.finish(self.call.path)
    }
}

impl Api for Service {
    fn route(&self, method: &str, path: &str) -> &'static str {
        let parts: Vec<&str> = path.split('/').skip(1).collect();
        match (method, parts.as_slice()) {
            (_, ["_bulk"] | [_, "_bulk"]) => "POST /{index}/_bulk",
            ("PUT", [_, "_doc" | "_create", _]) => "PUT /{index}/_doc/{id}",
            ("GET", [_, "_doc", _]) => "GET /{index}/_doc/{id}",
            ("POST", ["_aliases"]) => "POST /_aliases",
            (_, [_, "_refresh"]) => "POST /{index}/_refresh",
            (_, ["_search"] | [_, "_search"]) => "POST /{index}/_search",
            ("PUT", [_]) => "PUT /{index}",
            ("DELETE", [_]) => "DELETE /{index}",
            _ => "other",
        }
    }

    fn max_body_bytes(&self) -> usize {
        self.options.max_content_bytes
    }

    fn answer(&self, call: &Call<'_>) -> Answer {
        let mut answer = match &self.options.authorization {
            Some(wanted)
                if call
                    .headers
                    .get("authorization")
                    .is_none_or(|v| v != wanted) =>
            {
                self.refusal(401, "missing authentication credentials for REST request")
            }
            _ => run(self, call),
        };
        if self.options.product == Product::Elasticsearch {
            // The official clients of Elasticsearch refuse a server that does not send it.
            answer.headers.push((
                HeaderName::from_static("x-elastic-product"),
                HeaderValue::from_static("Elasticsearch"),
            ));
        }
        answer
    }

    fn refusal(&self, status: u16, text: &str) -> Answer {
        if status == 413 {
            return Answer::new(status, String::new());
        }
        let kind = match status {
            401 | 403 => "security_exception",
            429 => "circuit_breaking_exception",
            503 => "unavailable_shards_exception",
            _ => "exception",
        };
        Answer::json(status, &Refusal::new(status, kind, text).body())
    }
}

fn run(service: &Service, call: &Call<'_>) -> Answer {
    if let Some(refusal) = check_type(call) {
        return refusal;
    }
    let parts = call.path.trim_matches('/').split('/');
    let parts: Vec<String> = parts
        .map(|part| percent_decode_str(part).decode_utf8_lossy().into_owned())
        .collect();
    let parts: Vec<&str> = parts.iter().map(String::as_str).collect();
    let mut request = Request {
        service,
        parameters: Parameters::parse(call.query),
        call,
    };
    let filter = FilterPath::parse(call.query);
    let reply = match (call.method, parts.as_slice()) {
        (_, ["_bulk"]) => return answered(bulk::run(&mut request, None, filter.as_ref())),
        (_, [name, "_bulk"]) => {
            return answered(bulk::run(&mut request, Some(name), filter.as_ref()));
        }
        // These have documents, which must stay exactly as they were written.
        ("GET" | "POST", ["_search"]) => search::run(&mut request, None).map(|text| (200, text)),
        ("GET" | "POST", [index, "_search"]) => {
            search::run(&mut request, Some(index)).map(|text| (200, text))
        }
        ("GET" | "POST", [index, "_mget"]) => documents::get_many(&mut request, index),
        ("GET" | "HEAD", [index, "_doc", id]) => documents::get(&mut request, index, id),
        (_, parts) => {
            dispatch(&mut request, parts).map(|(status, body)| (status, body.to_string()))
        }
    };
    answered(reply.and_then(|(status, body)| match &filter {
        Some(filter) if status < 300 => {
            let body: Value = serde_json::from_str(&body)?;
            Ok(Answer::json(status, &filter.apply(&body)))
        }
        _ => Ok(Answer::new(status, body)),
    }))
}

fn answered(reply: Result<Answer>) -> Answer {
    reply.unwrap_or_else(|refusal| Answer::json(refusal.status, &refusal.body()))
}

fn dispatch(request: &mut Request<'_>, parts: &[&str]) -> Result<Reply> {
    let method = request.call.method;
    let is_opensearch = request.product() == Product::OpenSearch;
    match (method, parts) {
        ("GET" | "HEAD", [""]) => Ok((200, info(request.product()))),
        ("POST", ["_aliases"]) => aliases::update(request),
        ("PUT", ["_cluster", "settings"]) if is_opensearch => indices::block_creation(request),
        ("GET" | "HEAD", ["_alias"]) => aliases::get(request, "_all", None),
        ("GET" | "HEAD", ["_alias", name]) => aliases::get(request, "_all", Some(name)),
        ("GET" | "HEAD", [index, "_alias"]) => aliases::get(request, index, None),
        ("GET" | "HEAD", [index, "_alias", name]) => aliases::get(request, index, Some(name)),
        ("PUT" | "POST", [index, "_alias", name]) => aliases::put(request, index, name),
        ("DELETE", [index, "_alias", name]) => aliases::delete(request, index, name),
        ("GET" | "POST", ["_refresh"]) => indices::refresh(request, "_all"),
        ("GET" | "POST", ["_count"]) => search::count(request, "_all"),
        ("DELETE", ["_search", "point_in_time"]) if is_opensearch => pits::delete(request),
        ("DELETE", ["_pit"]) if !is_opensearch => pits::delete(request),
        (_, ["_snapshot", repository, path @ ..]) => snapshots::handle(request, repository, path),
        ("GET", ["_ingest", "pipeline", name]) => pipelines::get(request, name),
        ("PUT", ["_ingest", "pipeline", name]) => pipelines::put(request, name),
        (_, ["_index_template", path @ ..]) => templates::handle(request, false, path),
        (_, ["_template", path @ ..]) => templates::handle(request, true, path),
        (_, [first, _, ..]) if first.starts_with('_') && *first != "_all" => no_handler(request),
        ("PUT", [index]) => indices::create(request, index),
        ("DELETE", [index]) => indices::delete(request, index),
        ("GET" | "HEAD", [index]) => indices::get(request, index),
        ("GET", [index, "_mapping"]) => indices::mapping(request, index),
        ("PUT" | "POST", [index, "_mapping"]) => indices::put_mapping(request, index),
        ("PUT", [index, "_settings"]) => indices::put_settings(request, index),
        ("GET" | "POST", [index, "_refresh"]) => indices::refresh(request, index),
        ("POST", [index, "_close"]) => indices::set_closed(request, index, true),
        ("POST", [index, "_open"]) => indices::set_closed(request, index, false),
        ("PUT" | "POST", [index, "_doc", id]) => documents::put(request, index, id, false),
        ("PUT" | "POST", [index, "_create", id]) => documents::put(request, index, id, true),
        ("DELETE", [index, "_doc", id]) => documents::delete(request, index, id),
        ("POST", [index, "_update", id]) => documents::update(request, index, id),
        ("GET" | "POST", [index, "_count"]) => search::count(request, index),
        ("POST", [index, "_delete_by_query"]) => by_query::delete(request, index),
        ("POST", [index, "_search", "point_in_time"]) if is_opensearch => {
            pits::create(request, index)
        }
        ("POST", [index, "_pit"]) if !is_opensearch => pits::create(request, index),
        _ => no_handler(request),
    }
}

fn no_handler(request: &Request<'_>) -> Result<Reply> {
    let path = request.call.path;
    let method = request.call.method;
    let text = format!("no handler found for uri [{path}] and method [{method}]");
    Ok((400, json!({ "error": text })))
}

/// A body must be JSON, or lines of it.
fn check_type(call: &Call<'_>) -> Option<Answer> {
    let given = call.headers.get("content-type")?.to_str().ok()?;
    if call.body.is_empty() || given.contains("json") {
        return None;
    }
    let text = format!("Content-Type header [{given}] is not supported");
    Some(Answer::json(406, &json!({ "error": text, "status": 406 })))
}

fn info(product: Product) -> Value {
    let (version, tagline) = match product {
        Product::OpenSearch => (
            json!({ "distribution": "opensearch", "number": "3.2.0" }),
            "The OpenSearch Project: https://opensearch.org/",
        ),
        Product::Elasticsearch => (
            json!({ "build_flavor": "default", "number": "9.1.0" }),
            "You Know, for Search",
        ),
    };
    json!({ "name": "emulator", "cluster_name": "emulator", "version": version, "tagline": tagline })
}

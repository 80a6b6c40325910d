//! Tests that a `DocumentSink` or `EventSink` cannot commit after a failed request, and can reject
//! single rows.

use std::cell::RefCell;

use mz_sink_guest::documents::{Document, DocumentSink, DocumentStore, Host};
use mz_sink_guest::events::{Event, EventSink, EventTarget};
use mz_sink_guest::*;
use serde_json::json;

use crate::documents::{batch, context};

/// A sink that runs the steps in `script` for the last row of each call, and ignores every
/// response.
#[derive(serde::Deserialize, schemars::JsonSchema)]
struct Careless {
    script: String,
}

impl Careless {
    fn run(&self, host: &impl Host, id: &str) -> Result {
        for step in self.script.split(' ') {
            match step {
                "start" => drop(host.start(Request::new("PUT", "http://a/1"))),
                "wait" => drop(host.start(Request::new("PUT", "http://a/1"))?.wait()),
                "reject" => host.reject(id, "too-large", "the row is too large")?,
                "reject-other" => host.reject("other", "too-large", "")?,
                "handled" => host.mark_handled(),
                "await" => host.wait_for_record(id)?,
                step => {
                    let (url, body) = step.split_once('=').unwrap_or((step, ""));
                    let mut request = Request::new("PUT", format!("http://{url}"));
                    request.body = body.into();
                    drop(host.send(request));
                }
            }
        }
        Ok(())
    }
}

impl DocumentStore for Careless {
    const NAME: &str = "careless";
    fn put(&self, host: &impl Host, _: &str, rows: &[Document]) -> Result {
        self.run(host, &rows[rows.len() - 1].id)
    }
    fn delete(&self, host: &impl Host, _: &str, ids: &[String]) -> Result {
        self.run(host, &ids[ids.len() - 1])
    }
}

impl EventTarget for Careless {
    const NAME: &str = "careless";
    fn send(&self, host: &impl Host, events: &[Event]) -> Result {
        self.run(host, &events[events.len() - 1].idempotency_key)
    }
}

/// Returns a server that responds with `statuses` in turn. Status 0 simulates a lost response.
fn server(statuses: &[u16]) -> impl Fn(Request) -> Result<Response, HttpError> {
    let statuses = RefCell::new(statuses.iter().copied());
    move |_| match statuses.borrow_mut().next().expect("a status") {
        0 => Err(HttpError::MaybeSent("reset".into())),
        status => Ok(Response {
            status,
            headers: Vec::new(),
            body: Vec::new(),
        }),
    }
}

/// Writes a batch through sink `S`, and summarizes the result as a string: the error's kind and
/// code on failure, or the positions of the rejected rows on success.
fn write<S: Sink>(host: S::Host, script: &str, ops: &[&str]) -> String {
    let (mut sink, _) = S::open(host, context(json!({ "script": script }))).expect("open");
    let mut batch = batch(ops);
    match sink.write(&mut batch, None, "next") {
        Ok(()) => format!(
            "{:?}",
            Vec::from_iter(batch.rejected.iter().map(|row| row.0))
        ),
        Err(Error::Retryable(failure)) => format!("retryable {}", failure.code),
        Err(Error::Permanent(failure)) => format!("permanent {}", failure.code),
        Err(other) => panic!("{other}"),
    }
}

#[test]
fn a_write_fails_unless_each_failure_is_resolved() {
    let failed = "retryable request-failed";
    let cases: [(&str, &[u16], &str); 19] = [
        ("a/1", &[404], "[]"),
        ("a/1", &[429], failed),
        ("a/1", &[0], failed),
        ("wait", &[503], failed),
        ("wait", &[200], "[]"),
        ("a/1 a/2", &[503, 200], failed),
        ("a/1 b/1", &[503, 200], "[]"),
        ("start", &[200], "permanent request-open"),
        ("a/1 reject", &[500], "[1]"),
        ("a/1 a/2 reject", &[500, 500], failed),
        ("a/1 reject", &[429], failed),
        ("a/1=x,y,z a/1=x,y a/1=y reject", &[500, 500, 500], "[1]"),
        ("a/1=x,y a/1=z reject", &[500, 500], failed),
        ("a/1=x,y a/1=x a/1=y reject", &[500, 500, 500], failed),
        ("a/1 a/2 handled", &[0, 200], "[]"),
        ("a/1 a/2 handled", &[429, 503], failed),
        ("a/1 await", &[404], "[1]"),
        ("a/1 await", &[500], failed),
        ("reject-other", &[], "permanent unknown-row"),
    ];
    for (script, statuses, expected) in cases {
        let ops = ["put", "put"];
        let documents = write::<DocumentSink<_, Careless>>(server(statuses), script, &ops);
        let events = write::<EventSink<_, Careless>>(server(statuses), script, &ops);
        assert_eq!([documents, events], [expected; 2], "{script} {statuses:?}");
    }
}

#[test]
fn puts_and_deletes_are_rejected_at_their_own_positions() {
    let ops = ["put", "delete", "put", "delete"];
    let rejected = write::<DocumentSink<_, Careless>>(server(&[]), "reject", &ops);
    assert_eq!(rejected, "[3, 2]");
}

/// Has no `delete`, and makes one request to create its target.
#[derive(serde::Deserialize, schemars::JsonSchema)]
#[schemars(extend("mz:never-deletes" = true))]
struct Enricher {}

impl DocumentStore for Enricher {
    const NAME: &str = "enricher";
    fn create_target(&self, host: &impl Host, _: &str) -> Result {
        host.send(Request::new("PUT", "http://a/table"))?
            .success()?;
        Ok(())
    }
    fn put(&self, _: &impl Host, _: &str, _: &[Document]) -> Result {
        Ok(())
    }
}

#[test]
fn a_target_is_created_by_a_write_and_a_sink_may_never_delete() {
    let write = |statuses| write::<DocumentSink<_, Enricher>>(server(statuses), "", &["delete"]);
    assert_eq!(write(&[200, 200]), "[]");
    assert_eq!(write(&[403]), "permanent status-403");
}

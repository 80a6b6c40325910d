//! A host that answers from a script, and records what the sink does.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;

use mz_sink_guest::testing::JsonBatch;
use mz_sink_guest::{
    Clock, Column, ColumnType, Context, Exchange, Http, HttpError, Level, Log, Request, Response,
    Result, Sink, View,
};
use serde_json::{Value, json};
use webhook_sink::Webhook;

/// Chooses the response to a request body.
pub type Responder = Box<dyn FnMut(&str) -> Value>;

#[derive(Default)]
pub struct Host {
    /// Takes precedence over `responses`.
    pub responder: RefCell<Option<Responder>>,
    pub slept_ms: Cell<u64>,
    /// After the last one, every response is 204.
    pub responses: RefCell<VecDeque<Value>>,
    pub transcript: RefCell<Vec<Value>>,
    pub warnings: RefCell<Vec<String>>,
}

impl Host {
    pub fn record(&self, entry: Value) {
        self.transcript.borrow_mut().push(entry);
    }

    /// A view is `[name, [key index], ["column type"]]`.
    pub fn open(&self, config: &Value, views: &Value) -> Result<Webhook<&Self>> {
        let views: Vec<(String, Vec<usize>, Vec<String>)> = parse(views);
        let views = views.into_iter().map(|(name, key, columns)| View {
            name,
            key,
            columns: columns.iter().map(|text| column(text)).collect(),
        });
        let context = Context {
            sink_id: "test".into(),
            config: parse(config),
            views: views.collect(),
        };
        Ok(Webhook::open(self, context)?.0)
    }
}

pub fn parse<T: serde::de::DeserializeOwned>(value: &Value) -> T {
    T::deserialize(value).unwrap()
}

pub fn column(text: &str) -> Column {
    let (name, ty) = text.rsplit_once(' ').unwrap();
    let ty = match ty {
        "boolean" => ColumnType::Boolean,
        "int64" => ColumnType::Int64,
        "float32" => ColumnType::Float32,
        "float64" => ColumnType::Float64,
        "numeric" => ColumnType::Numeric(None),
        "json" => ColumnType::Json,
        "date" => ColumnType::Date,
        "time" => ColumnType::Time,
        "timestamptz" => ColumnType::TimestampTz,
        "interval" => ColumnType::Interval,
        "uuid" => ColumnType::Uuid,
        "text[]" => ColumnType::Other(ty.into()),
        "text" => ColumnType::Text,
        "other" => ColumnType::Other("other".into()),
        other => panic!("unknown type {other}"),
    };
    Column {
        name: name.into(),
        ty,
        nullable: true,
    }
}

/// Writes one row `{"id": 7, "x": input}` for each input, which is JSON. Returns a field of each request,
/// or null for a dead letter.
pub fn outputs(config: &Value, key: &Value, inputs: &[String], field: &str) -> Result<Vec<Value>> {
    let host = Host::default();
    let mut sink = host.open(config, &json!([["v", key, ["id int64", "x text"]]]))?;
    let output = |(lower, input): (u64, &String)| {
        let mut batch = JsonBatch::new([format!(
            r#"[{{"i":0,"view":0,"ts":5,"ord":0,"op":"put","n":1,"row":{{"id":7,"x":{input}}}}}]"#
        )]);
        batch.info.lower = lower;
        sink.write(&mut batch, None, "")?;
        let request = host.transcript.take().into_iter().next();
        assert_eq!(request.is_some(), batch.rejected.is_empty());
        Ok(request.unwrap_or_default()[field].clone())
    };
    (0..).zip(inputs).map(output).collect()
}

pub struct Pending<'a>(&'a Host, Value);

impl<'a> Http for &'a Host {
    type Exchange = Pending<'a>;

    fn start(&self, request: Request) -> Result<Pending<'a>, HttpError> {
        let Request {
            method,
            url,
            headers,
            body,
            ..
        } = request;
        let body = String::from_utf8(body).unwrap();
        self.record(json!({ "method": method, "url": url, "headers": headers, "body": body }));
        let response = (self.responder.borrow_mut().as_mut())
            .map(|respond| respond(&body))
            .or_else(|| self.responses.borrow_mut().pop_front())
            .unwrap_or(json!(204));
        match response.as_str() {
            Some("denied") => Err(HttpError::Denied("denied".into())),
            Some("invalid") => Err(HttpError::Invalid("invalid".into())),
            Some("limit") => Err(HttpError::Limit("limit".into())),
            _ => Ok(Pending(self, response)),
        }
    }
}

impl Exchange for Pending<'_> {
    fn wait(self) -> Result<Response, HttpError> {
        self.0.record(json!("wait"));
        let (status, headers, body) = match &self.1 {
            Value::String(kind) if kind == "not-sent" => {
                return Err(HttpError::NotSent(kind.clone()));
            }
            Value::String(kind) => return Err(HttpError::MaybeSent(kind.clone())),
            Value::Number(_) => (parse(&self.1), Vec::new(), String::new()),
            full => parse(full),
        };
        Ok(Response {
            status,
            headers,
            body: body.into(),
        })
    }
}

impl Clock for &Host {
    fn now_ms(&self) -> u64 {
        1_700_000_000_000
    }

    fn monotonic_ns(&self) -> u64 {
        self.slept_ms.get() * 1_000_000
    }

    fn sleep_ms(&self, milliseconds: u32) {
        self.slept_ms.update(|ms| ms + u64::from(milliseconds));
        self.record(json!({ "sleep": milliseconds }));
    }
}

impl Log for &Host {
    fn log(&self, level: Level, message: &str, _: &[(&str, &str)]) {
        if level == Level::Warn {
            self.warnings.borrow_mut().push(message.into());
        }
        assert!(!message.contains("canary"), "{message}");
    }
}

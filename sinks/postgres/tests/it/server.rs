//! The capability of the sink, natively: the same traits over a connection of this process.

use std::cell::RefCell;
use std::error::Error;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock, Mutex, PoisonError};

use bytes::{Bytes, BytesMut};
use futures::SinkExt;
use mz_sink_guest::postgres::{
    CopyIn, Outcome, Postgres, PostgresError, Refusal, Statement, Transaction, Value,
};
use mz_sink_guest::{Level, Log};
use tokio::runtime::Runtime;
use tokio_postgres::types::{Format, FromSql, IsNull, ToSql, Type, to_sql_checked};
use tokio_postgres::{Client, CopyInSink};

/// Runs everything that waits. The sink itself never does.
pub static RUNTIME: LazyLock<Runtime> = LazyLock::new(|| Runtime::new().unwrap());

/// Connects to one database, as the connection `main`.
#[derive(Clone)]
pub struct Server {
    pub url: String,
    /// The calls so far, each of which is one round trip.
    pub calls: Arc<Mutex<Vec<&'static str>>>,
    /// The statements that transactions have sent so far.
    pub sent: Arc<Mutex<Sent>>,
    /// The log lines of the sink.
    pub logs: Arc<Mutex<Vec<String>>>,
    /// The kind of each suspicion that the sink has reported.
    pub suspicions: Arc<Mutex<Vec<String>>>,
    /// The findings that the sink has reported.
    pub findings: Arc<Mutex<Vec<Finding>>>,
    /// The key of the row at which the sink has last failed.
    pub failed_row: Arc<Mutex<String>>,
    /// If set, each statement for the table `t` with the most rows that one node of its plan has read.
    pub reads: Arc<Mutex<Option<Reads>>>,
    /// Whether the time stands still within a transaction.
    pub is_clock_stopped: Arc<AtomicBool>,
    /// The embeddings service.
    pub service: Service,
    /// Connections without a transaction, with the URL that they were made for.
    idle: Arc<Mutex<Vec<(String, Client)>>>,
}

#[derive(Debug, Default)]
pub struct Sent {
    pub statements: usize,
    /// The size of all text parameters.
    pub bytes: usize,
    /// The size of the largest text parameter.
    pub max_bytes: usize,
    /// The size of the data of all COPY statements.
    pub copied_bytes: usize,
}

impl Sent {
    fn add(&mut self, statement: &Statement) {
        self.statements += 1;
        for param in &statement.params {
            if let Value::Text(text) = param {
                self.bytes += text.len();
                self.max_bytes = self.max_bytes.max(text.len());
            }
        }
    }
}

pub type Reads = Vec<(String, f64)>;

/// A log line with the field `mz:finding`.
#[derive(Debug)]
pub struct Finding {
    pub level: Level,
    pub text: String,
    pub sql: String,
}

/// The state of the embeddings service.
#[derive(Clone, Default)]
pub struct Service {
    pub embedded: Arc<Mutex<Vec<String>>>,
    /// A request with this text gets a 503.
    pub fails_at: Arc<Mutex<Option<String>>>,
}

impl Server {
    pub fn new(url: String) -> Self {
        Server {
            url,
            calls: Arc::default(),
            sent: Arc::default(),
            logs: Arc::default(),
            suspicions: Arc::default(),
            findings: Arc::default(),
            failed_row: Arc::default(),
            reads: Arc::default(),
            is_clock_stopped: Arc::default(),
            service: Service::default(),
            idle: Arc::default(),
        }
    }

    /// Closes the idle connections, because new ones have other settings.
    pub fn disconnect(&self) {
        self.idle
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clear();
    }

    /// Runs a statement on each idle connection.
    pub fn run_on_idle(&self, sql: &str) {
        for (_, client) in self.idle.lock().unwrap().iter() {
            RUNTIME.block_on(client.batch_execute(sql)).unwrap();
        }
    }

    fn called(&self, name: &'static str) {
        let mut calls = self.calls.lock().unwrap_or_else(PoisonError::into_inner);
        calls.push(name);
    }

    fn connect(&self, name: &str) -> Result<Client, PostgresError> {
        assert_eq!(name, "main");
        let idle = self
            .idle
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .pop();
        if let Some((_, client)) = idle.filter(|(url, _)| *url == self.url) {
            return Ok(client);
        }
        let client = RUNTIME.block_on(postgres_server::connect(&self.url));
        client.map_err(|error| PostgresError::Lost(error.to_string()))
    }
}

/// Keeps a connection for the next call.
fn keep(server: &Server, client: Client) {
    let mut idle = server.idle.lock().unwrap_or_else(PoisonError::into_inner);
    idle.push((server.url.clone(), client));
}

impl Log for Server {
    fn log(&self, level: Level, message: &str, fields: &[(&str, &str)]) {
        let message = &*mz_sink_guest::testing::logged_text(message, fields);
        match *fields {
            [("mz:finding", sql), ..] => {
                let text = message.into();
                let sql = sql.into();
                // The host also lists a finding only once.
                let mut findings = self.findings.lock().unwrap();
                if findings.iter().all(|known| known.text != message) {
                    findings.push(Finding { level, text, sql });
                }
                return;
            }
            [("mz:shared-view" | "mz:requested-rejections", _)] => return,
            [.., ("mz:null-key", _), ("mz:column", _)] => return,
            [("mz:suspicion", kind)] => return self.suspicions.lock().unwrap().push(kind.into()),
            [("mz:traceback", "row")] => {
                return message.clone_into(&mut self.failed_row.lock().unwrap());
            }
            _ => {}
        }
        let line = format!("{level:?} {message} {fields:?}");
        eprintln!("{line}");
        self.logs.lock().unwrap().push(line);
    }
}

impl Postgres for Server {
    type Transaction = Open;

    fn begin(&self, connection: &str) -> Result<Open, PostgresError> {
        let client = self.connect(connection)?;
        self.called("begin");
        RUNTIME
            .block_on(client.batch_execute("BEGIN"))
            .map_err(told)?;
        Ok(Open {
            client,
            server: self.clone(),
        })
    }

    fn run(&self, connection: &str, statement: Statement) -> Result<Outcome, PostgresError> {
        self.called("run alone");
        let client = self.connect(connection)?;
        let outcome = one(&client, &statement);
        keep(self, client);
        outcome
    }
}

/// An open transaction. The server rolls it back when the connection ends.
pub struct Open {
    client: Client,
    server: Server,
}

impl Open {
    /// Rehearses a statement under `EXPLAIN ANALYZE`, if reads are counted.
    fn count_reads(&self, statement: &Statement) {
        let sql = &statement.sql;
        let mut reads = self.server.reads.lock().unwrap();
        let is_query = ["SELECT", "INSERT", "UPDATE", "DELETE", "MERGE", "WITH"]
            .iter()
            .any(|verb| sql.starts_with(verb));
        if !is_query || !sql.contains(r#""public"."t""#) {
            return;
        }
        let Some(reads) = reads.as_mut() else {
            return;
        };
        let explain = Statement {
            sql: format!("EXPLAIN (ANALYZE, TIMING OFF) {sql}"),
            params: statement.params.clone(),
        };
        let run = |sql: &str| RUNTIME.block_on(self.client.batch_execute(sql)).unwrap();
        run("SAVEPOINT explained");
        // The statement itself repeats any error.
        if let Ok(plan) = one(&self.client, &explain) {
            reads.push((sql.clone(), most_rows(&plan)));
        }
        run("ROLLBACK TO explained; RELEASE explained");
    }
}

/// The most rows that a node of a plan has returned or discarded.
fn most_rows(plan: &Outcome) -> f64 {
    let mut most = 0.0_f64;
    let mut loops = 0.0;
    for line in plan.rows.iter().flatten() {
        let Value::Text(line) = line else { continue };
        let after = |prefix| {
            let (_, rest) = line.rsplit_once(prefix)?;
            rest.split([' ', ')']).next()?.parse::<f64>().ok()
        };
        loops = after(" loops=").unwrap_or(loops);
        let removed = if line.contains("Rows Removed by") {
            after(": ")
        } else {
            None
        };
        most = most.max(after("(actual rows=").or(removed).unwrap_or_default() * loops);
    }
    most
}

impl Transaction for Open {
    type CopyIn = Copying;

    fn run_all(&self, statements: Vec<Statement>) -> Result<Vec<Outcome>, PostgresError> {
        self.server.called("run");
        statements
            .iter()
            .map(|statement| {
                self.server.sent.lock().unwrap().add(statement);
                self.count_reads(statement);
                if !self.server.is_clock_stopped.load(Ordering::Relaxed) {
                    return one(&self.client, statement);
                }
                let stopped = Statement {
                    sql: statement.sql.replace("clock_timestamp()", "now()"),
                    params: statement.params.clone(),
                };
                one(&self.client, &stopped)
            })
            .collect()
    }

    fn copy_in(&self, sql: &str) -> Result<Copying, PostgresError> {
        self.server.called("copy");
        let sink = RUNTIME.block_on(self.client.copy_in(sql)).map_err(told)?;
        Ok(Copying {
            sink: RefCell::new(Box::pin(sink)),
            sent: self.server.sent.clone(),
        })
    }

    fn commit(self) -> Result<(), PostgresError> {
        self.server.called("commit");
        let committed = RUNTIME.block_on(self.client.batch_execute("COMMIT"));
        keep(&self.server, self.client);
        committed.map_err(told)
    }

    fn rollback(self) -> Result<(), PostgresError> {
        let done = RUNTIME.block_on(self.client.batch_execute("ROLLBACK"));
        keep(&self.server, self.client);
        done.map_err(told)
    }
}

pub struct Copying {
    sink: RefCell<Pin<Box<CopyInSink<Bytes>>>>,
    sent: Arc<Mutex<Sent>>,
}

impl CopyIn for Copying {
    fn write(&self, data: &[u8]) -> Result<(), PostgresError> {
        self.sent.lock().unwrap().copied_bytes += data.len();
        let data = Bytes::copy_from_slice(data);
        RUNTIME
            .block_on(self.sink.borrow_mut().feed(data))
            .map_err(told)
    }

    fn finish(self) -> Result<u64, PostgresError> {
        RUNTIME
            .block_on(self.sink.into_inner().as_mut().finish())
            .map_err(told)
    }
}

fn one(client: &Client, statement: &Statement) -> Result<Outcome, PostgresError> {
    let params = statement.params.iter().map(Param);
    let params: Vec<_> = params.map(|param| (param, Type::UNKNOWN)).collect();
    let params = params
        .iter()
        .map(|(param, ty)| (param as &(dyn ToSql + Sync), ty.clone()));
    let params: Vec<_> = params.collect();
    let rows = RUNTIME.block_on(async {
        use futures::TryStreamExt;
        let found = client.query_typed_raw(&statement.sql, params).await?;
        let mut found = std::pin::pin!(found);
        let mut rows = Vec::new();
        while let Some(row) = found.try_next().await? {
            let value = |at| row.get::<_, Read>(at).0;
            rows.push((0..row.len()).map(value).collect());
        }
        let affected = found.rows_affected().unwrap_or_default();
        Ok::<_, tokio_postgres::Error>(Outcome { affected, rows })
    });
    rows.map_err(told)
}

fn told(error: tokio_postgres::Error) -> PostgresError {
    let Some(error) = error.as_db_error() else {
        return PostgresError::Lost(error.to_string());
    };
    let code = error.code().code();
    PostgresError::Refused(Refusal {
        code: code.into(),
        // The real host leaves out only what these messages quote.
        message: match code.starts_with("22") || error.routine() == Some("exec_stmt_raise") {
            true => "a value does not fit".into(),
            false => error.message().into(),
        },
        table: error.table().map(Into::into),
        column: error.column().map(Into::into),
        constraint: error.constraint().map(Into::into),
    })
}

#[derive(Debug)]
struct Param<'a>(&'a Value);

impl ToSql for Param<'_> {
    fn to_sql(&self, _: &Type, out: &mut BytesMut) -> Result<IsNull, Box<dyn Error + Sync + Send>> {
        match self.0 {
            Value::Null => return Ok(IsNull::Yes),
            Value::Text(text) => out.extend_from_slice(text.as_bytes()),
            Value::Int(value) => out.extend_from_slice(value.to_string().as_bytes()),
            other => panic!("the sink sends {other:?}"),
        }
        Ok(IsNull::No)
    }

    fn accepts(_: &Type) -> bool {
        true
    }

    fn encode_format(&self, _: &Type) -> Format {
        Format::Text
    }

    to_sql_checked!();
}

struct Read(Value);

impl<'a> FromSql<'a> for Read {
    fn from_sql(ty: &Type, raw: &'a [u8]) -> Result<Self, Box<dyn Error + Sync + Send>> {
        Ok(Read(match *ty {
            Type::BOOL => Value::Bool(bool::from_sql(ty, raw)?),
            Type::BYTEA => Value::Bytes(raw.into()),
            Type::INT4 => Value::Int(i32::from_sql(ty, raw)?.into()),
            Type::TEXT | Type::NAME => Value::Text(String::from_sql(ty, raw)?),
            _ => panic!("the host has no case for {ty}"),
        }))
    }

    fn from_sql_null(_: &Type) -> Result<Self, Box<dyn Error + Sync + Send>> {
        Ok(Read(Value::Null))
    }

    fn accepts(_: &Type) -> bool {
        true
    }
}

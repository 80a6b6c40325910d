//! One connection to Materialize.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use futures::TryStreamExt as _;
use mz_sink_connect::{ConnectOptions, Connected, connect, not_connected};
use mz_sink_core::catalog::Table;
use mz_sink_core::server_error::ServerError;
use mz_sink_message::{fill, text};
use tokio_postgres::{Error, SimpleQueryMessage, SimpleQueryStream};

use crate::block::RowBlock;
use crate::fetch::Fetch;

/// A statement other than a FETCH must be answered within this. A cluster without replicas never
/// answers.
const ANSWER_LIMIT: Duration = Duration::from_secs(60);

/// How long closing waits until the server is told that the session ends.
const GOODBYE_LIMIT: Duration = Duration::from_millis(250);

type Response = Pin<Box<SimpleQueryStream>>;

/// A connection to Materialize that runs one statement at a time. Dropping it closes the socket.
pub struct Session {
    target: String,
    connection: Connected,
    fetch: Option<Fetch>,
    /// The tap's number for the next request. Earlier ones may have been given up and still be running.
    next_request: AtomicU64,
    /// Statements that were sent ahead of their turn, and their responses.
    pipelined: VecDeque<(String, Response)>,
}

impl Session {
    /// Connects and authenticates, within the connect timeout (10 s unless the URL has another).
    /// Must be called on a tokio runtime.
    ///
    /// # Errors
    /// What the server reported, or why it could not be reached or trusted.
    pub async fn connect(options: &ConnectOptions) -> Result<Self, ServerError> {
        let connection = connect(options).await?;
        Ok(Self {
            target: options.target().to_owned(),
            next_request: connection.tap.next_request().into(),
            connection,
            fetch: None,
            pipelined: VecDeque::new(),
        })
    }

    /// The server's version, such as `v26.23.1 (4d0f6b2)`, as reported when the session began;
    /// `None` if it is not Materialize.
    pub fn mz_version(&self) -> Option<&str> {
        self.connection.mz_version.as_deref()
    }

    /// Whether the connection is known to have ended.
    pub fn is_closed(&self) -> bool {
        self.connection.client.is_closed()
    }

    /// Runs one statement and collects its rows: for small answers.
    ///
    /// # Errors
    /// What the server reported, a lost connection, no answer within 60 s, or a FETCH that is
    /// running: the answer would have to wait for its end.
    pub async fn query(&self, sql: &str) -> Result<Table, ServerError> {
        self.collect(self.send(sql).await?).await
    }

    /// [`Self::query`] that also sends the statements of the `next` calls, so that they share its round trip.
    /// They run even if this one fails.
    pub async fn query_pipelined(
        &mut self,
        sql: &str,
        next: &[String],
    ) -> Result<Table, ServerError> {
        let response = match self.pipelined.pop_front() {
            Some((sent, response)) if sent == sql => response,
            _ => {
                self.pipelined.clear();
                self.send(sql).await?
            }
        };
        let pairs = self.pipelined.iter().zip(next);
        let sent = pairs.take_while(|((sent, _), sql)| sent == *sql).count();
        self.pipelined.truncate(sent);
        for sql in &next[sent..] {
            // If the connection has ended, the earlier responses say why.
            let Ok(response) = self.send(sql).await else {
                break;
            };
            self.pipelined.push_back((sql.clone(), response));
        }
        self.collect(response).await
    }

    /// Drops the responses of statements that were sent ahead. Call this before [`Self::query`].
    pub fn discard_pipelined(&mut self) {
        self.pipelined.clear();
    }

    async fn send(&self, sql: &str) -> Result<Response, ServerError> {
        if self.fetch.is_some() {
            return Err(not_connected("a FETCH is running".into()));
        }
        self.next_request.fetch_add(1, Relaxed);
        let response = self.connection.client.simple_query_raw(sql).await;
        response
            .map(Box::pin)
            .map_err(|error| self.reported(&error))
    }

    async fn collect(&self, response: Response) -> Result<Table, ServerError> {
        let messages: Vec<_> = tokio::time::timeout(ANSWER_LIMIT, response.try_collect())
            .await
            .map_err(|_| {
                not_connected(format!(
                    "{} did not respond to a statement within {ANSWER_LIMIT:?}; check that the \
                     cluster has replicas and is not overloaded",
                    self.target
                ))
            })?
            .map_err(|error| self.reported(&error))?;
        // The library's check of target_session_attrs can end after the session began.
        let answered = self.connection.tap.next_request();
        self.next_request.fetch_max(answered, Relaxed);
        let mut rows = Vec::new();
        for message in messages {
            if let SimpleQueryMessage::Row(row) = message {
                let values = (0..row.len()).map(|index| Ok(row.try_get(index)?.map(Into::into)));
                let values: Result<Vec<_>, Error> = values.collect();
                rows.push(values.map_err(|error| self.reported(&error))?);
            }
        }
        Ok(Table { rows })
    }

    /// Starts a FETCH, one statement, whose rows come from [`Self::next_block`]. One that is
    /// running is given up: its remaining rows are read and dropped before this one starts.
    ///
    /// # Errors
    /// A lost connection. Errors of the server come from `next_block`.
    pub async fn fetch(&mut self, sql: &str) -> Result<(), ServerError> {
        self.fetch = None;
        self.pipelined.clear();
        let tap = self.connection.tap.clone();
        tap.select(Some(self.next_request.fetch_add(1, Relaxed)));
        let stream = self.connection.client.simple_query_raw(sql).await;
        let stream = stream.map_err(|error| self.reported(&error))?;
        self.fetch = Some(Fetch::new(stream, tap));
        Ok(())
    }

    /// Waits for rows of the running FETCH and puts those that are there into `block`, up to
    /// about 256 KiB or 4096 rows, replacing what it held. `true` if the FETCH is complete; the
    /// block may hold its last rows. Rows that came before an error are handed out before it.
    ///
    /// Cancel-safe: rows that were taken from the connection come with the next call.
    ///
    /// # Errors
    /// What the server reported, a lost connection, nothing received for `silence`, or no FETCH
    /// that is running. The FETCH is over then.
    pub async fn next_block(
        &mut self,
        block: &mut RowBlock,
        silence: Duration,
    ) -> Result<bool, ServerError> {
        let lost = &self.connection.lost;
        let Some(fetch) = &mut self.fetch else {
            return Err(not_connected("no FETCH is running".into()));
        };
        let next = poll_fn(|context| fetch.poll_block(context, block, lost));
        let result = tokio::time::timeout(silence, next)
            .await
            .unwrap_or_else(|_| {
                Err(not_connected(format!(
                    "{} sent nothing for {silence:?}, not even progress; the cluster may be \
                 overloaded or the connection dead",
                    self.target
                )))
            });
        if result != Ok(false) {
            self.fetch = None;
        }
        result
    }

    /// Closes the connection and tells the server so. While a FETCH is running, the server is not
    /// told, because that would have to wait for the end of the FETCH.
    pub async fn close(self) {
        let Connected { client, task, .. } = self.connection;
        drop((client, self.pipelined));
        let limit = match self.fetch {
            None => GOODBYE_LIMIT,
            Some(_) => Duration::ZERO,
        };
        task.close(limit).await;
    }

    fn reported(&self, error: &Error) -> ServerError {
        let mut error = self.connection.lost.explain(error);
        // A pooler may not pass the version on, so its absence alone is no error.
        if error.code.is_some() && self.mz_version().is_none() {
            error.remedy = fill(
                "check the URL, because {} does not identify itself as Materialize, whose default \
                 port is 6875",
                [text(&self.target)],
            );
        }
        error
    }
}

//! One connection to Materialize.

use std::borrow::Borrow;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use futures::{FutureExt as _, StreamExt as _};
use mz_sink_connect::{ConnectOptions, Connected, connect, not_connected};
use mz_sink_core::catalog::Table;
use mz_sink_core::server_error::ServerError;
use tokio_postgres::{Error, SimpleQueryMessage, SimpleQueryStream};

use crate::block::RowBlock;

/// A statement other than a FETCH must be answered within this. A cluster without replicas never
/// answers.
const ANSWER_LIMIT: Duration = Duration::from_secs(60);

/// How long closing waits until the server is told that the session ends.
const GOODBYE_LIMIT: Duration = Duration::from_millis(250);

/// A connection to Materialize that runs one statement at a time. Dropping it closes the socket.
pub struct Session {
    target: String,
    connection: Connected,
    fetch: Option<Fetch>,
}

struct Fetch {
    stream: Pin<Box<SimpleQueryStream>>,
    names: Arc<Vec<String>>,
    /// Rows that are not handed out yet.
    block: RowBlock,
    /// How it ended. It is kept here until the rows before the end have been handed out.
    ended: Option<Result<(), ServerError>>,
}

impl Session {
    /// Connects and authenticates, within the connect timeout (10 s unless the URL has another).
    /// Must be called on a tokio runtime.
    ///
    /// # Errors
    /// What the server reported, or why it could not be reached or trusted.
    pub async fn connect(options: &impl Borrow<ConnectOptions>) -> Result<Self, ServerError> {
        let options = options.borrow();
        Ok(Self {
            target: options.target().to_owned(),
            connection: connect(options).await?,
            fetch: None,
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
        if self.fetch.is_some() {
            return Err(not_connected("a FETCH is running".into()));
        }
        let messages = tokio::time::timeout(ANSWER_LIMIT, self.connection.client.simple_query(sql))
            .await
            .map_err(|_| {
                not_connected(format!(
                    "{} did not respond to a statement within {ANSWER_LIMIT:?}; check that the \
                     cluster has replicas and is not overloaded",
                    self.target
                ))
            })?
            .map_err(|error| self.reported(&error))?;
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
        let stream = self.connection.client.simple_query_raw(sql).await;
        let stream = stream.map_err(|error| self.reported(&error))?;
        self.fetch = Some(Fetch {
            stream: Box::pin(stream),
            names: Arc::default(),
            block: RowBlock::default(),
            ended: None,
        });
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
        block.clear(fetch.names.clone());
        if fetch.ended.is_none() && fetch.block.is_empty() {
            let Ok(first) = tokio::time::timeout(silence, fetch.stream.next()).await else {
                self.fetch = None;
                return Err(not_connected(format!(
                    "{} sent nothing for {silence:?}, not even progress; the cluster may be \
                     overloaded or the connection dead",
                    self.target
                )));
            };
            let mut next = Some(first);
            while let Some(message) = next {
                fetch.ended = match message {
                    None => Some(Ok(())),
                    Some(message) => fetch
                        .take(message)
                        .err()
                        .map(|error| Err(lost.explain(&error))),
                };
                if fetch.ended.is_some() || fetch.block.is_full() {
                    break;
                }
                next = fetch.stream.next().now_or_never();
                if next.is_none() && fetch.block.expect_more() {
                    // The connection's task delivers a few kilobytes at a time, and each block has a cost.
                    tokio::task::yield_now().await;
                    next = fetch.stream.next().now_or_never();
                }
            }
        }
        std::mem::swap(block, &mut fetch.block);
        fetch.block.clear(fetch.names.clone());
        match fetch.ended.take() {
            None => Ok(false),
            Some(Err(error)) if !block.is_empty() => {
                fetch.ended = Some(Err(error));
                Ok(false)
            }
            Some(end) => {
                self.fetch = None;
                end.map(|()| true)
            }
        }
    }

    /// Closes the connection and tells the server so. While a FETCH is running, the server is not
    /// told, because that would have to wait for the end of the FETCH.
    pub async fn close(self) {
        let Connected { client, task, .. } = self.connection;
        drop(client);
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
            error.hint = Some(format!(
                "check the URL, because {} does not identify itself as Materialize, whose default port is 6875",
                self.target
            ));
        }
        error
    }
}

impl Fetch {
    fn take(&mut self, message: Result<SimpleQueryMessage, Error>) -> Result<(), Error> {
        match message? {
            SimpleQueryMessage::RowDescription(columns) => {
                let names = columns.iter().map(|column| column.name().to_owned());
                self.names = Arc::new(names.collect());
                self.block.clear(self.names.clone());
            }
            SimpleQueryMessage::Row(row) => self.block.push(&row)?,
            _ => {}
        }
        Ok(())
    }
}

//! Opens a connection, and remembers why it ended.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use mz_sink_core::server_error::ServerError;
use tokio::task::JoinHandle;
use tokio_postgres::{CancelToken, Client, Error};

use crate::error;
use crate::messages::{Connector, TooLong};
use crate::options::ConnectOptions;
use crate::tap::RowTap;

/// A connection that is ready.
pub struct Connected {
    /// Sends statements.
    pub client: Client,
    /// Reads and writes the socket.
    pub task: ConnectionTask,
    /// Why the connection has ended, if it has.
    pub lost: Lost,
    /// The version of Materialize, such as `v26.23.1 (4d0f6b2)`, as reported when the session began;
    /// `None` if the server is not Materialize.
    pub mz_version: Option<String>,
    /// Takes rows past `client`. Internal.
    #[doc(hidden)]
    pub tap: RowTap,
    cancel: CancelToken,
    connector: Connector,
}

impl Connected {
    /// Asks the server to stop the running statement, over a connection of its own, and closes this
    /// one.
    ///
    /// # Errors
    /// When the server cannot be reached. It then works on until it notices that nobody listens.
    pub async fn cancel(self) -> Result<(), Error> {
        self.cancel.cancel_query(self.connector).await
    }
}

/// Reads and writes the socket, until it is dropped.
pub struct ConnectionTask(JoinHandle<()>);

impl ConnectionTask {
    /// Waits until the server was told that the session ends, at most for `limit`, and closes the
    /// socket. The client must be dropped before.
    pub async fn close(mut self, limit: Duration) {
        if tokio::time::timeout(limit, &mut self.0).await.is_err() {
            self.0.abort();
            // An aborted task reports that it was aborted.
            let _ = (&mut self.0).await;
        }
    }
}

impl Drop for ConnectionTask {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// Why a connection has ended. It is set before the client can notice the end.
pub struct Lost {
    target: String,
    why: Arc<OnceLock<End>>,
}

struct End {
    error: ServerError,
    too_long: Option<TooLong>,
}

impl Lost {
    /// What the server reported, or why there is no answer. The client only learns that the
    /// connection is closed.
    pub fn explain(&self, error: &Error) -> ServerError {
        match self.why.get() {
            Some(end) if error.is_closed() => end.error.clone(),
            _ => error::running(&self.target, error),
        }
    }

    /// The message for which the connection was ended, if it was too long.
    pub fn too_long(&self) -> Option<TooLong> {
        self.why.get()?.too_long
    }
}

/// Connects and authenticates, within the connect timeout (10 s unless the URL has another) for each
/// host. Must be called on a tokio runtime.
///
/// # Errors
/// What the server reported, or why it could not be reached or trusted.
pub async fn connect(options: &ConnectOptions) -> Result<Connected, ServerError> {
    let mut hosts = VecDeque::from(options.per_host());
    let mut failure: Option<ServerError> = None;
    while let Some(host) = hosts.pop_front() {
        let mut error = match negotiate(&host).await {
            Ok(connected) => return Ok(connected),
            Err(error) => error,
        };
        if let Some(any) = host
            .for_any_server()
            .filter(|_| error::is_wrong_kind(&error))
        {
            hosts.push_back(any);
            continue;
        }
        if let Some(earlier) = failure.filter(|earlier| earlier.message != error.message) {
            error.message = format!("{}; {}", error.message, earlier.message);
        }
        failure = Some(error);
    }
    Err(failure.unwrap_or_else(|| error::connection("the URL has no host".into())))
}

/// Boxed, because an `async fn` is compiled again in each crate that awaits it.
fn negotiate(
    options: &ConnectOptions,
) -> Pin<Box<dyn Future<Output = Result<Connected, ServerError>> + Send + '_>> {
    Box::pin(async move {
        let result = attempt(options).await;
        // As in libpq: a server can offer TLS and still admit this client only by a `hostnossl` rule.
        if result
            .as_ref()
            .is_err_and(|error| error.message.contains("pg_hba.conf"))
            && let Some(plain) = options.without_tls()
        {
            return attempt(&plain).await.or(result);
        }
        result
    })
}

async fn attempt(options: &ConnectOptions) -> Result<Connected, ServerError> {
    let (target, names) = (options.target().to_owned(), options.names());
    let tap = RowTap::default();
    let connecting = options
        .config()
        .connect(options.connector().with_tap(tap.clone()));
    // The timeout of the library covers the TCP handshake only.
    let limit = options.connect_timeout();
    let (client, mut connection) = tokio::time::timeout(limit, connecting)
        .await
        .map_err(|_| {
            error::connection(format!(
                "cannot connect to {target}: no response within {limit:?}; check {}, the network, \
                 and that the server is up",
                names.url
            ))
        })?
        .map_err(|error| error::connecting(options, &error))?;
    let mz_version = connection.parameter("mz_version").map(Into::into);
    let why = Arc::new(OnceLock::new());
    let lost = Lost {
        target: target.clone(),
        why: why.clone(),
    };
    let task = tokio::spawn(async move {
        // Awaiting the connection itself would log the server's notices. Any statement can cause any
        // number of them, and a trigger may put values of rows into them.
        while let Some(message) = poll_fn(|context| connection.poll_message(context)).await {
            if let Err(error) = message {
                why.get_or_init(|| End {
                    error: error::running(&target, &error),
                    too_long: error::too_long(&error),
                });
                break;
            }
        }
        drop(connection);
    });
    Ok(Connected {
        cancel: client.cancel_token(),
        connector: options.connector(),
        client,
        task: ConnectionTask(task),
        lost,
        mz_version,
        tap,
    })
}

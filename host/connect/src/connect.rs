//! Opens a connection, and remembers why it ended.

use std::collections::VecDeque;
use std::future::{pending, poll_fn};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use mz_sink_core::server_error::ServerError;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::sync::{RwLock, RwLockWriteGuard};
use tokio::task::JoinHandle;
use tokio_postgres::config::{Host, LoadBalanceHosts, TargetSessionAttrs};
use tokio_postgres::{CancelToken, Client, Error, NoTls, SimpleQueryMessage};

use crate::deadline::Deadline;
use crate::error::{self, ConnectError, TooLong};
use crate::hosts::{self, Server};
use crate::liveness::{self, MAX_SILENCE};
use crate::login::{self, Connection};
use crate::options::ConnectOptions;
use crate::tap::RowTap;
use crate::tcp::Addresses;
use crate::transport::{Peer, Transport};

/// Each cancel request holds this for reading.
static CANCEL_REQUESTS: RwLock<()> = RwLock::const_new(());

/// Waits up to `limit` for the cancel requests in flight, and holds back new ones until the result is
/// dropped. A runtime that shuts down would otherwise close their sockets before the server does.
pub async fn finish_cancel_requests(limit: Duration) -> Option<RwLockWriteGuard<'static, ()>> {
    tokio::time::timeout(limit, CANCEL_REQUESTS.write())
        .await
        .ok()
}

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
    /// Takes rows past `client`.
    pub tap: RowTap,
    cancel: CancelToken,
    peer: Peer,
    options: Box<ConnectOptions>,
}

impl Connected {
    /// Asks the server to stop the running statement, over a connection of its own, and closes this
    /// one.
    ///
    /// # Errors
    /// When the server cannot be reached. It then works on until it notices that nobody listens.
    pub async fn cancel(self) -> Result<(), Error> {
        let _in_flight = CANCEL_REQUESTS.read().await;
        let mut deadline = Deadline(self.options.connect_timeout());
        let opening = Box::pin(Transport::open(self.peer, &self.options));
        // The library would shut the socket down after the request, so it only encodes the request.
        let mut request = Vec::new();
        let buffer = tokio::io::join(tokio::io::empty(), &mut request);
        self.cancel.cancel_query_raw(buffer, NoTls).await?;
        let exchange = async {
            let mut stream = opening.await?.stream;
            stream.write_all(&request).await?;
            stream.flush().await?;
            // As in libpq, the server closes first. PgBouncer 1.18 exits if the client does so while
            // the request is being forwarded. A reset is as good as a close.
            let _ = stream.read_u8().await;
            Ok::<_, ConnectError>(())
        };
        if deadline.wait(exchange).await.is_ok() {
            return Ok(());
        }
        // Only the library can create its error type, so it gets a closed pipe to fail on.
        let (closed, _) = tokio::io::duplex(1);
        self.cancel.cancel_query_raw(closed, NoTls).await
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
/// host, and again for each further address that accepts the connection. Must be called on a tokio runtime.
///
/// # Errors
/// What the server reported, or why it could not be reached or trusted.
pub async fn connect(options: &ConnectOptions) -> Result<Connected, ServerError> {
    let servers = hosts::servers(options.config())
        .map_err(|cause| ConnectError::Hosts(cause).explain(options, options.target()))?;
    let mut queue: VecDeque<_> =
        (servers.into_iter().map(|server| (server, options.clone()))).collect();
    let mut failure: Option<ServerError> = None;
    while let Some((server, options)) = queue.pop_front() {
        let error = match connect_to(&server, &options).await {
            Ok(connected) => return Ok(connected),
            Err(error) => error,
        };
        if let (ConnectError::WrongKind(_), Some(any)) = (&error, options.for_any_server()) {
            queue.push_back((server, any));
            continue;
        }
        let mut error = error.explain(&options, &server.to_string());
        if let Some(earlier) = failure.filter(|earlier| earlier.message != error.message) {
            error.message = format!("{}; {}", error.message, earlier.message);
            if error.remedy.is_empty() {
                error.remedy = earlier.remedy;
            }
        }
        failure = Some(error);
    }
    Err(failure.unwrap_or_else(|| error::connection("the URL has no host".into())))
}

/// Boxed, because an `async fn` is compiled again in each crate that awaits it.
fn connect_to<'a>(
    server: &'a Server,
    options: &'a ConnectOptions,
) -> Pin<Box<dyn Future<Output = Result<Connected, ConnectError>> + Send + 'a>> {
    Box::pin(async move {
        let result = try_addresses(server, options).await;
        // As in libpq: a server can offer TLS and still admit this client only by a `hostnossl` rule.
        if result.as_ref().is_err_and(ConnectError::is_from_pg_hba)
            && let Some(plain) = options.without_tls()
        {
            return try_addresses(server, &plain).await.or(result);
        }
        result
    })
}

/// The addresses of one name may be different servers, such as a primary and its standby.
async fn try_addresses(
    server: &Server,
    options: &ConnectOptions,
) -> Result<Connected, ConnectError> {
    let mut deadline = Deadline(options.connect_timeout());
    let mut addresses = match (server.address, &server.host) {
        (Some(address), _) => Addresses::new(vec![SocketAddr::new(address, server.port)]),
        (None, Host::Tcp(name)) => deadline.wait(Addresses::resolve(name, server.port)).await?,
        (None, Host::Unix(folder)) => {
            let peer = Peer::Unix(folder.join(format!(".s.PGSQL.{}", server.port)));
            let transport = deadline.wait(Transport::open(peer, options)).await?;
            return start_session(transport, server, options, &mut deadline).await;
        }
    };
    if options.config().get_load_balance_hosts() == LoadBalanceHosts::Random {
        addresses.shuffle();
    }
    let mut failure = None;
    loop {
        let (socket, address) = match deadline.wait(addresses.connect()).await {
            Ok(connected) => connected,
            // What a server has said explains more than an address that is unreachable.
            Err(error) => return Err(failure.unwrap_or(error)),
        };
        let handshake = Transport::over_tcp(socket, server.host.clone(), address, options);
        let result = match deadline.wait(handshake).await {
            Ok(transport) => start_session(transport, server, options, &mut deadline).await,
            Err(error) => Err(error),
        };
        match result {
            Err(error) if !addresses.is_empty() => failure = Some(error),
            result => return result,
        }
        deadline = Deadline(options.connect_timeout());
    }
}

async fn start_session(
    transport: Transport,
    server: &Server,
    options: &ConnectOptions,
    deadline: &mut Deadline,
) -> Result<Connected, ConnectError> {
    let peer = transport.peer.clone();
    let socket = transport.socket;
    let tap = RowTap::default();
    let (client, mut connection) = login::log_in(transport, options, tap.clone(), deadline).await?;
    let mz_version: Option<String> = connection.parameter("mz_version").map(Into::into);
    // Materialize's statements have limits on silence, and a session that survives an outage keeps its holds.
    let watched = if mz_version.is_none() { socket } else { None };
    let target = server.to_string();
    let why = Arc::new(OnceLock::new());
    let lost = Lost {
        target: target.clone(),
        why: why.clone(),
    };
    let task = tokio::spawn(async move {
        let peer_lost = async {
            match watched {
                Some(socket) => liveness::peer_lost(socket).await,
                None => pending().await,
            }
        };
        let end = tokio::select! {
            end = drive(&mut connection, &target) => end,
            () = peer_lost => Some(End {
                error: error::lost(&target, &format!("the server has been unreachable for {MAX_SILENCE:?}")),
                too_long: None,
            }),
        };
        if let Some(end) = end {
            why.get_or_init(|| end);
        }
        drop(connection);
    });
    let connected = Connected {
        cancel: client.cancel_token(),
        peer,
        options: Box::new(options.clone()),
        client,
        task: ConnectionTask(task),
        lost,
        mz_version,
        tap,
    };
    let wanted = options.config().get_target_session_attrs();
    deadline.wait(check_kind(&connected.client, wanted)).await?;
    Ok(connected)
}

/// Reads and writes the socket until the connection ends.
async fn drive(connection: &mut Connection, target: &str) -> Option<End> {
    // Awaiting the connection itself would log the server's notices. Any statement can cause any
    // number of them, and a trigger may put values of rows into them.
    loop {
        if let Err(error) = poll_fn(|context| connection.poll_message(context)).await? {
            return Some(End {
                error: error::running(target, &error),
                too_long: error::too_long(&error),
            });
        }
    }
}

/// Checks the server against `target_session_attrs`.
async fn check_kind(client: &Client, wanted: TargetSessionAttrs) -> Result<(), ConnectError> {
    let (unwanted, cause) = match wanted {
        TargetSessionAttrs::ReadWrite => ("on", "database does not allow writes"),
        TargetSessionAttrs::ReadOnly => ("off", "database is not read only"),
        _ => return Ok(()),
    };
    for message in client.simple_query("SHOW transaction_read_only").await? {
        if let SimpleQueryMessage::Row(row) = message
            && row.try_get(0)? == Some(unwanted)
        {
            return Err(ConnectError::WrongKind(cause));
        }
    }
    Ok(())
}

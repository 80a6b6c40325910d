//! One connection to one server.

use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesOrdered;
use mz_sink_message::Message;
use mz_sink_sandbox::budget::{Budget, Held};
use redis::aio::MultiplexedConnection;
use redis::{AsyncConnectionConfig, Cmd, ErrorKind, Pipeline, RedisResult, Value};
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::task::{JoinHandle, unconstrained};
use tokio::time::error::Elapsed;
use tokio::time::{Instant, timeout};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::config::{Address, Login};
use crate::error::RedisError;
use crate::meter::{Meter, Metered};
use crate::request::Request;

pub(crate) type Replies = Result<Held<Vec<Value>>, RedisError>;

/// Short enough to try the next sentinel or cluster node during a failover.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// Less than the capacity of the library's channel, so that the first poll of a request sends it.
const MAX_IN_FLIGHT: usize = 32;

pub(crate) struct Node {
    connection: MultiplexedConnection,
    driver: JoinHandle<()>,
    meter: Meter,
    timeout: Duration,
}

impl Node {
    /// Connects and logs in. The error says what to do, and has no address, because the guest sees it.
    pub(crate) async fn connect(
        address: &Address,
        login: &Login,
        budget: &Budget,
    ) -> Result<Self, Message> {
        let connect = async {
            let stream = open(address).await?;
            let Some(tls) = &login.tls else {
                return Self::log_in(stream, login, budget).await;
            };
            let announcer = login
                .announcer
                .as_ref()
                .filter(|host| **host != address.host);
            let stream = match (handshake(tls, &address.host, stream).await, announcer) {
                // A second handshake also sends the configured host as the server name, which a proxy may need.
                (Err(_), Some(host)) => handshake(tls, host, open(address).await?).await?,
                (stream, _) => stream?,
            };
            Self::log_in(stream, login, budget).await
        };
        let limit = CONNECT_TIMEOUT.min(login.timeout);
        let timed_out = || {
            Message::new(format!("no response within {limit:?}"))
                .advise("check the url: rediss:// is for a TLS port, and redis:// for any other")
        };
        timeout(limit, connect)
            .await
            .unwrap_or_else(|_| Err(timed_out()))
    }

    async fn log_in(
        stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
        login: &Login,
        budget: &Budget,
    ) -> Result<Self, Message> {
        let meter = Meter::new(budget);
        let options = AsyncConnectionConfig::new().set_response_timeout(None);
        let connected = MultiplexedConnection::new_with_config(
            &login.info,
            Metered(stream, meter.clone()),
            options,
        )
        .await;
        let (connection, driver) = connected.map_err(|error| failure(&error))?;
        Ok(Self {
            connection,
            driver: tokio::spawn(driver),
            meter,
            timeout: login.timeout,
        })
    }

    /// Whether the server has closed the connection, as it does with idle ones.
    pub(crate) fn is_closed(&self) -> bool {
        self.driver.is_finished()
    }

    /// Returns one reply for each command. The pipeline must not be empty.
    pub(crate) async fn run(&self, pipeline: &Pipeline) -> Result<Held<Vec<Value>>, RedisError> {
        self.settle(timeout(self.timeout, self.send(pipeline)).await)
    }

    /// Runs `first`, and sends further requests without waiting for its replies, until none is in flight.
    /// `each` gets the replies in order, and returns whether more requests may be sent.
    pub(crate) async fn run_overlapped(
        &self,
        first: Request,
        more: &mut UnboundedReceiver<Request>,
        mut each: impl FnMut(Request, Held<Vec<Value>>) -> bool,
    ) -> Result<(), RedisError> {
        // A cooperative yield before the request is sent would let the next one overtake it.
        let send = |request: Request| {
            unconstrained(async move { (self.send(&request.commands).await, request) })
        };
        let mut in_flight = FuturesOrdered::from_iter([send(first)]);
        // The timeout of a request begins when it is the oldest.
        let mut since = Instant::now();
        let mut is_open = true;
        loop {
            let has_room = is_open && in_flight.len() < MAX_IN_FLIGHT;
            let left = self.timeout.saturating_sub(since.elapsed());
            tokio::select! {
                biased;
                oldest = timeout(left, in_flight.next()) => match oldest {
                    Ok(Some((replies, request))) => {
                        is_open = each(request, self.settle(Ok(replies))?);
                        since = Instant::now();
                    }
                    Ok(None) => return Ok(()),
                    Err(elapsed) => return self.settle(Err(elapsed)).map(drop),
                },
                Some(request) = more.recv(), if has_room => in_flight.push_back(send(request)),
            }
        }
    }

    async fn send(&self, pipeline: &Pipeline) -> RedisResult<Vec<Value>> {
        let mut connection = self.connection.clone();
        connection
            .send_packed_commands(pipeline, 0, pipeline.len())
            .await
    }

    fn settle(&self, replies: Result<RedisResult<Vec<Value>>, Elapsed>) -> Replies {
        let permit = self
            .meter
            .take()
            .map_err(|exceeded| RedisError::Limit(exceeded.message()))?;
        match replies {
            Ok(Ok(replies)) => Ok(Held::new(permit, replies)),
            Ok(Err(error)) => Err(RedisError::OutcomeUnknown(failure(&error))),
            Err(_) => Err(RedisError::OutcomeUnknown(
                format!(
                    "no reply within {:?} (the connection's timeout)",
                    self.timeout
                )
                .into(),
            )),
        }
    }

    /// Runs a command of the host, whose reply is small.
    pub(crate) async fn query(&self, command: &mut Cmd) -> Result<Value, Message> {
        let replies = self.run(Pipeline::new().add_command(command.clone())).await;
        let (mut replies, _) = replies.map_err(RedisError::into_message)?.into_parts();
        Ok(replies.pop().unwrap_or_default())
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.driver.abort();
    }
}

async fn open(address: &Address) -> Result<TcpStream, Message> {
    let stream = mz_sink_connect::tcp::connect(&address.host, address.port).await;
    stream.map_err(|error| {
        Message::new(format!("cannot connect ({error})"))
            .advise("check the url, and that the server is running")
    })
}

async fn handshake(
    tls: &Arc<ClientConfig>,
    host: &str,
    stream: TcpStream,
) -> Result<TlsStream<TcpStream>, Message> {
    let name =
        ServerName::try_from(host.to_owned()).map_err(|_| "the host name is not valid for TLS")?;
    TlsConnector::from(tls.clone())
        .connect(name, stream)
        .await
        .map_err(|error| {
            // Keep the host name out of the message, which the guest sees.
            let error = error.to_string();
            let reason = match error.strip_prefix("other error: ") {
                Some(broken_rule) => &broken_rule.replace(host, "HOST"),
                None => error
                    .split(['"', '{'])
                    .next()
                    .unwrap_or_default()
                    .trim_end(),
            };
            Message::new(format!("TLS failed ({reason})")).advise(
                "check the host name and the port, and set ca_file for a private certificate \
                 authority",
            )
        })
}

/// The library's own message can quote a reply, so only its kind is used.
fn failure(error: &redis::RedisError) -> Message {
    match error.kind() {
        ErrorKind::AuthenticationFailed => Message::new("the login was refused").advise(
            "check the user name and the password (password_secret, or percent-encoded in the url)",
        ),
        ErrorKind::Parse => Message::new("the server does not speak the Redis protocol")
            .advise("check the port in the url"),
        ErrorKind::Io => Message::new("the connection was closed").advise(
            "if this persists, check whether the server needs rediss:// or client_cert_file",
        ),
        _ => Message::new("the database cannot be selected")
            .advise("check its number in the url, and that the user may run SELECT"),
    }
}

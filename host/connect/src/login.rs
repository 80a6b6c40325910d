//! Starts a session, and hands it to tokio-postgres.
//!
//! The library refuses more than 100,000 SCRAM iterations, while Materialize asks for 600,000. So this
//! module sends the startup message and does SCRAM itself. It replays the first message that is not part of
//! that exchange to the library, which handles the other methods and all errors of the server.

use bytes::BytesMut;
use postgres_protocol::message::frontend;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio_postgres::config::{ChannelBinding, SslMode};
use tokio_postgres::tls::NoTlsStream;
use tokio_postgres::{Client, Config, NoTls};

use crate::deadline::Deadline;
use crate::error::ConnectError;
use crate::messages::Messages;
use crate::options::ConnectOptions;
use crate::scram::{Binding, ClientFirst, ScramError};
use crate::tap::RowTap;
use crate::transport::{Stream, Transport};

pub(crate) type Connection = tokio_postgres::Connection<Messages, NoTlsStream>;

const AUTHENTICATION: u8 = b'R';

/// The kinds of authentication messages.
const OK: u32 = 0;
const SASL: u32 = 10;
const SASL_CONTINUE: u32 = 11;
const SASL_FINAL: u32 = 12;

/// The longest authentication message, in bytes.
const MAX_MESSAGE: usize = 16 << 10;

/// Logs in, and waits until the server is ready.
pub(crate) async fn log_in(
    transport: Transport,
    options: &ConnectOptions,
    tap: RowTap,
    deadline: &mut Deadline,
) -> Result<(Client, Connection), ConnectError> {
    let config = options.config();
    let user = crate::url::user(config)?;
    let mut login = Login {
        stream: transport.stream,
        deadline,
        received: Vec::new(),
    };
    login.start(config, &user).await?;
    let mut library = Config::new();
    library.user(&user).ssl_mode(SslMode::Disable);
    if let Some((SASL, mechanisms)) = login.receive().await? {
        login.scram(config, &mechanisms, transport.binding).await?;
    } else {
        library.channel_binding(config.get_channel_binding());
        if let Some(password) = config.get_password() {
            library.password(password);
        }
    }
    let messages = Messages::new(login.stream, login.received, options.longest_message(), tap);
    deadline.wait(library.connect_raw(messages, NoTls)).await
}

struct Login<'a> {
    stream: Box<dyn Stream>,
    deadline: &'a mut Deadline,
    /// What has been read of the last message.
    received: Vec<u8>,
}

impl Login<'_> {
    async fn start(&mut self, config: &Config, user: &str) -> Result<(), ConnectError> {
        let parameters = [
            ("client_encoding", Some("UTF8")),
            ("user", Some(user)),
            ("database", config.get_dbname()),
            ("options", config.get_options()),
            ("application_name", config.get_application_name()),
        ];
        let parameters = (parameters.into_iter()).filter_map(|(name, value)| Some((name, value?)));
        let mut message = BytesMut::new();
        frontend::startup_message(parameters, &mut message)?;
        self.send(message).await
    }

    /// Succeeds if the server has proved that it knows the password, or if the last message is one that
    /// the library fails on.
    async fn scram(
        &mut self,
        config: &Config,
        mechanisms: &[u8],
        end_point: Option<Vec<u8>>,
    ) -> Result<(), ConnectError> {
        let password = config.get_password().ok_or(ConnectError::NoPassword)?;
        let end_point = if config.get_channel_binding() == ChannelBinding::Disable {
            None
        } else {
            end_point
        };
        let binding = Binding::choose(mechanisms, end_point)?;
        let is_required = config.get_channel_binding() == ChannelBinding::Require;
        if is_required && !matches!(binding, Binding::EndPoint(_)) {
            return Err(ScramError::NoChannelBinding.into());
        }
        let mechanism = binding.mechanism();
        let first = ClientFirst::new(binding)?;
        let mut message = BytesMut::new();
        frontend::sasl_initial_response(mechanism, first.message().as_bytes(), &mut message)?;
        self.send(message).await?;
        let Some(challenge) = self.expect(SASL_CONTINUE).await? else {
            return Ok(());
        };
        let last = first.respond(&challenge, password).await?;
        let mut message = BytesMut::new();
        frontend::sasl_response(last.message().as_bytes(), &mut message)?;
        self.send(message).await?;
        let Some(outcome) = self.expect(SASL_FINAL).await? else {
            return Ok(());
        };
        last.verify(&outcome)?;
        self.expect(OK).await.map(drop)
    }

    async fn send(&mut self, message: BytesMut) -> Result<(), ConnectError> {
        self.deadline.wait(self.stream.write_all(&message)).await?;
        self.deadline.wait(self.stream.flush()).await
    }

    /// The content of the next message. `None` if it is not about authentication, as with an error.
    async fn expect(&mut self, expected: u32) -> Result<Option<Vec<u8>>, ConnectError> {
        match self.receive().await? {
            Some((kind, _)) if kind != expected => Err(ScramError::OutOfOrder.into()),
            message => Ok(message.map(|(_, content)| content)),
        }
    }

    /// The kind and content of an authentication message. Of any other, only the first byte is read.
    async fn receive(&mut self) -> Result<Option<(u32, Vec<u8>)>, ConnectError> {
        self.received = vec![self.deadline.wait(self.stream.read_u8()).await?];
        if self.received != [AUTHENTICATION] {
            return Ok(None);
        }
        let length = self.deadline.wait(self.stream.read_u32()).await?;
        // The length includes itself and the kind.
        if !(8..=MAX_MESSAGE).contains(&(length as usize)) {
            let error = std::io::Error::other("the server does not speak PostgreSQL's protocol");
            return Err(error.into());
        }
        let kind = self.deadline.wait(self.stream.read_u32()).await?;
        let mut content = vec![0; length as usize - 8];
        (self.deadline.wait(self.stream.read_exact(&mut content))).await?;
        self.received.extend(length.to_be_bytes());
        self.received.extend(kind.to_be_bytes());
        self.received.extend(&content);
        Ok(Some((kind, content)))
    }
}

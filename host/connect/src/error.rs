//! Turns errors of tokio-postgres, rustls and the system into one clear text, and says whether a
//! retry may help.

use std::error::Error as StdError;
use std::io;

use mz_sink_core::server_error::{ErrorKind, ServerError};
use mz_sink_message::quotation;
use tokio_postgres::Error;

use crate::options::{ConnectOptions, Names};
use crate::scram::ScramError;
use crate::tls::Violation;

/// The SQLSTATE class of "invalid authorization specification".
const AUTHORIZATION: &str = "28";

/// "Invalid password". A server sends it for a wrong password, and we use it for a missing one.
const INVALID_PASSWORD: &str = "28P01";

/// "Invalid catalog name".
const UNKNOWN_DATABASE: &str = "3D000";

/// "Protocol violation": the settings of client and server do not match.
const NO_AGREEMENT: &str = "08P01";

/// The server has begun to send a message that is longer than allowed. Both are in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the server sent a message of {length} bytes, but the limit is {allowed}")]
pub struct TooLong {
    /// The message length that the server announced, in bytes.
    pub length: usize,
    /// The longest message that is allowed.
    pub allowed: usize,
}

/// An error before the session was ready.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ConnectError {
    #[error("{0}")]
    Hosts(&'static str),
    #[error("{0}")]
    Io(#[from] io::Error),
    #[error("no response")]
    Timeout,
    #[error("the server does not offer TLS")]
    NoTls,
    #[error("sslnegotiation=direct needs sslmode=require or stronger")]
    WeakDirectTls,
    #[error("password missing")]
    NoPassword,
    #[error("{0}")]
    Scram(#[from] ScramError),
    /// The server is up, but does not match `target_session_attrs`.
    #[error("{0}")]
    WrongKind(&'static str),
    #[error("{}", chain(.0))]
    Library(#[from] Error),
}

/// An error of the network or the server that may go away by itself.
pub fn connection(message: String) -> ServerError {
    ServerError {
        kind: ErrorKind::Connection,
        code: None,
        message,
        detail: None,
        hint: None,
    }
}

/// An error that stays until somebody changes the settings of the client or the server. It has the
/// SQLSTATE that a server would send, because an error without one counts as a broken connection
/// and is retried.
fn refused(code: &str, message: String) -> ServerError {
    ServerError {
        code: Some(code.into()),
        ..connection(message)
    }
}

impl ConnectError {
    /// Whether a rule of the server's `pg_hba.conf` refused the connection.
    pub(crate) fn is_from_pg_hba(&self) -> bool {
        matches!(self, Self::Library(error)
            if server(error).is_some_and(|error| error.message.contains("pg_hba.conf")))
    }

    /// Adds what to do about it.
    pub(crate) fn explain(&self, options: &ConnectOptions, target: &str) -> ServerError {
        let Names { url, password } = options.names();
        let cannot = |what: &str, remedy: &str| format!("cannot {what} {target}: {self}; {remedy}");
        let no_password = || {
            let text = format!(
                "{target} requires a password, but none is set; set {password}, or put \
                 user:password@ in {url}"
            );
            refused(INVALID_PASSWORD, text)
        };
        let not_authenticated =
            |remedy: &str| refused(NO_AGREEMENT, cannot("authenticate to", remedy));
        let no_method = || {
            not_authenticated(&format!(
                "the server must accept a password (clear text, MD5 or SCRAM-SHA-256) and support \
                 the channel_binding in {url}"
            ))
        };
        let closed = || {
            connection(format!(
                "cannot connect to {target}: the server closed the connection; check that {url} \
                 points to the right server"
            ))
        };
        let unreachable = || {
            connection(cannot(
                "connect to",
                &format!("check {url} and that the server is up"),
            ))
        };
        match self {
            Self::Hosts(_) => refused(NO_AGREEMENT, cannot("connect to", &format!("check {url}"))),
            Self::Io(error) => match error.get_ref().and_then(|inner| inner.downcast_ref()) {
                Some(tls) => tls_error(target, url, tls),
                None if error.kind() == io::ErrorKind::UnexpectedEof => closed(),
                None => unreachable(),
            },
            Self::Timeout => connection(format!(
                "cannot connect to {target}: no response within {:?}; check {url}, the network, \
                 and that the server is up",
                options.connect_timeout()
            )),
            Self::NoTls => refused(
                NO_AGREEMENT,
                format!(
                    "{target} does not offer TLS, which sslmode in {url} requires; connect \
                     to a server that does, or set sslmode=disable on a trusted network"
                ),
            ),
            Self::WeakDirectTls => refused(
                NO_AGREEMENT,
                cannot(
                    "connect to",
                    &format!("check sslmode and sslnegotiation in {url}"),
                ),
            ),
            Self::NoPassword => no_password(),
            Self::Scram(ScramError::Mechanism | ScramError::NoChannelBinding) => no_method(),
            Self::Scram(ScramError::TooManyIterations(_)) => not_authenticated(
                "lower scram_iterations on the server, and then set the role's password again",
            ),
            Self::Scram(ScramError::System) => unreachable(),
            Self::Scram(_) => {
                not_authenticated(&format!("check that {url} points to the right server"))
            }
            Self::WrongKind(_) => connection(cannot(
                "use",
                &format!(
                    "check the hosts and target_session_attrs in {url}, or wait for the failover to finish"
                ),
            )),
            Self::Library(error) => match (server(error), inside(error)) {
                (Some(reported), _) => with_advice(reported, options, target),
                (_, Some(tls)) => tls_error(target, url, tls),
                _ if error.is_closed() => closed(),
                // The library shows the kind of an error only in its text.
                _ if chain(error) == "password missing" => no_password(),
                _ if error.to_string() == "authentication error" => no_method(),
                _ => unreachable(),
            },
        }
    }
}

fn with_advice(mut reported: ServerError, options: &ConnectOptions, target: &str) -> ServerError {
    let url = &options.names().url;
    let advice = match reported.code.as_deref() {
        Some(code) if code.starts_with(AUTHORIZATION) => {
            let sent = String::from_utf8_lossy(options.config().get_password().unwrap_or_default());
            let mut advice = format!("check the user in {url} and its password");
            if sent.trim() != sent {
                advice += "; the password begins or ends with whitespace";
            }
            Some(advice)
        }
        Some(UNKNOWN_DATABASE) => Some(format!("create it, or correct the database in {url}")),
        _ => None,
    };
    reported.message += &format!(" (at {target})");
    let hints = reported.hint.take().into_iter().chain(advice);
    reported.hint = hints.reduce(|of_server, own| format!("{of_server}; {own}"));
    reported
}

/// An error of a session that was ready.
pub(crate) fn running(target: &str, error: &Error) -> ServerError {
    server(error).unwrap_or_else(|| lost(target, &chain(error)))
}

pub(crate) fn lost(target: &str, cause: &str) -> ServerError {
    connection(format!("the connection to {target} was lost: {cause}"))
}

fn tls_error(target: &str, url: &str, error: &rustls::Error) -> ServerError {
    if let Some(violation) = Violation::inside(error) {
        let remedy = violation.remedy();
        return refused(
            NO_AGREEMENT,
            format!("cannot trust {target}: {violation}; {remedy}"),
        );
    }
    let text = tls_text(target, url, error);
    if stays(error) {
        refused(NO_AGREEMENT, text)
    } else {
        connection(text)
    }
}

fn tls_text(target: &str, url: &str, error: &rustls::Error) -> String {
    use rustls::CertificateError as C;
    let remedy = match error {
        rustls::Error::InvalidCertificate(C::UnknownIssuer | C::BadSignature) => {
            format!("set sslrootcert in {url} to its CA certificate")
        }
        rustls::Error::InvalidCertificate(
            C::NotValidForName | C::NotValidForNameContext { .. },
        ) => "use a host name that the certificate is valid for, or sslmode=verify-ca with a \
             private CA in sslrootcert"
            .to_owned(),
        rustls::Error::AlertReceived(rustls::AlertDescription::HandshakeFailure) => format!(
            "check sslmode and sslcert in {url}; only RSA, P-256, P-384, Ed25519 and, with TLS 1.3, \
             RSA-PSS server keys can be verified"
        ),
        _ => format!("check the server's TLS set-up and sslmode in {url}"),
    };
    format!("cannot trust {target}: {error}; {remedy}")
}

/// Whether a retry would fail in the same way: the certificate is refused, or the two sides have no
/// version or cipher of TLS in common.
fn stays(error: &rustls::Error) -> bool {
    use rustls::Error as E;
    matches!(
        error,
        E::InvalidCertificate(_) | E::NoCertificatesPresented | E::PeerIncompatible(_)
    )
}

/// The error that the server sent, if it sent one.
fn server(error: &Error) -> Option<ServerError> {
    let error = error.as_db_error()?;
    Some(ServerError {
        kind: ErrorKind::Server,
        code: Some(error.code().code().into()),
        message: error.message().into(),
        detail: error.detail().map(Into::into),
        hint: error.hint().map(quotation),
    })
}

/// The message that was too long, if that is the error.
pub(crate) fn too_long(error: &Error) -> Option<TooLong> {
    inside(error).copied()
}

/// What an error of reading or writing was made of.
fn inside<T: StdError + 'static>(error: &Error) -> Option<&T> {
    let io = error.source()?.downcast_ref::<io::Error>()?;
    io.get_ref()?.downcast_ref()
}

/// The causes, outermost first, without what the library puts before them.
fn chain(error: &Error) -> String {
    mz_sink_message::excerpt::causes(error.source().unwrap_or(error))
}

//! Turns errors of tokio-postgres, rustls and the system into one clear text, and says whether a
//! retry may help.

use std::error::Error as StdError;
use std::io;

use mz_sink_core::server_error::{ErrorKind, ServerError};
use mz_sink_message::{Part, fill, setting, text};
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
        remedy: Vec::new(),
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
        let about_url = |remedy| fill(remedy, [name_part(url)]);
        let cannot = |what: &str| format!("cannot {what} {target}: {self}");
        let no_password = || {
            let problem = format!("{target} requires a password, but none is set");
            refused(INVALID_PASSWORD, problem).with_remedy(fill(
                "set {}, or put user:password@ in {}",
                [name_part(password), name_part(url)],
            ))
        };
        let not_authenticated = || refused(NO_AGREEMENT, cannot("authenticate to"));
        let no_method = || {
            not_authenticated().with_remedy(about_url(
                "the server must accept a password (clear text, MD5 or SCRAM-SHA-256) and support \
                 the channel_binding in {}",
            ))
        };
        let wrong_server = || about_url("check that {} points to the right server");
        let closed = || {
            let problem = format!("cannot connect to {target}: the server closed the connection");
            connection(problem).with_remedy(wrong_server())
        };
        let unreachable = || {
            connection(cannot("connect to"))
                .with_remedy(about_url("check {} and that the server is up"))
        };
        match self {
            Self::Hosts(_) => {
                refused(NO_AGREEMENT, cannot("connect to")).with_remedy(about_url("check {}"))
            }
            Self::Io(error) => match error.get_ref().and_then(|inner| inner.downcast_ref()) {
                Some(tls) => tls_error(target, url, tls),
                None if error.kind() == io::ErrorKind::UnexpectedEof => closed(),
                None => unreachable(),
            },
            Self::Timeout => {
                let timeout = options.connect_timeout();
                connection(format!("{} within {timeout:?}", cannot("connect to"))).with_remedy(
                    about_url("check {}, the network, and that the server is up"),
                )
            }
            Self::NoTls => {
                let problem =
                    format!("{target} does not offer TLS, which sslmode in {url} requires");
                refused(NO_AGREEMENT, problem).with_remedy(vec![text(
                    "connect to a server that does, or set sslmode=disable on a trusted network",
                )])
            }
            Self::WeakDirectTls => refused(NO_AGREEMENT, cannot("connect to"))
                .with_remedy(about_url("check sslmode and sslnegotiation in {}")),
            Self::NoPassword => no_password(),
            Self::Scram(ScramError::Mechanism | ScramError::NoChannelBinding) => no_method(),
            Self::Scram(ScramError::TooManyIterations(_)) => {
                not_authenticated().with_remedy(vec![text(
                    "lower scram_iterations on the server, and then set the role's password again",
                )])
            }
            Self::Scram(ScramError::System) => unreachable(),
            Self::Scram(_) => not_authenticated().with_remedy(wrong_server()),
            Self::WrongKind(_) => connection(cannot("use")).with_remedy(about_url(
                "check the hosts and target_session_attrs in {}, or wait for the failover to \
                 finish",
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

/// Returns the part for one of [`Names`]. A setting has a dotted name, unlike a flag or a variable.
pub(crate) fn name_part(name: &str) -> Part {
    if name.contains('.') {
        setting(name)
    } else {
        text(name)
    }
}

fn with_advice(mut reported: ServerError, options: &ConnectOptions, target: &str) -> ServerError {
    let url = name_part(&options.names().url);
    reported.message += &format!(" (at {target})");
    match reported.code.as_deref() {
        Some(code) if code.starts_with(AUTHORIZATION) => {
            let sent = String::from_utf8_lossy(options.config().get_password().unwrap_or_default());
            let mut remedy = fill("check the user in {} and its password", [url]);
            if sent.trim() != sent {
                remedy.push(text("; the password begins or ends with whitespace"));
            }
            reported.with_remedy(remedy)
        }
        Some(UNKNOWN_DATABASE) => {
            reported.with_remedy(fill("create it, or correct the database in {}", [url]))
        }
        _ => reported,
    }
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
        return refused(NO_AGREEMENT, format!("cannot trust {target}: {violation}"))
            .with_remedy(vec![text(violation.remedy())]);
    }
    let problem = format!("cannot trust {target}: {error}");
    let untrusted = if stays(error) {
        refused(NO_AGREEMENT, problem)
    } else {
        connection(problem)
    };
    untrusted.with_remedy(tls_remedy(name_part(url), error))
}

fn tls_remedy(url: Part, error: &rustls::Error) -> Vec<Part> {
    use rustls::CertificateError as C;
    match error {
        rustls::Error::InvalidCertificate(C::UnknownIssuer | C::BadSignature) => {
            fill("set sslrootcert in {} to its CA certificate", [url])
        }
        rustls::Error::InvalidCertificate(
            C::NotValidForName | C::NotValidForNameContext { .. },
        ) => vec![text(
            "use a host name that the certificate is valid for, or sslmode=verify-ca with a \
             private CA in sslrootcert",
        )],
        rustls::Error::AlertReceived(rustls::AlertDescription::HandshakeFailure) => fill(
            "check sslmode and sslcert in {}; only RSA, P-256, P-384, Ed25519 and, with TLS 1.3, \
             RSA-PSS server keys can be verified",
            [url],
        ),
        _ => fill("check the server's TLS set-up and sslmode in {}", [url]),
    }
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
    let hint = error.hint().map(|hint| format!("hint: {hint}"));
    let details = error.detail().map(String::from).into_iter().chain(hint);
    Some(ServerError {
        kind: ErrorKind::Server,
        code: Some(error.code().code().into()),
        message: error.message().into(),
        detail: details.reduce(|detail, hint| format!("{detail}; {hint}")),
        remedy: Vec::new(),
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

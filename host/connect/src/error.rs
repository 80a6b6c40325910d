//! Turns errors of tokio-postgres, rustls and the system into one clear text, and says whether a
//! retry may help.

use std::error::Error as StdError;
use std::io;

use mz_sink_core::server_error::{ErrorKind, ServerError};
use tokio_postgres::Error;

use crate::messages::TooLong;
use crate::options::{ConnectOptions, Names};

/// The SQLSTATE class of "invalid authorization specification".
const AUTHORIZATION: &str = "28";

/// "Invalid password". A server sends it for a wrong password, and we use it for a missing one.
const INVALID_PASSWORD: &str = "28P01";

/// "Invalid catalog name".
const UNKNOWN_DATABASE: &str = "3D000";

/// "Protocol violation": the settings of client and server do not match.
const NO_AGREEMENT: &str = "08P01";

/// How the library reports a server that does not match `target_session_attrs`.
const WRONG_KIND: [&str; 2] = [
    "database does not allow writes",
    "database is not read only",
];

/// Whether the server is up, but does not match `target_session_attrs`.
pub(crate) fn is_wrong_kind(error: &ServerError) -> bool {
    WRONG_KIND.iter().any(|text| error.message.contains(text))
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

/// An error before the session was ready.
pub(crate) fn connecting(options: &ConnectOptions, error: &Error) -> ServerError {
    let (target, Names { url, password }) = (options.target(), options.names());
    if let Some(mut reported) = server(error) {
        let authorization = |code: &str| code.starts_with(AUTHORIZATION);
        if reported.code.as_deref().is_some_and(authorization) {
            let hint = reported
                .hint
                .get_or_insert_with(|| format!("check the user in {url} and its password"));
            let sent = String::from_utf8_lossy(options.config().get_password().unwrap_or_default());
            if sent.trim() != sent {
                hint.push_str("; the password begins or ends with whitespace");
            }
        }
        // Sinks get only the message.
        reported.message += &format!(" (at {target})");
        if reported.code.as_deref() == Some(UNKNOWN_DATABASE) {
            reported.message += &format!("; create it, or correct the database in {url}");
        }
        return reported;
    }
    let cause = chain(error);
    if let Some(tls) = tls(error) {
        let text = tls_text(target, url, tls);
        return if stays(tls) {
            refused(NO_AGREEMENT, text)
        } else {
            connection(text)
        };
    }
    // The library shows the kind of an error only in this text.
    match (error.to_string().as_str(), cause.as_str()) {
        (_, "password missing") => refused(
            INVALID_PASSWORD,
            format!(
                "{target} requires a password, but none is set; set {password}, or put \
                 user:password@ in {url}"
            ),
        ),
        (_, "server does not support TLS") => refused(
            NO_AGREEMENT,
            format!(
                "{target} does not offer TLS, which sslmode in {url} requires; connect \
                 to a server that does, or set sslmode=disable on a trusted network"
            ),
        ),
        ("authentication error", _) => refused(
            NO_AGREEMENT,
            format!(
                "cannot authenticate to {target}: {cause}; the server must accept a password \
                 (clear text, MD5 or SCRAM-SHA-256) and support the channel_binding in \
                 {url}"
            ),
        ),
        ("invalid configuration", _) => refused(
            NO_AGREEMENT,
            format!("cannot connect to {target}: {cause}; check {url}"),
        ),
        ("error performing TLS handshake", _) if !is_io(error) => refused(
            NO_AGREEMENT,
            format!(
                "cannot connect to {target}: {cause}; check sslmode and sslnegotiation in \
                 {url}"
            ),
        ),
        (_, cause) if WRONG_KIND.contains(&cause) => connection(format!(
            "cannot use {target}: {cause}; check the hosts and target_session_attrs in {url}, or \
             wait for the failover to finish"
        )),
        _ => {
            let remedy = if error.is_closed() {
                format!(
                    "the server closed the connection; check that {url} points to the right server"
                )
            } else {
                format!("check {url} and that the server is up")
            };
            connection(format!("cannot connect to {target}: {cause}; {remedy}"))
        }
    }
}

/// An error of a session that was ready.
pub(crate) fn running(target: &str, error: &Error) -> ServerError {
    server(error).unwrap_or_else(|| {
        connection(format!(
            "the connection to {target} was lost: {}",
            chain(error)
        ))
    })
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

fn is_io(error: &Error) -> bool {
    error.source().is_some_and(|cause| cause.is::<io::Error>())
}

/// The error that the server sent, if it sent one.
fn server(error: &Error) -> Option<ServerError> {
    let error = error.as_db_error()?;
    Some(ServerError {
        kind: ErrorKind::Server,
        code: Some(error.code().code().into()),
        message: error.message().into(),
        detail: error.detail().map(Into::into),
        hint: error.hint().map(Into::into),
    })
}

fn tls(error: &Error) -> Option<&rustls::Error> {
    inside(error)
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
    let Some(mut cause) = error.source() else {
        return error.to_string();
    };
    let mut text = cause.to_string();
    while let Some(next) = cause.source() {
        text = format!("{text}: {next}");
        cause = next;
    }
    text
}

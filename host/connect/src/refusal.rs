//! Errors about a URL and the files that it names.

use mz_sink_message::Message;

/// Why a URL cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("{url}: {problem}")]
pub struct OptionsError {
    /// The name of the setting.
    pub(crate) url: String,
    pub(crate) problem: Problem,
}

impl OptionsError {
    /// Returns the problem and its remedy.
    pub fn message(&self) -> Message {
        self.problem.message().after(format!("{}: ", self.url))
    }
}

/// What is wrong with a URL. Never holds any part of it but a host or a file name.
#[derive(Debug, thiserror::Error)]
pub enum Problem {
    /// Not a valid PostgreSQL URL.
    #[error("{}", self.message())]
    Url {
        /// Where a password can be set.
        password: String,
    },
    /// An option after `?` that is unknown or has an invalid value.
    #[error(
        "{} is unknown or has an invalid value; common options are sslmode, sslrootcert, sslcert, \
         sslkey, application_name, connect_timeout, options, keepalives and keepalives_idle",
        .name.as_ref().map_or("an option after the ?".into(), |name| format!("the option {name}"))
    )]
    Option {
        /// Its name; missing if it could be part of a password.
        name: Option<String>,
    },
    /// A libpq parameter that cannot be ignored safely.
    #[error("{}", self.message())]
    Unsupported {
        /// Its name.
        name: String,
        /// What to do instead.
        advice: &'static str,
    },
    /// The hosts of one URL have different entries in `passfile`.
    #[error("passfile must have the same password for all hosts of the URL")]
    PasswordPerHost,
    /// A bad `sslmode`.
    #[error("sslmode must be disable, allow, prefer, require, verify-ca or verify-full")]
    SslMode,
    /// A check of the authority alone, with authorities that sign for everybody.
    #[error("{}", self.message())]
    AnyHost(&'static str),
    /// `sslrootcert` is not usable.
    #[error(
        "cannot use {path}, which sslrootcert names: {reason}; it must be a PEM file with the certificate of the server's authority"
    )]
    Roots {
        /// The file.
        path: String,
        /// What is wrong with it.
        reason: String,
    },
    /// `sslcert` or `sslkey` is not usable.
    #[error("{}", self.message())]
    ClientCertificate(FileError),
    /// A check against the system's authorities, and there are none.
    #[error("{}", self.message())]
    NoSystemRoots,
    /// The TLS setup failed.
    #[error("{}", self.message())]
    Tls(String),
}

impl Problem {
    /// Returns the problem and its remedy.
    pub fn message(&self) -> Message {
        match self {
            Self::Url { password } => {
                Message::new("is not a valid PostgreSQL URL").advise(format!(
                    "write it as postgres://user@host:port/database, and encode / ? # @ and other \
                     special characters in a password or a name as %XX, or set {password} instead"
                ))
            }
            Self::Unsupported { name, advice } => {
                Message::new(format!("the libpq option {name} is not supported")).advise(advice)
            }
            Self::AnyHost(value) => Message::new(format!(
                "sslmode={value} needs sslrootcert to name a PEM file: the system's authorities \
                 sign certificates for any host"
            ))
            .advise("use sslmode=verify-full to check the host too"),
            Self::ClientCertificate(value) => {
                Message::new(value).advise("check sslcert and sslkey")
            }
            Self::NoSystemRoots => {
                Message::new("this system has no trusted CA certificates to verify the server with")
                    .advise("install them (ca-certificates) or name a PEM file with sslrootcert")
            }
            Self::Tls(value) => Message::new(format!("TLS cannot be set up: {value}"))
                .advise("check sslmode and sslrootcert"),
            other => Message::new(other),
        }
    }
}

/// A certificate or key file that cannot be used. Never quotes the file's content.
#[derive(Debug, thiserror::Error)]
#[error("cannot use {}: {reason}", path.display())]
pub struct FileError {
    pub(crate) path: std::path::PathBuf,
    pub(crate) reason: String,
}

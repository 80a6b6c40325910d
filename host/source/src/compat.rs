//! The connection options of the first release, which knew only Materialize.

use std::borrow::Borrow;
use std::ops::{Deref, DerefMut};

use mz_sink_connect::{Names, Problem};

/// [`mz_sink_connect::ConnectOptions`] for Materialize.
#[derive(Clone, Debug)]
pub struct ConnectOptions(mz_sink_connect::ConnectOptions);

impl ConnectOptions {
    /// Parses a URL. A separate `password` overrides the one in it.
    ///
    /// # Errors
    /// Returns an error if the URL or a certificate that it names is invalid.
    pub fn parse(url: &str, password: Option<String>) -> Result<Self, OptionsError> {
        let parsed = mz_sink_connect::ConnectOptions::parse(Names::materialize(), url, password);
        parsed
            .map(Self)
            .map_err(|error| match error.into_problem() {
                Problem::Url { .. } => OptionsError::Url,
                Problem::Option { name } => OptionsError::Option { name },
                Problem::Unsupported { name, .. } => OptionsError::Option { name: Some(name) },
                Problem::SslMode => OptionsError::SslMode,
                Problem::AnyHost(mode) => OptionsError::AnyHost(mode),
                Problem::Roots { path, reason } => OptionsError::Roots { path, reason },
                Problem::NoSystemRoots => OptionsError::NoSystemRoots,
                Problem::Tls(reason) => OptionsError::Tls(reason),
                other => OptionsError::Other(other.to_string()),
            })
    }
}

impl Borrow<mz_sink_connect::ConnectOptions> for ConnectOptions {
    fn borrow(&self) -> &mz_sink_connect::ConnectOptions {
        &self.0
    }
}

impl Deref for ConnectOptions {
    type Target = mz_sink_connect::ConnectOptions;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

impl DerefMut for ConnectOptions {
    fn deref_mut(&mut self) -> &mut Self::Target {
        &mut self.0
    }
}

/// Why a URL cannot be used. It never contains credentials.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum OptionsError {
    /// It is not a PostgreSQL URL.
    #[error("materialize.url is not a URL of the form postgres://user@host:6875/database")]
    Url,
    /// An option is unknown or has an invalid value.
    #[error("{} in materialize.url is unknown or invalid", .name.as_deref().unwrap_or("an option"))]
    Option {
        /// Its name, unless that could be part of a password.
        name: Option<String>,
    },
    /// `sslmode` is invalid.
    #[error("materialize.url: {}", Problem::SslMode)]
    SslMode,
    /// This `sslmode` needs `sslrootcert`.
    #[error("materialize.url: {}", Problem::AnyHost(.0))]
    AnyHost(&'static str),
    /// `sslrootcert` cannot be used.
    #[error("cannot use {path}, the sslrootcert of materialize.url: {reason}")]
    Roots {
        /// The file.
        path: String,
        /// What is wrong with it.
        reason: String,
    },
    /// The system has no trusted certificates.
    #[error("materialize.url: {}", Problem::NoSystemRoots)]
    NoSystemRoots,
    /// TLS could not be set up.
    #[error("TLS cannot be set up: {0}")]
    Tls(String),
    #[doc(hidden)]
    #[error("materialize.url: {0}")]
    Other(String),
}

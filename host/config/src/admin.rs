//! How operators reach a running process.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use mz_sink_message::Message;
use schemars::JsonSchema;
use serde::Deserialize;

use super::secrets;

/// How operators reach a running process. Its user can always do so, over a unix socket.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields, expecting = "a table")]
pub struct Admin {
    /// The address for the page, metrics, health and the API. Without it, there is only the socket.
    pub listen: Option<SocketAddr>,
    /// The unix socket. Default: one in a folder that only the user can use.
    pub socket: Option<PathBuf>,
    /// Names under which the address is reached, besides `localhost`.
    pub hosts: Vec<String>,
    /// Tokens of operators, by the name that the log has for them.
    pub tokens: BTreeMap<String, TokenSource>,
}

/// The certificate with which `serve` answers at `admin.listen`.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, expecting = "a table")]
#[non_exhaustive]
pub struct ServerTls {
    /// The certificate chain, in PEM.
    pub cert_file: PathBuf,
    /// Its private key, in PEM.
    pub key_file: PathBuf,
}

/// The source of a token. Set exactly one field.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields, expecting = "a table")]
pub struct TokenSource {
    /// An environment variable.
    pub env: Option<String>,
    /// A file.
    pub file: Option<PathBuf>,
}

impl TokenSource {
    /// Reads the token.
    ///
    /// # Errors
    /// A text that says what to do; it never holds the token.
    pub fn read(&self, env: &dyn Fn(&str) -> Option<String>) -> Result<String, Message> {
        match (&self.env, &self.file) {
            (Some(name), None) => secrets::from_env(name, env(name).as_ref()),
            (None, Some(file)) => secrets::from_file(file),
            _ => Err("set exactly one of env and file".into()),
        }
    }

    /// Makes the path relative to a folder.
    pub(super) fn start_at(&mut self, folder: &Path) {
        if let Some(file) = &mut self.file {
            *file = folder.join(&*file);
        }
    }
}

impl Admin {
    /// Makes all paths relative to a folder.
    pub(super) fn start_at(&mut self, folder: &Path) {
        for token in self.tokens.values_mut() {
            token.start_at(folder);
        }
        if let Some(socket) = &mut self.socket {
            *socket = folder.join(&*socket);
        }
    }
}

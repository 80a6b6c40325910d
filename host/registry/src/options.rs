//! The settings of a fetch.

use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use mz_sink_message::Message;
use url::{Host, Url};

use crate::signature::PublicKey;

/// Says whether a registry may lead to an address.
pub type MayReach = Arc<dyn Fn(IpAddr) -> bool + Send + Sync>;

/// What to fetch, from where, and within which limits.
#[derive(Clone)]
pub struct Options {
    /// The host of the registry, with its port if it has one.
    pub registry: String,
    /// The name in the registry, such as `acme/orders-sink`.
    pub repository: String,
    /// The digest of the manifest: `sha256:` and 64 hex digits.
    pub digest: String,
    /// Who asks, if the registry wants to know.
    pub login: Option<Login>,
    /// Only what this key has signed is fetched.
    pub public_key: Option<PublicKey>,
    /// A file with authorities (PEM) that are trusted beside those of the system.
    pub certificates: Option<PathBuf>,
    /// Where the registry may lead. It may itself be anywhere.
    pub may_reach: MayReach,
    /// The folder for everything that was fetched.
    pub folder: PathBuf,
    /// Its size in bytes. The least recently used files are removed first.
    pub folder_size: u64,
    /// The longest component, in bytes.
    pub component_size: u64,
    /// How long everything may take.
    pub timeout: Duration,
}

/// An HTTP proxy.
#[derive(Clone)]
pub struct Proxy {
    /// Its URL, with the user and password if it needs them.
    pub url: Url,
    /// Whether requests to a host use it.
    pub applies_to: Arc<dyn Fn(&Host) -> bool + Send + Sync>,
}

/// A user of a registry.
#[derive(Clone)]
pub struct Login {
    /// The name.
    pub username: String,
    /// Reads the password. It is called only if the registry asks for it, and may block.
    pub password: Arc<dyn Fn() -> Result<String, Message> + Send + Sync>,
}

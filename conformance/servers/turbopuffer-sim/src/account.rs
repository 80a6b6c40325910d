//! Restrictions that depend on the customer's account, and that a test can change at any time.

use crate::error::{Refusal, Result};

/// What an API key may do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Permission {
    /// Query namespaces, and read their schema and metadata.
    Read,
    /// Write, configure and delete namespaces.
    Write,
    /// List namespaces.
    List,
}

/// The restrictions of all API keys.
#[derive(Clone, Debug)]
pub struct Account {
    /// Other requests get 403.
    pub permissions: Vec<Permission>,
    /// The maximum number of rows that one write embeds. Rows that have their vectors do not count.
    pub embedded_rows: usize,
    /// The token rate, in bytes of text. A write that embeds more can never succeed, and gets 429.
    pub embedded_bytes: usize,
    /// A write that contains one of these strings gets 400, with a message that quotes it. This stands for
    /// rules of the real service that are not documented.
    pub invalid_values: Vec<String>,
}

impl Default for Account {
    fn default() -> Self {
        Self {
            permissions: vec![Permission::Read, Permission::Write, Permission::List],
            embedded_rows: 256,
            embedded_bytes: usize::MAX,
            invalid_values: Vec::new(),
        }
    }
}

impl Account {
    pub(crate) fn require(&self, permission: Permission) -> Result<()> {
        if self.permissions.contains(&permission) {
            return Ok(());
        }
        Err(Refusal::new(403, "the API key is not permitted to do this"))
    }

    pub(crate) fn check_values(&self, body: &[u8]) -> Result<()> {
        let is_in_body = |value: &&String| String::from_utf8_lossy(body).contains(value.as_str());
        match self.invalid_values.iter().find(is_in_body) {
            Some(value) => Err(Refusal::bad(format_args!("invalid value: {value}"))),
            None => Ok(()),
        }
    }
}

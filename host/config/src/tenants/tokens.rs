//! Which tokens the files of tenants name.

use std::path::Path;

use serde::Deserialize;
use toml::de::{DeTable, ValueDeserializer};

use super::files::File;
use crate::admin::TokenSource;
use crate::expand::expand;
use crate::shape;

/// The scope of a tenant's token.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TokenKind {
    /// `status_token`.
    Status,
    /// `deploy_token`.
    Deploy,
    /// `recovery_token`.
    Recovery,
}

impl TokenKind {
    /// The name of its setting.
    pub fn setting(self) -> &'static str {
        match self {
            Self::Status => "status_token",
            Self::Deploy => "deploy_token",
            Self::Recovery => "recovery_token",
        }
    }
}

/// A token in a tenant's file.
#[derive(Clone, Debug)]
pub struct TenantToken {
    /// The name of the tenant.
    pub tenant: String,
    /// The setting that names the token.
    pub kind: TokenKind,
    /// Where the token is read from.
    pub source: TokenSource,
}

/// The tokens of a file, even if it has errors. Such a token does not work, but its tenant still
/// holds it, so it must not work for another tenant either.
pub(super) fn named_in(file: &File, env: &dyn Fn(&str) -> Option<String>) -> Vec<TenantToken> {
    let is_toml = |text: &&str| shape::check(text).is_ok() && DeTable::parse(text).is_ok();
    // A syntax error would hide the lines after it.
    let text = if is_toml(&file.text.as_str()) {
        file.text.clone()
    } else {
        let lines: Vec<_> = file.text.lines().filter(is_toml).collect();
        lines.join("\n")
    };
    let folder = file.path.parent().unwrap_or(Path::new(""));
    let mut table = DeTable::parse_recoverable(&text).0.into_inner();
    // Reading the tenant reports this error.
    let _ = expand(&mut table, folder, env);
    let token = |kind: TokenKind| {
        let value = ValueDeserializer::from(table.remove(kind.setting())?);
        let mut source = TokenSource::deserialize(value).ok()?;
        source.start_at(folder);
        let tenant = file.name.clone();
        Some(TenantToken {
            tenant,
            kind,
            source,
        })
    };
    let kinds = [TokenKind::Status, TokenKind::Deploy, TokenKind::Recovery];
    kinds.into_iter().filter_map(token).collect()
}

//! Who may do what.

use std::sync::{Arc, PoisonError, RwLock};

use axum::http::{HeaderMap, header};
use mz_sink_message::Message;
use sha2::{Digest, Sha256};
use subtle::ConstantTimeEq;

use crate::record::Name;

/// A shorter token could be guessed.
const SHORTEST: usize = 16;

/// Which sinks somebody may see.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Scope {
    /// All of them, and change them.
    Operator,
    /// Those of a tenant. Only a [deploy token](Token::deploying) may change them.
    Tenant(String),
}

impl Scope {
    /// Whether it has a sink.
    pub fn has(&self, name: &Name) -> bool {
        match self {
            Self::Operator => true,
            Self::Tenant(tenant) => *tenant == name.tenant,
        }
    }
}

/// Somebody who makes a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Caller {
    /// For the log.
    pub who: String,
    /// What they may see.
    pub scope: Scope,
    /// Whether they may change the sinks that they see.
    pub(crate) can_write: bool,
    /// Whether they may replay and discard dead letters, verify, repair and resnapshot.
    pub(crate) can_recover: bool,
    /// Of their token; `None` for the user of the process.
    pub(crate) digest: Option<[u8; 32]>,
}

/// A token that cannot be used.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}", self.message())]
pub struct WeakToken;

impl WeakToken {
    /// Returns the problem and its remedy.
    pub fn message(self) -> Message {
        Message::new(format!(
            "has fewer than {SHORTEST} characters and could be guessed"
        ))
        .advise("generate one with `openssl rand -hex 32`")
    }
}

/// What somebody shows to be let in. Only its digest is kept.
#[derive(Clone)]
pub struct Token {
    /// The identity and the rights that the token confers.
    caller: Caller,
    digest: [u8; 32],
}

impl std::fmt::Debug for Token {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Token({})", self.caller.who)
    }
}

impl Token {
    /// A token of `who`.
    ///
    /// # Errors
    /// When it is too short.
    pub fn new(who: impl Into<String>, scope: Scope, value: &str) -> Result<Self, WeakToken> {
        if value.len() < SHORTEST {
            return Err(WeakToken);
        }
        let digest: [u8; 32] = Sha256::digest(value).into();
        let caller = Caller {
            who: who.into(),
            can_write: scope == Scope::Operator,
            can_recover: scope == Scope::Operator,
            scope,
            digest: Some(digest),
        };
        Ok(Self { caller, digest })
    }

    /// Lets a tenant's token deploy, remove, pause, resume and restart its sinks.
    #[must_use]
    pub fn deploying(mut self) -> Self {
        self.caller.can_write = true;
        self
    }

    /// Lets a tenant's token work with its sinks' dead letters, and verify and resnapshot them.
    #[must_use]
    pub fn recovering(mut self) -> Self {
        self.caller.can_recover = true;
        self
    }

    /// Whether both have the same value.
    pub fn collides_with(&self, other: &Self) -> bool {
        self.digest == other.digest
    }
}

/// Who may do what. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct Access(Arc<RwLock<Vec<Token>>>);

impl Access {
    /// Replaces all tokens.
    pub fn set(&self, tokens: Vec<Token>) {
        *self.0.write().unwrap_or_else(PoisonError::into_inner) = tokens;
    }

    /// Whose token a request has. The time does not depend on which token is how nearly right.
    pub(crate) fn caller(&self, headers: &HeaderMap) -> Option<Caller> {
        let given = headers.get(header::AUTHORIZATION)?.as_bytes();
        let (scheme, given) = given.split_at_checked(7)?;
        if !scheme.eq_ignore_ascii_case(b"bearer ") {
            return None;
        }
        let digest: [u8; 32] = Sha256::digest(given).into();
        let tokens = self.0.read().unwrap_or_else(PoisonError::into_inner);
        let mut found = None;
        for token in tokens.iter() {
            if bool::from(token.digest.ct_eq(&digest)) {
                found = Some(token);
            }
        }
        found.map(|token| token.caller.clone())
    }

    /// Whether the token of a caller still counts. It may have been replaced since the request.
    pub(crate) fn knows(&self, caller: &Caller) -> bool {
        let tokens = self.0.read().unwrap_or_else(PoisonError::into_inner);
        caller.digest.is_none_or(|digest| {
            tokens
                .iter()
                .any(|token| token.digest == digest && token.caller.scope == caller.scope)
        })
    }
}

/// Whether a request names the process itself as its host. A page of another origin can make a browser
/// send requests to this machine under a name of its own (DNS rebinding), but not under an address.
pub(crate) fn is_own_host(headers: &HeaderMap, names: &[String]) -> bool {
    let Some(host) = headers
        .get(header::HOST)
        .and_then(|host| host.to_str().ok())
    else {
        return false;
    };
    let name = match host.strip_prefix('[') {
        Some(rest) => rest.split(']').next(),
        None => host.split(':').next(),
    };
    let name = name.unwrap_or_default();
    let is_address = name.parse::<std::net::IpAddr>().is_ok();
    let is_named = || names.iter().any(|own| own.eq_ignore_ascii_case(name));
    is_address || name.eq_ignore_ascii_case("localhost") || is_named()
}

/// Whether a request comes from a page of another origin. Browsers say so, and others need not.
pub(crate) fn is_cross_site(headers: &HeaderMap) -> bool {
    let text = |name| {
        headers
            .get(name)
            .and_then(|value: &axum::http::HeaderValue| value.to_str().ok())
    };
    if matches!(text("sec-fetch-site"), Some("cross-site" | "same-site")) {
        return true;
    }
    let Some(origin) = text("origin") else {
        return false;
    };
    let of_origin = origin.split_once("://").map(|(_, host)| host);
    of_origin.is_none_or(|host| text("host").is_none_or(|own| !own.eq_ignore_ascii_case(host)))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use axum::http::HeaderName;

    fn headers(pairs: &[(&str, &str)]) -> HeaderMap {
        let pairs = pairs.iter();
        pairs
            .map(|(name, value)| {
                let name = HeaderName::try_from(*name).unwrap();
                (name, value.parse().unwrap())
            })
            .collect()
    }

    #[test]
    fn a_token_opens_what_it_is_for() {
        let access = Access::default();
        let of = |who: &str, scope| Token::new(who, scope, &format!("{who}-0123456789abcdef"));
        let tenant = Scope::Tenant("acme".into());
        access.set(vec![
            of("ops", Scope::Operator).unwrap(),
            of("acme", tenant.clone()).unwrap(),
        ]);
        let who = |value: &str| access.caller(&headers(&[("authorization", value)]));
        let ops = who("Bearer ops-0123456789abcdef").unwrap();
        assert_eq!((ops.who.as_str(), ops.scope), ("ops", Scope::Operator));
        assert_eq!(who("bearer acme-0123456789abcdef").unwrap().scope, tenant);
        for wrong in [
            "",
            "Bearer",
            "Bearer ",
            "Bearer ops-0123456789abcde",
            "Bearer ops-0123456789abcdef ",
            "Basic ops-0123456789abcdef",
            "ops-0123456789abcdef",
        ] {
            assert_eq!(who(wrong), None, "{wrong}");
        }
        assert_eq!(access.caller(&HeaderMap::new()), None);
        assert!(Token::new("a", Scope::Operator, "0123456789abcde").is_err());
    }

    #[test]
    fn only_own_names_and_addresses_are_accepted_as_the_host() {
        let own = ["sinks.example.com".to_owned()];
        for (host, expected) in [
            ("localhost:6880", true),
            ("127.0.0.1:6880", true),
            ("[::1]:6880", true),
            ("10.0.0.7:6880", true),
            ("Sinks.example.com", true),
            ("evil.example:6880", false),
            ("localhost.evil.example", false),
            ("127.0.0.1.evil.example", false),
            ("", false),
        ] {
            assert_eq!(
                is_own_host(&headers(&[("host", host)]), &own),
                expected,
                "{host}"
            );
        }
        assert!(!is_own_host(&HeaderMap::new(), &own));
    }

    #[test]
    fn a_page_of_another_origin_is_known_by_what_its_browser_says() {
        let host = ("host", "localhost:6880");
        for (header, expected) in [
            (("accept", "*/*"), false),
            (("origin", "http://localhost:6880"), false),
            (("origin", "http://localhost:1"), true),
            (("origin", "null"), true),
            (("sec-fetch-site", "same-origin"), false),
            (("sec-fetch-site", "cross-site"), true),
        ] {
            assert_eq!(
                is_cross_site(&headers(&[host, header])),
                expected,
                "{header:?}"
            );
        }
    }
}

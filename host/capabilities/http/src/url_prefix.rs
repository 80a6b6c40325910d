//! URL prefixes that an operator names: parsed once, matched exactly, and none by default.
//!
//! | entry | stands for |
//! | --- | --- |
//! | `https://api.example.com` | that scheme, host and port 443, every path |
//! | `https://api.example.com:8443` | port 8443 instead |
//! | `https://api.example.com/v2/` | paths that begin with `/v2/`, and `/v2` itself |
//! | `http://127.0.0.1:8080` | that address, although it is not a public one |
//! | `http://localhost:8080` | that name, and the loopback addresses it stands for |
//!
//! An entry with a path never matches a URL that some server could read as another path: see
//! [`reading`]. There are no wildcards, and an entry has no user, query or fragment.

use mz_sink_message::Message;
use mz_sink_message::redact::without_tokens;
use url::{Origin, Url};

use super::config_error::PolicyError;
use super::reading;

/// One entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct UrlPrefix {
    /// As the operator has written it.
    pub(super) text: String,
    /// The server.
    pub(super) origin: Origin,
    /// Empty for every path.
    path: String,
}

impl UrlPrefix {
    pub(super) fn parse(field: &str, text: &str) -> Result<Self, PolicyError> {
        let bad = |reason: Message| PolicyError::Entry {
            field: field.into(),
            // A user or a query could hold something secret.
            entry: if text.contains(['@', '?']) {
                "...".into()
            } else {
                without_tokens(text)
            },
            reason,
        };
        let url = reading::read(text).map_err(bad)?;
        if url.query().is_some() {
            return Err(bad("has a query".into()));
        }
        if text.contains('*') {
            return Err(bad("has a wildcard".into()));
        }
        if !reading::stays_below(url.path()) {
            return Err(bad(
                "has a path that servers may interpret differently".into()
            ));
        }
        Ok(Self {
            text: text.into(),
            origin: url.origin(),
            path: url.path().trim_end_matches('/').into(),
        })
    }

    /// Whether the URL matches this prefix.
    pub(super) fn covers(&self, url: &Url) -> bool {
        self.rest(url).is_some()
    }

    /// The URL's path after this prefix, or `None` if it does not match.
    pub(super) fn rest<'a>(&self, url: &'a Url) -> Option<&'a str> {
        let rest = url.path().strip_prefix(&self.path)?;
        let path_fits = rest.is_empty() || rest.starts_with('/');
        let is_below = || self.path.is_empty() || reading::stays_below(url.path());
        (url.origin() == self.origin && path_fits && is_below()).then_some(rest)
    }
}

/// A list of entries, such as `hosts` of a secret.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct UrlPrefixes(Vec<UrlPrefix>);

impl UrlPrefixes {
    pub(super) fn parse(field: &str, entries: &[String]) -> Result<Self, PolicyError> {
        let places = entries.iter().map(|text| UrlPrefix::parse(field, text));
        places.collect::<Result<_, _>>().map(Self)
    }

    /// Whether the URL matches any of the prefixes.
    pub(super) fn cover(&self, url: &Url) -> bool {
        self.0.iter().any(|place| place.covers(url))
    }

    /// Whether any of the prefixes has the origin `server`, whatever its path.
    pub(super) fn reach(&self, server: &Origin) -> bool {
        self.0.iter().any(|place| place.origin == *server)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_grants_exactly_its_scheme_host_port_and_path() {
        let place = UrlPrefix::parse("f", "https://api.example.com/v2/").unwrap();
        let covers = |url: &str| reading::read(url).is_ok_and(|url| place.covers(&url));
        for url in [
            "https://api.example.com/v2/x",
            "https://api.example.com:443/v2",
            "https://API.example.com/v2/x?y=/v3",
            "https://api.example.com/v2/a%2Fb..c",
        ] {
            assert!(covers(url), "{url}");
        }
        for url in [
            "http://api.example.com/v2/x",
            "https://api.example.com:8443/v2/x",
            "https://api.example.com/v22",
            "https://api.example.com/V2/x",
            "https://api.example.com//v2/x",
            "https://api.example.com/%762/x",
            "https://api.example.com/v2;/x",
            "https://api.example.com/v2/../v3",
            "https://api.example.com/v2/%2e%2e/v3",
            "https://api.example.com/v2/..%2Fv3",
            "https://api.example.com/v2/x%2f%2e.%5cv3",
            "https://evil.api.example.com/v2/x",
            "https://api.example.com.evil.com/v2/x",
            "https://api.example.com./v2/x",
        ] {
            assert!(!covers(url), "{url}");
        }
    }

    #[test]
    fn entries_of_other_forms_are_refused() {
        for entry in [
            "",
            "api.example.com",
            "ftp://x",
            "https://",
            "https://u:p@x",
            "https://x?y",
            "https://x#y",
            "https://*.example.com",
            "https://x/*",
            "https://x/a/../b",
            "https://x/a/..;/b",
        ] {
            let refused = UrlPrefix::parse("f", entry).unwrap_err().to_string();
            assert!(refused.starts_with("f: ") && !refused.contains("u:p"));
        }
    }
}

//! Which headers a sink may set.
//!
//! | header | who sets it |
//! | --- | --- |
//! | those that frame a message, route it or say who has sent it | the host alone |
//! | those that describe the content, or what the sink wants back | the sink |
//! | the header of a secret or of a signature | the host, when the sink asks for it |
//! | all others | the sink, if `headers` in an entry of `grants.http` has them |

use std::borrow::Cow;

use http::HeaderName;
use http::header::RANGE;
use mz_sink_message::Message;

/// Headers that only the host may set, because servers and proxies act on them. So are those that
/// begin with [`OF_HOST_BEGIN`] or contain one of [`OF_HOST_PARTS`]. `accept-encoding` is here
/// because the host must decode responses to mask secrets.
const OF_HOST: [&str; 19] = [
    "accept-encoding",
    "connection",
    "content-length",
    "expect",
    "host",
    "http2-settings",
    "keep-alive",
    "max-forwards",
    "te",
    "trailer",
    "transfer-encoding",
    "upgrade",
    "via",
    "x-host",
    "x-http-method",
    "x-http-method-override",
    "x-method-override",
    "x-real-ip",
    "x-rewrite-url",
];

// Proxies use these headers to tell a server about the original client and request.

const OF_HOST_BEGIN: [&str; 3] = ["proxy-", "x-envoy-", "x-ssl-"];

const OF_HOST_PARTS: [&str; 8] = [
    "client-ip",
    "connecting-ip",
    "forwarded",
    "original-",
    "remote-addr",
    "remote-ip",
    "remote-user",
    "ssl-client",
];

/// What every sink may set. `range` is not here: with it, a sink could read a response in parts that
/// are too short for the host to find a secret in them.
const USUAL: [&str; 26] = [
    "accept",
    "accept-language",
    "authorization",
    "cache-control",
    "content-digest",
    "content-disposition",
    "content-encoding",
    "content-language",
    "content-md5",
    "content-type",
    "date",
    "digest",
    "idempotency-key",
    "if-match",
    "if-modified-since",
    "if-none-match",
    "if-unmodified-since",
    "pragma",
    "prefer",
    "repr-digest",
    "traceparent",
    "tracestate",
    "user-agent",
    "webhook-id",
    "x-api-key",
    "x-request-id",
];

/// Whether only the host may set this header.
pub(super) fn is_of_host(name: &HeaderName) -> bool {
    // Many servers treat `_` and `-` in header names alike.
    let name = match name.as_str().contains('_') {
        true => Cow::Owned(name.as_str().replace('_', "-")),
        false => Cow::Borrowed(name.as_str()),
    };
    OF_HOST.contains(&&*name)
        || OF_HOST_BEGIN.iter().any(|begin| name.starts_with(begin))
        || OF_HOST_PARTS.iter().any(|part| name.contains(part))
}

/// Whether every sink may set this header.
pub(super) fn is_usual(name: &HeaderName) -> bool {
    USUAL.contains(&name.as_str())
}

/// Parses a header name from the configuration, and rejects those that only the host may set.
///
/// # Errors
/// What is wrong with it.
pub(super) fn configured(name: &str) -> Result<HeaderName, Message> {
    let header = HeaderName::from_bytes(name.as_bytes())
        .map_err(|_| format!("{name:?} is not a valid header name"))?;
    if is_of_host(&header) {
        return Err(Message::new(format!(
            "the header {header} controls how a request is sent, so it cannot carry other data"
        ))
        .advise("use a different header"));
    }
    Ok(header)
}

/// Headers that an operator grants: one name, or all names with a prefix.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Pattern {
    One(HeaderName),
    Begin(String),
}

impl Pattern {
    /// Reads a name such as `x-tenant` or `x-amz-*`.
    ///
    /// # Errors
    /// What is wrong with it.
    pub(super) fn parse(text: &str) -> Result<Self, Message> {
        let begin = text.strip_suffix('*');
        // Append a letter so that a prefix, even an empty one, can be validated as a name.
        let name = begin.map_or(text.to_owned(), |begin| format!("{begin}a"));
        let is_name = !name.contains('*') && HeaderName::from_bytes(name.as_bytes()).is_ok();
        match begin {
            _ if !is_name => Err(Message::new(format!("{text:?} is not a valid header name"))
                .advise("use a name, or a prefix such as \"x-amz-*\"")),
            None => configured(text).map(Self::One),
            Some(begin) => Ok(Self::Begin(begin.to_ascii_lowercase())),
        }
    }

    /// Whether `name` matches. A prefix never matches `range`, which can defeat secret masking.
    pub(super) fn fits(&self, name: &HeaderName) -> bool {
        match self {
            Self::One(one) => one == name,
            Self::Begin(begin) => name != RANGE && name.as_str().starts_with(begin),
        }
    }
}

/// As the operator writes it.
impl std::fmt::Display for Pattern {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::One(name) => write!(f, "{name}"),
            Self::Begin(begin) => write!(f, "{begin}*"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(text: &str) -> HeaderName {
        HeaderName::from_bytes(text.as_bytes()).unwrap()
    }

    #[test]
    fn what_routes_a_request_is_of_the_host_in_every_spelling() {
        for of_host in [
            "Host",
            "X-Forwarded-For",
            "x_forwarded_host",
            "X-HTTP_Method-Override",
            "proxy-authorization",
            "forwarded",
            "true-client-ip",
            "cf-connecting-ip",
            "x-cluster-client-ip",
            "client-ip",
            "x-forwarded",
            "x-original-url",
            "x-remote-user",
            "x-ssl-client-cert",
            "x-ssl-verified",
            "x-envoy-original-path",
        ] {
            let of_host = name(of_host);
            assert!(is_of_host(&of_host) && !is_usual(&of_host));
        }
        assert!(USUAL.iter().all(|usual| !is_of_host(&name(usual))));
        assert!(!is_of_host(&name("range")) && !is_usual(&name("range")));
    }

    #[test]
    fn a_pattern_is_a_name_or_a_beginning() {
        let fits =
            |pattern: &str, header: &str| Pattern::parse(pattern).unwrap().fits(&name(header));
        assert!(fits("X-Tenant", "x-tenant") && !fits("x-tenant", "x-tenant-2"));
        assert!(fits("X-Amz-*", "x-amz-target") && !fits("x-amz-*", "x-am"));
        assert!(fits("*", "anything") && !fits("*", "range") && fits("Range", "range"));
        for (pattern, says) in [
            ("", "is not a valid header name"),
            ("two words", "is not a valid header name"),
            ("x-*-y", "is not a valid header name"),
            ("x-*-*", "is not a valid header name"),
            ("two words*", "is not a valid header name"),
            ("Host", "the header host controls"),
        ] {
            let error = Pattern::parse(pattern).unwrap_err();
            assert!(error.to_string().contains(says), "{error}");
        }
    }
}

//! Hides what may be secret in text that reaches a terminal or a log.

/// The placeholder that is shown instead of a value that may be secret.
pub const HIDDEN: &str = "HIDDEN";

/// Reduces a URL to its origin, followed by `/HIDDEN` if it has a path, a query or a fragment. Any
/// part of those can be a token, as in the URL of a webhook. The URL need not be valid.
pub fn without_tokens(url: &str) -> String {
    let (scheme, rest) = match url.split_once("://") {
        Some((scheme, rest)) if !scheme.contains(['/', '?', '@']) => (format!("{scheme}://"), rest),
        _ => (String::new(), url),
    };
    let (authority, tail) = rest.split_at(rest.find(['/', '\\', '?', '#']).unwrap_or(rest.len()));
    let host = authority.rsplit('@').next().unwrap_or_default();
    if matches!(tail, "" | "/") {
        format!("{scheme}{host}{tail}")
    } else {
        format!("{scheme}{host}/{HIDDEN}")
    }
}

/// Whether an HTTP URL has a path or a query, and so may contain a token.
pub fn may_have_token(url: &str) -> bool {
    let is_http = ["http://", "https://"].iter().any(|scheme| {
        let start = url.get(..scheme.len());
        start.is_some_and(|start| start.eq_ignore_ascii_case(scheme))
    });
    is_http && without_tokens(url).ends_with(&format!("/{HIDDEN}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_origin_of_a_url_is_shown() {
        for (url, shown) in [
            ("https://h/catch/123456/3q7lm2v", "https://h/HIDDEN"),
            ("https://h:8443/abc", "https://h:8443/HIDDEN"),
            ("https://h?key=abc", "https://h/HIDDEN"),
            ("https://h/#abc", "https://h/HIDDEN"),
            ("https://h\\abc", "https://h/HIDDEN"),
            ("https://user:abc@h", "https://h"),
            ("h/abc?next=https://other", "h/HIDDEN"),
            ("http://[::1]:80/", "http://[::1]:80/"),
        ] {
            assert_eq!(without_tokens(url), shown);
        }
    }

    #[test]
    fn only_an_http_url_with_a_path_or_query_may_have_a_token() {
        for (url, expected) in [
            ("https://h/a", true),
            ("HTTP://h?a", true),
            ("https://h/", false),
            ("postgres://h/database", false),
        ] {
            assert_eq!(may_have_token(url), expected, "{url}");
        }
    }
}

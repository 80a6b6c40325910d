//! Parses the URL of a request, and rejects ambiguous URLs.
//!
//! Parsers disagree about unusual URLs: where the host ends, which address a number stands for, and
//! where `..` leads. Such URLs are refused. Any other is normalized once, and that same string is
//! both checked against the grants and sent.

use mz_sink_config::parse_url;
use mz_sink_message::Message;
use percent_encoding::percent_decode_str;
use url::{Position, Url};

/// The most rounds of percent-decoding before a path is refused. Each proxy may decode it again.
const ROUNDS: usize = 4;

/// Reads a URL with `http` or `https`.
///
/// # Errors
/// What is wrong with it. The text has nothing of the path, which may have values of rows.
pub(super) fn read(text: &str) -> Result<Url, Message> {
    let wrong = |reason: Message| Err(reason);
    let is_http = |scheme: &str| {
        ["http", "https"]
            .iter()
            .any(|s| scheme.eq_ignore_ascii_case(s))
    };
    let Some((_, rest)) = text.split_once("://").filter(|(scheme, _)| is_http(scheme)) else {
        return wrong("does not begin with http:// or https://".into());
    };
    let (host, rest) = rest.split_at(rest.find(['/', '?', '#']).unwrap_or(rest.len()));
    if host.contains('@') {
        return wrong(
            Message::new("contains user credentials").advise("use a header with a secret"),
        );
    }
    let path = rest.split('?').next().unwrap_or_default();
    if rest.contains(char::is_control) || path.contains('\\') {
        return wrong(
            Message::new("has a control character or a backslash").advise("percent-encode it"),
        );
    }
    if rest.contains('#') {
        return wrong(
            Message::new("has a fragment, which is never sent to the server")
                .advise("encode # as %23"),
        );
    }
    let url = parse_url(text).map_err(|error| error.message())?;
    let read_host = url.host_str().unwrap_or_default();
    let port = url.port_or_known_default().unwrap_or_default();
    let is_same = |other: &str| host.eq_ignore_ascii_case(other);
    let is_normalized = is_same(&url[Position::BeforeHost..Position::AfterPort]);
    if !is_normalized && !is_same(read_host) && !is_same(&format!("{read_host}:{port}")) {
        return Err(Message::new(format!(
            "has an ambiguous host, which not every parser reads as {read_host}"
        ))
        .advise("use that form"));
    }
    // The first slash can be left out.
    let rest = rest.strip_prefix('/').unwrap_or(rest);
    let sent = &url[Position::BeforePath..][1..];
    if rest != sent && !percent_decode_str(rest).eq(percent_decode_str(sent)) {
        return wrong(
            Message::new("has a dot segment in its path, or a trailing space")
                .advise("use the normalized URL"),
        );
    }
    Ok(url)
}

/// Whether no server can find a `..` segment or an early end in `path`, however often it decodes
/// the path and whichever separators it accepts. Only such a path surely stays below a granted
/// prefix.
pub(super) fn stays_below(path: &str) -> bool {
    let mut escapes = path.split('%').skip(1);
    let is_escape = |rest: &str| {
        let digits = rest.as_bytes().get(..2);
        digits.is_some_and(|digits| digits.iter().all(u8::is_ascii_hexdigit))
    };
    if !escapes.all(is_escape) {
        return false;
    }
    let mut path = path.to_owned();
    for _ in 0..ROUNDS {
        // Some servers read %C0%AE as a dot, which is not UTF-8.
        let Ok(decoded) = percent_decode_str(&path).decode_utf8() else {
            return false;
        };
        if decoded == path {
            let is_cut = path.contains(|c: char| c.is_control() || is_backslash(c));
            return !is_cut && !path.split(ends_segment).any(is_dots);
        }
        path = decoded.into_owned();
    }
    false
}

/// Whether a server may read `segment` as `.` or `..`. Some servers ignore everything after a
/// semicolon, and trailing spaces and dots.
fn is_dots(segment: &str) -> bool {
    let name = segment.split(';').next().unwrap_or_default();
    name.contains(is_dot) && name.chars().all(|c| is_dot(c) || c.is_whitespace())
}

// Includes Unicode look-alikes, which some servers normalize to a dot.

fn is_dot(c: char) -> bool {
    matches!(c, '.' | '\u{2024}'..='\u{2026}' | '\u{ff0e}')
}

fn ends_segment(c: char) -> bool {
    let is_slash = matches!(c, '/' | '\u{2044}' | '\u{2215}' | '\u{ff0f}');
    // Once decoded, `?`, `#` and their look-alikes begin a query or a fragment.
    is_slash || matches!(c, '?' | '#' | '\u{ff1f}' | '\u{ff03}')
}

fn is_backslash(c: char) -> bool {
    matches!(c, '\\' | '\u{2216}' | '\u{ff3c}')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_has_one_meaning_is_normalised() {
        for (text, expected) in [
            ("https://a.example", "https://a.example/"),
            ("HTTPS://A.example:443/x", "https://a.example/x"),
            ("http://127.0.0.1:8080?q=\\", "http://127.0.0.1:8080/?q=\\"),
            ("http://[::1]:1//a//", "http://[::1]:1//a//"),
            ("http://a.example/a b/é", "http://a.example/a%20b/%C3%A9"),
            ("http://a.example/a%2Fb/..c", "http://a.example/a%2Fb/..c"),
        ] {
            assert_eq!(read(text).as_ref().map(Url::as_str), Ok(expected));
        }
    }

    #[test]
    fn what_others_read_differently_is_refused() {
        for (text, says) in [
            ("a.example", "does not begin"),
            (" http://a.example", "does not begin"),
            ("ftp://a.example", "does not begin"),
            ("http:/a.example", "does not begin"),
            ("http:///a.example", "reads as a.example"),
            ("http://", "is not valid"),
            ("http://u:p@a.example", "user credentials"),
            ("http://a.example\\@b.example", "user credentials"),
            ("http://a.example#@b.example", "a fragment"),
            ("http://2130706433/", "reads as 127.0.0.1"),
            ("http://0x7f.1/", "reads as 127.0.0.1"),
            ("http://bücher.example/", "reads as xn--bcher-kva.example"),
            ("http://a.exa\tmple/", "reads as a.example"),
            ("http://a.example:080/", "reads as a.example"),
            ("http://a.example\\b", "reads as a.example"),
            ("http://a.example/\n", "a control character"),
            ("http://a.example/..\\b", "a backslash"),
            ("http://a.example/a/../b", "a dot segment"),
            ("http://a.example/a/%2e%2E/b", "a dot segment"),
            ("http://a.example/a/.", "a dot segment"),
            ("http://a.example/?q=a ", "a trailing space"),
        ] {
            let reason = read(text).unwrap_err();
            assert!(reason.to_string().contains(says), "{text:?}: {reason}");
        }
    }

    #[test]
    fn a_path_that_some_server_would_leave_is_found() {
        for path in [
            "/a/b",
            "/a//b",
            "/a/b..c/.d/e.",
            "/a/b%2Fc%20d/%C3%A9",
            "/a/100%25/;x",
            "/a/what%3F/%23c..",
            "/a/b%25252Fc",
        ] {
            assert!(stays_below(path), "{path}");
        }
        for path in [
            "/a/%2e./b",
            "/a/..%2Fb",
            "/a/b%2f%2e.%5cb",
            "/a/..;/b",
            "/a/..;x=1/b",
            "/a/..%3fb",
            "/a/..%23/b",
            "/a/b/%2e%2e%253F",
            "/a/%2e%2e%20/b",
            "/a/%252e%252E/b",
            "/a/%25252e%25252e/b",
            "/a/%2525252525252e",
            "/a/b%00",
            "/a/b%0A",
            "/a/%5c..%5cb",
            "/a/%c0%ae%c0%ae/b",
            "/a/%u002e%u002e/b",
            "/a/%",
            "/a/%EF%BC%8E%EF%BC%8E/b",
            "/a/..%EF%BC%8Fb",
            "/a/%E2%80%A5/b",
        ] {
            assert!(!stays_below(path), "{path}");
        }
    }
}

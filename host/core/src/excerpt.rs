//! Bounds the text that callers and servers supply, before it is logged, stored or returned.

use std::borrow::Cow;

/// The most bytes of a server's error, and of an error response of the admin API.
pub const MAX_ERROR: usize = 4 << 10;

/// The most bytes of any message or log field. It has room for the backtrace of a component.
pub const MAX_MESSAGE: usize = 20 << 10;

/// Room for the note that replaces the middle.
const NOTE: usize = 48;

/// Cuts `text` to at most `max` bytes. It keeps the end, where a message has its advice.
pub fn excerpt(text: &str, max: usize) -> Cow<'_, str> {
    if text.len() <= max {
        return text.into();
    }
    let kept = max.saturating_sub(NOTE);
    let head = text.floor_char_boundary(kept - kept / 4);
    let tail = text.ceil_char_boundary(text.len() - kept / 4);
    let omitted = tail - head;
    format!(
        "{}...({omitted} bytes omitted)...{}",
        &text[..head],
        &text[tail..]
    )
    .into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::server_error::{ErrorKind, ServerError};

    #[test]
    fn long_text_keeps_its_start_and_its_advice() {
        assert_eq!(excerpt("short", 5), "short");
        let long = format!("cause {}; advice", "é€".repeat(100_000));
        for max in 100..110 {
            let cut = excerpt(&long, max);
            assert!(cut.len() <= max, "{cut}");
            assert!(
                cut.starts_with("cause é") && cut.ends_with("; advice"),
                "{cut}"
            );
            assert_eq!(excerpt(&cut, max), cut);
        }
    }

    #[test]
    fn a_servers_error_is_bounded() {
        let long = "x".repeat(1 << 20);
        let error = ServerError {
            kind: ErrorKind::Server,
            code: None,
            message: long.clone(),
            detail: Some(long.clone()),
            hint: Some(long),
        };
        assert!(error.to_string().len() <= MAX_ERROR);
    }
}

//! Limits the length of a URL before it is parsed, which can take far more memory than its text.

use mz_sink_message::Message;
use serde_json::Value;
use url::Url;

/// The longest URL, in bytes. The HTTP client cannot send a longer one.
const MAX_BYTES: usize = 64 << 10;

/// Why a text is not a usable URL. It reads as the predicate of a sentence, and never quotes the text.
#[derive(Debug, thiserror::Error)]
pub enum UrlError {
    /// The text has this many bytes, which is more than 64 KiB.
    #[error("{}", self.message())]
    TooLong(usize),
    /// The text cannot be parsed.
    #[error("is not valid: {0}")]
    Syntax(#[from] url::ParseError),
}

impl UrlError {
    /// Returns the problem and its remedy.
    pub fn message(&self) -> Message {
        match self {
            Self::TooLong(value) => Message::new(format!(
                "has {value} bytes, and the limit for a URL is {MAX_BYTES}"
            ))
            .advise("shorten it"),
            other => Message::new(other),
        }
    }
}

/// Parses a URL from a setting, a secret or a component.
///
/// # Errors
/// [`UrlError`].
pub fn parse_url(text: &str) -> Result<Url, UrlError> {
    check(text)?;
    Ok(Url::parse(text)?)
}

pub(crate) fn check(text: &str) -> Result<(), UrlError> {
    if text.len() > MAX_BYTES {
        return Err(UrlError::TooLong(text.len()));
    }
    Ok(())
}

/// Checks each setting below `field` whose name ends in `url` or `endpoint`. The error names that setting.
pub(crate) fn check_settings(field: &str, value: &Value) -> Result<(), (String, Message)> {
    match value {
        Value::String(text) if field.ends_with("url") || field.ends_with("endpoint") => {
            check(text).map_err(|error| (field.into(), error.message()))
        }
        Value::Array(values) => (values.iter().enumerate())
            .try_for_each(|(index, value)| check_settings(&format!("{field}[{index}]"), value)),
        Value::Object(settings) => settings
            .iter()
            .try_for_each(|(name, value)| check_settings(&format!("{field}.{name}"), value)),
        _ => Ok(()),
    }
}

//! Decides which values of the command line an advised command repeats, and refuses the placeholder
//! that stands for the others.
//!
//! Any text in `--set` can be a credential, so a value is hidden unless it is known to be harmless.

use mz_sink_config::{RequestQuota, deserialize_size, parse_duration};
use mz_sink_message::redact::{HIDDEN, may_have_token};
use reqwest::Url;

/// The placeholder in the note that explains `--set`.
pub const VALUE: &str = "VALUE";

/// Which values of `--set` are repeated. Tables, headers and bodies never are.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Disclosure {
    /// For the log: booleans, and the quantities in the host's settings.
    NoText,
    /// Also the other values of the host's settings. The component's settings are unknown.
    HostSettings,
    /// Also those of a built-in sink, which has credentials only in headers, bodies and URLs.
    BuiltinSettings,
}

/// The value of the option `id`, with [`HIDDEN`] in place of what may be secret.
pub fn without_secrets(id: &str, value: String, disclosure: Disclosure) -> String {
    match (id, value.split_once('=')) {
        ("set", Some((key, text))) if !key.contains(char::is_control) => {
            if is_repeated(key, text, disclosure) {
                format!("{key}={}", url_without_secrets(text.into()))
            } else {
                format!("{key}={HIDDEN}")
            }
        }
        _ if id == "set" || value.contains(char::is_control) => HIDDEN.into(),
        ("to" | "allow", _) => url_without_secrets(value),
        ("secret", _) => match value.split_once('@') {
            Some((source, url)) => format!("{source}@{}", url_without_secrets(url.into())),
            None => value,
        },
        _ => value,
    }
}

fn is_repeated(key: &str, value: &str, disclosure: Disclosure) -> bool {
    // A key can be quoted, and can then have escapes.
    let segments: Vec<_> = key
        .split(['.', '['])
        .map(|segment| segment.trim_matches([' ', '"', '\'']))
        .collect();
    let has = |names: &[&str]| segments.iter().any(|segment| names.contains(segment));
    let is_table = value.trim_start().starts_with(['{', '[']) && value.contains('{');
    // A connection string can also have the form `host=h password=p`.
    let is_connection_string = has(&["url"]) && !value.contains("://");
    if is_table
        || is_connection_string
        || has(&["headers", "body", "command", "template"])
        || key.contains('\\')
        || value.contains(char::is_control)
    {
        return false;
    }
    let is_of_host = !has(&["sink"]);
    value.parse::<bool>().is_ok()
        || match disclosure {
            Disclosure::NoText => is_of_host && is_quantity(value),
            Disclosure::HostSettings => is_of_host,
            Disclosure::BuiltinSettings => true,
        }
}

/// Whether `value` is a small number, or a duration, size or quota as the configuration writes it.
fn is_quantity(value: &str) -> bool {
    let text = value.trim_matches(['"', '\'']);
    let is_quota = |quota: &str| quota.parse::<RequestQuota>().is_ok();
    value.parse::<u32>().is_ok()
        || parse_duration(text).is_ok()
        || deserialize_size(serde_json::Value::from(text)).is_ok()
        || text.split(',').all(is_quota)
}

fn url_without_secrets(text: String) -> String {
    if !text.contains("://") {
        return text;
    }
    let Ok(mut url) = Url::parse(&text) else {
        return HIDDEN.into();
    };
    let has_password_query = url.query().is_some_and(|query| query.contains("password"));
    if may_have_token(url.as_str()) || has_password_query {
        return HIDDEN.into();
    }
    if url.password().is_some() && url.set_password(Some(HIDDEN)).is_ok() {
        return url.into();
    }
    text
}

/// The placeholder of our advice that is still in the value of the option `id`.
pub fn placeholder(id: &str, value: &str) -> Option<&'static str> {
    let value = match id {
        "set" => value.split_once('=').map_or(value, |(_, text)| text),
        "secret" => value.split_once('@').map_or(value, |(_, url)| url),
        _ => value,
    };
    let is_in_url =
        value.contains("://") && value.split([':', '@', '/', '"']).any(|part| part == HIDDEN);
    if value == HIDDEN || is_in_url {
        Some(HIDDEN)
    } else {
        (id == "set" && value == VALUE).then_some(VALUE)
    }
}

#[cfg(test)]
mod tests {
    use super::Disclosure::*;
    use super::*;

    #[test]
    fn a_value_is_repeated_only_where_it_is_known_to_be_harmless() {
        for (assignment, expected) in [
            (
                r#"sink.headers={authorization="Bearer {{secret:k}}",x-api-key="KEY"}"#,
                [false; 3],
            ),
            ("sink.delete.\"headers\".x=1", [false; 3]),
            ("sink.body=api_key=KEY", [false; 3]),
            ("sink.transforms= [{a='KEY'}]", [false; 3]),
            ("postgres.main.url=host=h password=KEY", [false; 3]),
            ("postgres.main.url=postgres://u:KEY@h", [false; 3]),
            ("KEY", [false; 3]),
            ("sink.schema=marts", [false, false, true]),
            ("sink.pin=1234", [false, false, true]),
            ("checkpoint.store=file:a", [false, true, true]),
            ("retry.attempts=3", [true; 3]),
            ("materialize.memory_budget=64MiB", [true; 3]),
            ("buffer.spill=\"1.5 GB\"", [true; 3]),
            ("verify.interval='1H 30min'", [true; 3]),
            ("limits.http_rate=60/min, 15000/day", [true; 3]),
            ("sink.pin=64MiB", [false, false, true]),
            ("grants.proxy.username=123456789012", [false, true, true]),
            ("grants.proxy.username=64MiBx", [false, true, true]),
            ("sink.a=true", [true; 3]),
        ] {
            for (disclosure, is_shown) in [NoText, HostSettings, BuiltinSettings]
                .into_iter()
                .zip(expected)
            {
                let shown = without_secrets("set", assignment.into(), disclosure);
                assert_eq!(shown == assignment, is_shown, "{shown}");
                assert!(!shown.contains("KEY"), "{shown}");
                assert_eq!(placeholder("set", &shown).is_none(), is_shown, "{shown}");
            }
        }
        assert_eq!(placeholder("set", "sink.a=\"HIDDEN\""), None);
    }
}

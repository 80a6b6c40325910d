//! Denied requests. The guest gets only a code, and the operator gets the details.

use mz_sink_message::redact::{HIDDEN, may_have_token, without_tokens};
use mz_sink_message::{Message, Part, assign_in, fill, text};

/// The denial code that a guest sees.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Denied {
    /// The server or the path is not granted.
    Place,
    /// The name of a granted server resolves to an address that is not allowed.
    Address,
    /// The method is not granted there.
    Method,
    /// A header is not granted there.
    Header,
    /// The secret may not be sent to this URL, or not in this form.
    Secret,
    /// No signing rule allows the requested signature.
    Signature,
}

/// Reveals nothing of the configuration, because the guest sees this string.
impl std::fmt::Display for Denied {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Place => "place",
            Self::Address => "address",
            Self::Method => "method",
            Self::Header => "header",
            Self::Secret => "secret",
            Self::Signature => "signature",
        })
    }
}

/// A request was denied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Denial {
    /// The only part of the denial that the guest may see.
    pub code: Denied,
    /// For the operator: what was denied, and the line of the configuration that would allow it.
    /// Omits the path and the body, because both may contain row values.
    pub text: Message,
}

impl Denial {
    pub(super) fn new(code: Denied, text: Message) -> Self {
        Self { code, text }
    }

    /// A denial that advises setting `setting` to `values` in the `grants.http` entry for `url`.
    pub(super) fn of_grant<'a>(
        code: Denied,
        what: &str,
        url: &str,
        setting: &str,
        values: impl Iterator<Item = &'a str>,
    ) -> Self {
        let values = values.map(|value| format!("{value:?}"));
        let values = values.collect::<Vec<_>>().join(", ");
        // Redact tokens in the operator's URL, because a tenant can read the log.
        let note = may_have_token(url).then(|| format!(", with its path in place of {HIDDEN}"));
        let note = note.unwrap_or_default();
        let url = without_tokens(url);
        let entry = format!("[{{ url = {url:?}, {setting} = [{values}] }}]");
        let text = Message::new(what).advise_with(
            "to allow it, change its entry to {}{}",
            [assign_in("grants", "http", &entry), text(note)],
        );
        Self { code, text }
    }
}

/// Advises adding `origin` to a list. If that has only some of its paths, the others may belong to
/// other tenants. The denied path is not shown, because it can hold row values.
pub(super) fn addition(list: &str, origin: &str, table: &str, has_paths: bool) -> Vec<Part> {
    let path = if has_paths { "/PATH" } else { "" };
    let note = has_paths.then_some(", with only the path that it needs");
    let note = note.unwrap_or_default();
    let entry = assign_in(table, list, &format!("[\"{origin}{path}\"]"));
    fill("to allow it, add {}{}", [entry, text(note)])
}

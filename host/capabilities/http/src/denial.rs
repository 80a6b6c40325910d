//! What was not granted: a code for the guest, and the rest for the operator.

use mz_sink_core::redact::without_tokens;

/// The denial code that a guest sees.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Denied {
    /// The server or the path is not granted.
    Place,
    /// The name of a granted server leads to an address that is not allowed.
    Address,
    /// The method is not granted there.
    Method,
    /// A header is not granted there.
    Header,
    /// A secret may not go there like this.
    Secret,
    /// The host does not sign this.
    Signature,
}

/// It names no part of the configuration.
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
    /// This alone may reach the guest.
    pub code: Denied,
    /// For the operator: what was denied, and the line of the configuration that would allow it.
    /// There is nothing of the path and the body, because both may have values of rows.
    pub text: String,
}

impl Denial {
    pub(super) fn new(code: Denied, text: String) -> Self {
        Self { code, text }
    }

    /// A denial that an entry of `grants.http` can allow: the one for `url` with these `values` of a
    /// `setting`.
    pub(super) fn of_grant<'a>(
        code: Denied,
        what: &str,
        url: &str,
        setting: &str,
        values: impl Iterator<Item = &'a str>,
    ) -> Self {
        let values = values.map(|value| format!("{value:?}"));
        let values = values.collect::<Vec<_>>().join(", ");
        // A tenant can read the log, and the grant is the operator's.
        let url = without_tokens(url);
        let text = format!(
            "{what}; to allow it, change its entry to \
             `http = [{{ url = {url:?}, {setting} = [{values}] }}]` in [grants]"
        );
        Self { code, text }
    }
}

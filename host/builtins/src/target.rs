//! The input and output of a preset.

use mz_sink_message::Message;
use percent_encoding::percent_decode_str;
use url::Url;

/// Where a sink is to write.
pub(crate) struct Target<'a> {
    pub address: &'a str,
    pub collection: &'a str,
    pub is_set: &'a dyn Fn(&str) -> bool,
    /// The value of an environment variable. Presets must not read credentials with it.
    pub(crate) variable: &'a dyn Fn(&str) -> Option<String>,
}

impl Target<'_> {
    /// Parses the address, which must have one of `schemes`.
    pub fn url(&self, schemes: &[&str]) -> Result<Url, TargetError> {
        let url = Url::parse(self.address)?;
        if !schemes.contains(&url.scheme()) || !url.has_authority() {
            return Err(TargetError::Scheme(schemes.join(":// or ")));
        }
        if url.fragment().is_some() {
            return Err(TargetError::Unsupported("a fragment (write # as %23)"));
        }
        Ok(url)
    }
}

/// The part of a configuration that depends on the sink and its target.
#[derive(Default)]
#[non_exhaustive]
pub struct Preset {
    /// TOML tables. They contain no password.
    pub tables: String,
    /// What the tables let the sink reach.
    pub grant: String,
    /// The privileges that the target must give, as SQL or SQL comments.
    pub privileges: String,
    /// A credential removed from the URL: the variable that the tables read it from, and its value.
    pub credential: Option<(&'static str, String)>,
    /// Whether the sink sends events.
    pub sends_events: bool,
    /// For an event sink whose checkpoint is local: what distinguishes its receiver from others.
    pub receiver: Option<String>,
    /// Why the tables may be used only from a file that the operator has asked for, and what to do.
    pub needs_file: Option<Message>,
}

/// Why a target cannot be used. Never quotes the address, which may hold a password.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum TargetError {
    /// It cannot be parsed.
    #[error("is not a URL ({0})")]
    Syntax(#[from] url::ParseError),
    /// It is for another protocol.
    #[error("must begin with {0}://")]
    Scheme(String),
    /// It has a part that the sink cannot use.
    #[error("cannot have {0}")]
    Unsupported(&'static str),
    /// It does not name a target of this sink.
    #[error("must be {0}")]
    Expected(&'static str),
}

pub(crate) fn decode(text: &str) -> String {
    percent_decode_str(text).decode_utf8_lossy().into_owned()
}

/// Removes the password from a URL's user information and query, and returns it.
pub(crate) fn take_password(url: &mut Url) -> Option<String> {
    let mut password = url.password().map(decode);
    // This fails only for a URL without a host, which has no password either.
    let _ = url.set_password(None);
    let mut kept = Vec::new();
    for pair in url.query().unwrap_or_default().split_terminator('&') {
        match pair.split_once('=') {
            Some((name, value)) if decode(name) == "password" => password = Some(decode(value)),
            _ => kept.push(pair),
        }
    }
    let query = (!kept.is_empty()).then(|| kept.join("&"));
    url.set_query(query.as_deref());
    password
}

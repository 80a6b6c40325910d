//! Secrets in Basic authentication, where a client has encoded the placeholder in Base64.

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, STANDARD_PAD_INDIFFERENT};
use http::HeaderValue;
use mz_sink_message::Message;
use percent_encoding::percent_decode;
use url::Url;

use super::credentials::Credentials;
use super::placeholder::{self, Kind};

/// A user name and a password, of which at least one is a placeholder.
pub(super) struct Login([Part; 2]);

enum Part {
    Literal(Vec<u8>),
    Secret(String),
}

impl Part {
    /// Clients that take the login from a URL may leave it percent-encoded.
    fn parse(bytes: &[u8]) -> Self {
        let text = percent_decode(bytes).decode_utf8_lossy();
        match placeholder::first(&text) {
            Some((Kind::Secret, name)) if text == placeholder::of(Kind::Secret, name) => {
                Self::Secret(name.into())
            }
            _ => Self::Literal(bytes.into()),
        }
    }

    fn is_secret(&self) -> bool {
        matches!(self, Self::Secret(_))
    }
}

impl Login {
    /// Parses the value of an `authorization` header. `None` if it has no encoded placeholder.
    ///
    /// # Errors
    /// Returns a warning if a placeholder is only part of the user name or password.
    pub(super) fn parse(header: &str) -> Result<Option<Self>, Message> {
        let login = header
            .split_once(' ')
            .filter(|(scheme, _)| scheme.eq_ignore_ascii_case("basic"))
            .and_then(|(_, encoded)| STANDARD_PAD_INDIFFERENT.decode(encoded.trim()).ok());
        let Some(login) = login.filter(|login| placeholder::is_in(login)) else {
            return Ok(None);
        };
        // A placeholder has a colon of its own, so one in the user name ends at the second.
        let mut colons = (0..login.len()).filter(|at| login[*at] == b':');
        let first = colons.next();
        let second = colons.next();
        let colon = second.filter(|at| Part::parse(&login[..*at]).is_secret());
        let parts = colon
            .or(first)
            .map(|at| [&login[..at], &login[at + 1..]].map(Part::parse));
        match parts.filter(|parts| parts.iter().any(Part::is_secret)) {
            Some(parts) => Ok(Some(Self(parts))),
            None => Err("it must be the whole user name or the whole password".into()),
        }
    }

    /// The header with the current values of the secrets.
    ///
    /// # Errors
    /// Returns a warning if a secret may not be sent to `url` in this form.
    pub(super) fn header(
        &self,
        credentials: &Credentials,
        url: &Url,
    ) -> Result<HeaderValue, Message> {
        let mut login = Vec::new();
        for (part, is_user) in self.0.iter().zip([true, false]) {
            match part {
                Part::Literal(bytes) => login.extend(bytes),
                Part::Secret(name) => login.extend(credentials.basic(name, is_user, url)?.bytes()),
            }
            login.extend(is_user.then_some(b':'));
        }
        let header = HeaderValue::try_from(format!("Basic {}", STANDARD.encode(login)));
        let mut header = header.map_err(|error| error.to_string())?;
        header.set_sensitive(true);
        Ok(header)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Binding, Secret};

    const URL: &str = "https://api.example";

    fn credentials() -> Credentials {
        let bearer = Binding::bearer(vec![URL.into()]);
        let pinned = Binding {
            header: "x-api-key".into(),
            ..bearer.clone()
        };
        let secrets = [
            ("a", "canary-a", &bearer),
            ("b", "canary:b", &bearer),
            ("pinned", "third-canary", &pinned),
        ];
        let secrets = secrets
            .map(|(name, value, binding)| Secret::new(name.into(), value.into(), binding).unwrap());
        let servers = [Url::parse(URL).unwrap().origin()];
        Credentials::new(secrets.into(), vec![], &servers, &Credentials::default()).unwrap()
    }

    /// The login that the server gets, if the host replaces it.
    fn sent(login: &str, url: &str) -> Result<Option<String>, Message> {
        let Some(login) = Login::parse(&format!("Basic {}", STANDARD.encode(login)))? else {
            return Ok(None);
        };
        let header = login.header(&credentials(), &Url::parse(url).unwrap())?;
        assert!(header.is_sensitive());
        let login = STANDARD.decode(&header.as_bytes()["Basic ".len()..]);
        Ok(Some(String::from_utf8(login.unwrap()).unwrap()))
    }

    #[test]
    fn a_placeholder_can_be_the_password_the_user_name_or_both() {
        for (login, expected) in [
            ("elastic:{{secret:a}}", "elastic:canary-a"),
            (":{{secret:b}}", ":canary:b"),
            ("{{secret:a}}:", "canary-a:"),
            ("{{secret:a}}:X", "canary-a:X"),
            ("{{secret:a}}:{{secret:b}}", "canary-a:canary:b"),
            ("me%20:%7B%7Bsecret%3Aa%7D%7D", "me%20:canary-a"),
            ("%7B%7Bsecret:a%7D%7D:", "canary-a:"),
        ] {
            assert_eq!(sent(login, URL), Ok(Some(expected.into())), "{login}");
        }
        assert_eq!(sent("user:my secret", URL), Ok(None));
    }

    #[test]
    fn any_other_use_gets_no_secret() {
        for (login, url, reason) in [
            ("u:{{secret:a}}", "https://b.example", "may not be sent to"),
            ("u:{{secret:c}}", URL, "is not granted"),
            ("u:{{secret:pinned}}", URL, "remove `header` and `template`"),
            ("{{secret:b}}:", URL, "contains a colon"),
            ("u:x{{secret:a}}", URL, "the whole password"),
            ("u:{{secret:a}}:x", URL, "the whole password"),
            ("{{secret:a}}", URL, "the whole password"),
        ] {
            let warning = sent(login, url).unwrap_err();
            assert!(warning.to_string().contains(reason), "{login}: {warning}");
            assert!(!warning.to_string().contains("canary"), "{warning}");
        }
    }

    #[test]
    fn an_echoed_header_is_masked_at_every_alignment() {
        let credentials = credentials();
        let url = Url::parse(URL).unwrap();
        for user in ["", "u", "us"] {
            let echoed = STANDARD.encode(format!("{user}:canary-a"));
            let masked = credentials.mask(&url).text(echoed);
            assert!(masked.contains("{{secret:a}}"), "{masked}");
        }
    }
}

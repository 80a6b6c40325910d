//! What a registry wants before it answers: nothing, a password, or a token from a login service.

use http_auth::{ChallengeRef, parse_challenges};
use reqwest::header::{HeaderMap, WWW_AUTHENTICATE};
use serde::Deserialize;
use url::Url;

/// The authentication that a registry asks for in a 401 response.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum AuthMethod {
    /// HTTP basic authentication with the password.
    Password,
    /// A bearer token, which this URL issues for the password or anonymously.
    Token(Url),
}

/// The answer of a login service. Some services use one of the names, and some use both.
#[derive(Deserialize)]
pub(crate) struct Answer {
    token: Option<String>,
    access_token: Option<String>,
}

impl Answer {
    /// The token, if there is one.
    pub fn token(self) -> Option<String> {
        self.token.or(self.access_token)
    }
}

/// Reads the headers of an answer with status 401. A token is preferred, because it can only read,
/// and only for some minutes.
pub(crate) fn auth_method(headers: &HeaderMap, repository: &str) -> Option<AuthMethod> {
    let texts = headers.get_all(WWW_AUTHENTICATE).iter();
    let texts = texts.filter_map(|text| text.to_str().ok());
    let challenges: Vec<_> = texts
        .filter_map(|text| parse_challenges(text).ok())
        .flatten()
        .collect();
    let of = |scheme: &str| {
        let mut challenges = challenges.iter();
        challenges.find(|challenge| challenge.scheme.eq_ignore_ascii_case(scheme))
    };
    match of("bearer") {
        Some(challenge) => token(challenge, repository).map(AuthMethod::Token),
        None => of("basic").map(|_| AuthMethod::Password),
    }
}

/// The URL that gives a token for reading one repository.
fn token(challenge: &ChallengeRef<'_>, repository: &str) -> Option<Url> {
    let value = |name: &str| {
        let mut parameters = challenge.params.iter();
        let found = parameters.find(|(found, _)| found.eq_ignore_ascii_case(name));
        found.map(|(_, value)| value.to_unescaped())
    };
    let mut url = Url::parse(&value("realm")?).ok()?;
    let mut query = url.query_pairs_mut();
    if let Some(service) = value("service") {
        query.append_pair("service", &service);
    }
    query.append_pair("scope", &format!("repository:{repository}:pull"));
    drop(query);
    Some(url)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn of(headers: &[&str]) -> Option<AuthMethod> {
        let mut map = HeaderMap::new();
        for text in headers {
            map.append(WWW_AUTHENTICATE, text.parse().unwrap());
        }
        auth_method(&map, "acme/sink")
    }

    #[test]
    fn a_token_is_preferred_to_a_password() {
        let bearer =
            r#"Bearer realm="https://login.example/token",service="registry, \"1\"",scope="x""#;
        let url = "https://login.example/token?service=registry%2C+%221%22&scope=repository%3Aacme%2Fsink%3Apull";
        let token = Some(AuthMethod::Token(url.parse().unwrap()));
        assert_eq!(of(&[bearer]), token);
        assert_eq!(of(&["Basic realm=\"r\"", bearer]), token);
        assert_eq!(of(&["basic realm=r"]), Some(AuthMethod::Password));
    }

    #[test]
    fn what_cannot_be_understood_wants_nothing() {
        for text in [
            "",
            "Bearer",
            "Bearer realm=\"no url\"",
            "Negotiate",
            "Bearer realm=\"",
        ] {
            assert_eq!(of(&[text]), None, "{text}");
        }
        assert_eq!(of(&[]), None);
    }

    #[test]
    fn both_names_of_a_token_are_known() {
        for text in [
            r#"{"token":"t","expires_in":300}"#,
            r#"{"access_token":"t"}"#,
            r#"{"access_token":"t","token":"t"}"#,
        ] {
            let answer: Answer = serde_json::from_str(text).unwrap();
            assert_eq!(answer.token().as_deref(), Some("t"));
        }
    }
}

//! Puts secrets into requests when they are sent.
//!
//! The operator binds each secret to hosts, to one header and to the text around it. A guest writes
//! this header with `{{secret:NAME}}` in the place of the value, or the default
//! `authorization: Bearer {{secret:NAME}}`, which stands for it. Anything else is refused before it
//! is sent, so a guest cannot choose where a value goes. A secret with the default header may also
//! be the user name or password of Basic authentication. URLs and request bodies are not changed: they
//! hold rows, and a row could name a secret.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::header::AUTHORIZATION;
use http::{HeaderName, HeaderValue};
use mz_sink_message::{Message, assign_all_in, fill, setting, text};
use url::Url;

use super::config_error::{MIN_SECRET, PolicyError};
use super::denial::{Denial, Denied, addition};
use super::template::Template;
use super::url_prefix::UrlPrefixes;
use super::{HttpError, headers, placeholder};

/// Where a secret may go.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Binding {
    /// Written like `grants.http`.
    pub hosts: Vec<String>,
    /// The only header that may have it.
    pub header: String,
    /// The whole value of this header, with `{}` in the place of the secret.
    pub template: String,
}

impl Binding {
    /// `authorization: Bearer ...` for these hosts.
    pub fn bearer(hosts: Vec<String>) -> Self {
        Self {
            hosts,
            header: "authorization".into(),
            template: "Bearer {}".into(),
        }
    }
}

/// A named secret and where it may go. `Debug` shows the name only.
#[derive(Clone)]
pub struct Secret {
    pub(super) name: String,
    value: String,
    /// The decoded `user:password`, if the value is a Basic authentication credential.
    login: Option<String>,
    pub(super) hosts: UrlPrefixes,
    pub(super) header: HeaderName,
    /// The value of the header as a guest writes it.
    written: String,
    /// The value of the header as the server gets it.
    pub(super) sent: HeaderValue,
}

impl std::fmt::Debug for Secret {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Secret")
            .field("name", &self.name)
            .finish_non_exhaustive()
    }
}

impl Secret {
    /// A secret that may go to the places of its binding.
    ///
    /// # Errors
    /// [`PolicyError`] naming the setting, or a value that is too short to be masked.
    pub fn new(name: String, value: String, binding: &Binding) -> Result<Self, PolicyError> {
        let field = |of: &str| format!("secrets.{name}.{of}");
        let wrong = |of: &str, reason: Message| PolicyError::Setting {
            field: field(of),
            reason,
        };
        if value.len() < MIN_SECRET {
            return Err(PolicyError::ShortSecret(name));
        }
        // Beyond ASCII, there are too many ways to write a character.
        let not_ascii = |of: &str| PolicyError::Setting {
            field: format!("secrets.{name}"),
            reason: Message::new(format!(
                "{of} contains a non-ASCII character, which the host cannot reliably mask in \
                 responses"
            ))
            .advise("use an ASCII secret"),
        };
        if !value.is_ascii() {
            return Err(not_ascii("the value"));
        }
        let hosts = UrlPrefixes::parse(&field("hosts"), &binding.hosts)?;
        let header = headers::configured(&binding.header).map_err(|e| wrong("header", e))?;
        let template = Template::parse(&binding.template, &[("", ())])
            .ok()
            .filter(|template| template.count(()) == 1)
            .ok_or_else(|| {
                let reason = "must contain {} exactly once, as a placeholder for the secret, such as \
                     \"Bearer {}\"";
                wrong("template", reason.into())
            })?;
        let placeholder = placeholder::of(placeholder::Kind::Secret, &name);
        let filled = |by: &str| template.fill(|()| by.as_bytes());
        let written = String::from_utf8_lossy(&filled(&placeholder)).into_owned();
        let mut sent =
            HeaderValue::from_bytes(&filled(&value)).map_err(|_| PolicyError::Setting {
                field: format!("secrets.{name}"),
                reason: Message::new(
                    "the value or the template contains a character that is not allowed in a \
                     header, such as a line break",
                )
                .advise("remove it, and any blank lines in the secret's file"),
            })?;
        sent.set_sensitive(true);
        let login = written.strip_prefix("Basic ").and_then(|_| {
            let login = STANDARD.decode(&value).ok()?;
            String::from_utf8(login).ok()
        });
        if login.as_ref().is_some_and(|login| !login.is_ascii()) {
            return Err(not_ascii("the user or the password in the value"));
        }
        Ok(Self {
            hosts,
            header,
            written,
            sent,
            name,
            value,
            login,
        })
    }

    /// The strings to mask in responses: the value, and the login and password that it encodes.
    pub(super) fn texts(&self) -> impl Iterator<Item = &str> {
        let login = self.login.as_deref();
        let password = login.and_then(|login| Some(login.split_once(':')?.1));
        let more = [login, password].into_iter().flatten();
        // Shorter ones could be there by chance.
        let more = more.filter(|text| text.len() >= MIN_SECRET);
        std::iter::once(self.value.as_str()).chain(more)
    }
}

/// The secrets of a sink.
#[derive(Clone, Debug, Default)]
pub(super) struct Secrets(pub(super) Vec<Secret>);

impl Secrets {
    /// The secret `name`, if it may be sent to `url`. The error is for the operator.
    fn granted(&self, name: &str, url: &Url) -> Result<&Secret, Message> {
        let shown = placeholder::shown(name);
        let table = placeholder::toml_key(name);
        let origin = url.origin().ascii_serialization();
        let Some(secret) = self.0.iter().find(|secret| secret.name == name) else {
            let hosts = format!("[\"{origin}\"]");
            let settings = [("env", "\"...\""), ("hosts", &hosts)];
            let mut remedy = vec![text("to grant it, set ")];
            remedy.extend(assign_all_in(&format!("secrets.{table}"), &settings));
            let problem = format!("the secret {shown:?} is not granted to this sink");
            return Err(Message::new(problem).advise_parts(remedy));
        };
        if !secret.hosts.cover(url) {
            let has_paths = secret.hosts.reach(&url.origin());
            let advice = addition("hosts", &origin, &format!("secrets.{table}"), has_paths);
            return Err(
                Message::new(format!("the secret {shown:?} may not be sent to {origin}"))
                    .advise_parts(advice),
            );
        }
        Ok(secret)
    }

    /// The secret to send in a header in which a guest has written the placeholder of the secret
    /// `name`.
    ///
    /// # Errors
    /// [`HttpError::Denied`] if the secret may not go there.
    pub(super) fn place(
        &self,
        name: &str,
        (header, text): (&HeaderName, &str),
        url: &Url,
    ) -> Result<&Secret, HttpError> {
        let denied = |text| HttpError::Denied(Denial::new(Denied::Secret, text));
        let secret = self.granted(name, url).map_err(denied)?;
        let is_default_form = || header == AUTHORIZATION && template_of(text, name) == "Bearer {}";
        if (header, text) != (&secret.header, secret.written.as_str()) && !is_default_form() {
            let shown = placeholder::shown(name);
            let table = placeholder::toml_key(name);
            let problem = format!(
                "the secret {shown:?} may only be sent as `{}: {}`",
                secret.header, secret.written
            );
            let header = format!("\"{header}\"");
            let template = format!("\"{}\"", template_of(text, name));
            let settings = [("header", header.as_str()), ("template", &template)];
            let mut remedy = fill(
                "if the server expects the form that the sink used, set ",
                [],
            );
            remedy.extend(assign_all_in(&format!("secrets.{table}"), &settings));
            return Err(denied(Message::new(problem).advise_parts(remedy)));
        }
        Ok(secret)
    }

    /// The value of the secret `name`, as the user name or password of Basic authentication.
    ///
    /// # Errors
    /// Returns the reason for the operator if it may not go there.
    pub(super) fn basic(&self, name: &str, is_user: bool, url: &Url) -> Result<&str, Message> {
        let secret = self.granted(name, url)?;
        if secret.header != AUTHORIZATION || template_of(&secret.written, name) != "Bearer {}" {
            return Err(Message::new(format!(
                "the secret {name:?} may only be sent as `{}: {}`",
                secret.header, secret.written
            ))
            .advise_with(
                "to allow this form, remove `header` and `template` from [{}]",
                [setting(&format!("secrets.{name}"))],
            ));
        }
        // The server would split the value at the colon, and the parts would not be masked in
        // responses.
        if is_user && secret.value.contains(':') {
            return Err(format!(
                "the secret {name:?} contains a colon, so it cannot be a user name; store the user \
                 name and the password as two secrets"
            )
            .into());
        }
        Ok(&secret.value)
    }
}

/// The common template that `text` matches, or `...`. Other text may contain row values.
fn template_of(text: &str, name: &str) -> &'static str {
    let placeholder = placeholder::of(placeholder::Kind::Secret, name);
    let usual = ["{}", "Bearer {}", "Basic {}", "Token {}"];
    let mut usual = usual.into_iter();
    let is_it = |template: &&str| template.replace("{}", &placeholder) == text;
    usual.find(is_it).unwrap_or("...")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn binding(header: &str, template: &str) -> Binding {
        Binding {
            hosts: vec!["https://api.example".into(), "https://b.example/v2/".into()],
            header: header.into(),
            template: template.into(),
        }
    }

    fn secrets() -> Secrets {
        let secret = |name: &str, binding: Binding| {
            Secret::new(name.into(), format!("canary-{name}"), &binding).unwrap()
        };
        Secrets(vec![
            secret("token", binding("authorization", "Bearer {}")),
            secret("key", binding("X-Api-Key", "{}")),
        ])
    }

    /// What a server at `url` gets for a header with the placeholder of the secret `name`.
    fn placed(name: &str, header: &str, text: &str, url: &str) -> Result<String, String> {
        let header = HeaderName::from_bytes(header.as_bytes()).unwrap();
        let url = Url::parse(url).unwrap();
        match secrets().place(name, (&header, text), &url) {
            Ok(Secret { sent, .. }) => {
                assert!(sent.is_sensitive());
                Ok(String::from_utf8(sent.as_bytes().to_vec()).unwrap())
            }
            Err(HttpError::Denied(denial)) => Err(denial.text.to_string()),
            Err(other) => panic!("{other:?}"),
        }
    }

    #[test]
    fn a_secret_goes_only_where_the_operator_binds_it() {
        let header = "authorization";
        let token = "Bearer {{secret:token}}";
        for url in ["https://api.example", "https://b.example/v2/x"] {
            let sent = placed("token", header, token, url);
            assert_eq!(sent.as_deref(), Ok("Bearer canary-token"));
        }
        let sent = placed("key", "x-api-key", "{{secret:key}}", "https://api.example");
        assert_eq!(sent.as_deref(), Ok("canary-key"));
        for (name, header, text, url) in [
            ("token", header, token, "http://api.example"),
            ("token", header, token, "https://b.example/v3/"),
            ("token", header, token, "https://elsewhere.example"),
            ("token", "x-api-key", token, "https://api.example"),
            ("token", "cookie", token, "https://api.example"),
            ("token", header, "{{secret:token}}", "https://api.example"),
            (
                "token",
                header,
                "bearer {{secret:token}}",
                "https://api.example",
            ),
            (
                "token",
                header,
                "Bearer {{secret:token}} ",
                "https://api.example",
            ),
            (
                "token",
                header,
                "Bearer {{secret:token",
                "https://api.example",
            ),
            (
                "token",
                header,
                "Bearer {{secret:token}}{{secret:token}}",
                "https://api.example",
            ),
            (
                "key",
                "x-api-key",
                "{{secret:key}}{{secret:token}}",
                "https://api.example",
            ),
            (
                "other",
                header,
                "Bearer {{secret:other}}",
                "https://api.example",
            ),
        ] {
            let refused = placed(name, header, text, url).unwrap_err();
            assert!(!refused.contains("canary"), "{refused}");
        }
    }

    #[test]
    fn a_refusal_names_the_secret_and_the_line_to_add() {
        let refused = |name: &str, header: &str, text: &str, url: &str| {
            placed(name, header, text, url).unwrap_err()
        };
        let unknown = refused("a", "x", "{{secret:a}}", "https://x.example/p");
        assert!(
            unknown
                .ends_with("`env = \"...\"` and `hosts = [\"https://x.example\"]` in [secrets.a]"),
            "{unknown}"
        );
        let elsewhere = refused("key", "x", "{{secret:key}}", "https://x.example/p");
        assert!(
            elsewhere.ends_with("`hosts = [\"https://x.example\"]` in [secrets.key]"),
            "{elsewhere}"
        );
        for (text, template) in [("{{secret:key}}", "{}"), ("a row {{secret:key}}", "...")] {
            let other = refused("key", "x-token", text, "https://api.example");
            let says = "may only be sent as `x-api-key: {{secret:key}}`";
            let line =
                format!("`header = \"x-token\"` and `template = \"{template}\"` in [secrets.key]");
            assert!(other.contains(says) && other.ends_with(&line), "{other}");
        }
    }

    #[test]
    fn a_password_in_base64_must_not_come_back_as_text_either() {
        let texts = |template: &str, login: &str| {
            let binding = binding("authorization", template);
            let secret = Secret::new("a".into(), STANDARD.encode(login), &binding).unwrap();
            let texts = secret.texts().skip(1).map(String::from);
            texts.collect::<Vec<_>>()
        };
        assert_eq!(
            texts("Basic {}", "user:long password"),
            ["user:long password", "long password"]
        );
        assert_eq!(texts("Basic {}", "user:short"), ["user:short"]);
        assert!(texts("Bearer {}", "user:long password").is_empty());
    }

    #[test]
    fn what_cannot_be_sent_or_masked_is_refused_without_showing_it() {
        let new = |value: &str, header: &str, template: &str| {
            Secret::new("key".into(), value.into(), &binding(header, template))
        };
        for (value, header, template, says) in [
            (
                "OK",
                "authorization",
                "{}",
                "secrets.key: the value has fewer",
            ),
            (
                "two\nlines",
                "authorization",
                "{}",
                "secrets.key: the value or",
            ),
            (
                "8-bytes!",
                "authorization",
                "{}\n",
                "secrets.key: the value or",
            ),
            (
                "pässword",
                "authorization",
                "{}",
                "secrets.key: the value contains a non-ASCII character",
            ),
            (
                "dXNlcjpww6Rzc3dvcmQ=",
                "authorization",
                "Basic {}",
                "secrets.key: the user or the password in the value contains a non-ASCII character",
            ),
            ("8-bytes!", "two words", "{}", "secrets.key.header: "),
            ("8-bytes!", "Host", "{}", "secrets.key.header: "),
            (
                "8-bytes!",
                "authorization",
                "Bearer",
                "secrets.key.template: ",
            ),
            (
                "8-bytes!",
                "authorization",
                "{}{}",
                "secrets.key.template: ",
            ),
            ("8-bytes!", "authorization", "{x}", "secrets.key.template: "),
        ] {
            let error = new(value, header, template).unwrap_err().to_string();
            assert!(error.starts_with(says), "{error}");
            assert!(!error.contains(value), "{error}");
        }
        let fits = new("8-bytes!", "authorization", "{}").unwrap();
        assert!(!format!("{fits:?}").contains("8-bytes"));
    }
}

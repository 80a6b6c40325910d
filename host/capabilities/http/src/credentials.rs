//! What a sink may use without seeing it: its secrets and signing rules.

use std::collections::HashMap;

use http::HeaderName;
use mz_sink_message::Message;
use url::{Origin, Url};

use super::HttpError;
use super::mask::{Mask, MaskError};
use super::placeholder::{self, Kind};
use super::secrets::{Secret, Secrets};
use super::signing::{SigningRule, SigningRules};
use super::url_prefix::UrlPrefixes;

/// How many values of a secret are masked in responses: the current one and its predecessors.
const VALUES: usize = 16;

/// The secrets and signing rules of a sink.
#[derive(Default)]
pub(super) struct Credentials {
    secrets: Secrets,
    signing: SigningRules,
    /// All current and former values that servers may know, newest first.
    values: Vec<Value>,
    /// For each server, the mask of the values that it may know.
    masks: HashMap<Origin, Mask>,
    nothing: Mask,
    /// Increases when secrets or rules change, but not when an identity issues a token.
    pub(super) generation: u64,
}

/// A value that a secret or a signing rule has or had.
#[derive(Clone, PartialEq, Eq)]
struct Value {
    /// The placeholder that replaces the value in responses.
    instead: String,
    /// The strings to mask in responses.
    texts: Vec<String>,
    hosts: UrlPrefixes,
}

impl Value {
    fn of_secret(secret: &Secret) -> Self {
        Self {
            instead: placeholder::of(Kind::Secret, &secret.name),
            texts: secret.texts().map(String::from).collect(),
            hosts: secret.hosts.clone(),
        }
    }

    fn of_rule(rule: &SigningRule) -> Option<Self> {
        let (instead, text) = rule.sent_secret()?;
        Some(Self {
            instead,
            texts: vec![text.to_owned()],
            hosts: rule.hosts().clone(),
        })
    }
}

/// What a guest asks for with a placeholder.
pub(super) enum RequestedCredential<'a> {
    /// The value to send.
    Secret(&'a Secret),
    /// The rules by which to sign the request, of which there is at least one.
    Signatures(Vec<&'a SigningRule>),
}

impl Credentials {
    /// Builds the credentials for `servers`. The values from `before` stay masked, because the
    /// servers may still know them.
    ///
    /// # Errors
    /// Returns an error if there are too many secrets to mask.
    pub(super) fn new(
        secrets: Vec<Secret>,
        signing: Vec<SigningRule>,
        servers: &[Origin],
        before: &Self,
    ) -> Result<Self, MaskError> {
        let of_secrets = secrets.iter().map(Value::of_secret);
        let with_keys = signing.iter().filter(|rule| rule.identity().is_none());
        let values = of_secrets.chain(with_keys.filter_map(Value::of_rule));
        let values = values.collect();
        Ok(Self {
            generation: before.generation + 1,
            ..Self::masking(values, (secrets, signing), servers, before)?
        })
    }

    /// These credentials, but also masking the token that `rule` is about to send.
    ///
    /// # Errors
    /// Returns an error if there are too many secrets to mask.
    pub(super) fn with_token(
        &self,
        rule: &SigningRule,
        servers: &[Origin],
    ) -> Result<Self, MaskError> {
        let keys = (self.secrets.0.clone(), self.signing.0.clone());
        Self::masking(Vec::from_iter(Value::of_rule(rule)), keys, servers, self)
    }

    /// Whether the token that `rule` sends is masked.
    pub(super) fn masks_token(&self, rule: &SigningRule) -> bool {
        Value::of_rule(rule).is_none_or(|value| self.values.contains(&value))
    }

    /// Masks `values`, and the most recent ones of `before`.
    fn masking(
        mut values: Vec<Value>,
        (secrets, signing): (Vec<Secret>, Vec<SigningRule>),
        servers: &[Origin],
        before: &Self,
    ) -> Result<Self, MaskError> {
        for value in &before.values {
            let same = values.iter().filter(|known| known.instead == value.instead);
            if same.count() < VALUES && !values.contains(value) {
                values.push(value.clone());
            }
        }
        let masks = servers.iter().map(|server| {
            let known = values.iter().filter(|value| value.hosts.reach(server));
            let texts = known.flat_map(|value| {
                let texts = value.texts.iter();
                texts.map(|text| (value.instead.clone(), text.as_str()))
            });
            Ok((server.clone(), Mask::new(texts)?))
        });
        Ok(Self {
            masks: masks.collect::<Result<_, _>>()?,
            secrets: Secrets(secrets),
            signing: SigningRules(signing),
            values,
            nothing: Mask::default(),
            generation: before.generation,
        })
    }

    /// The credential that the placeholder in a header for `url` requests; `None` if it has none.
    ///
    /// # Errors
    /// [`HttpError::Denied`] if the operator has not allowed exactly this.
    pub(super) fn asked(
        &self,
        header: &HeaderName,
        text: &str,
        url: &Url,
    ) -> Result<Option<RequestedCredential<'_>>, HttpError> {
        Ok(match placeholder::first(text) {
            None => None,
            Some((Kind::Secret, name)) => {
                let secret = self.secrets.place(name, (header, text), url)?;
                Some(RequestedCredential::Secret(secret))
            }
            Some((Kind::Signature, name)) => {
                let rules = self.signing.rules(name, (header, text), url)?;
                Some(RequestedCredential::Signatures(rules))
            }
        })
    }

    /// See [`Secrets::basic`].
    pub(super) fn basic(&self, name: &str, is_user: bool, url: &Url) -> Result<&str, Message> {
        self.secrets.basic(name, is_user, url)
    }

    /// The secret with this name.
    pub(super) fn secret(&self, name: &str) -> Option<&Secret> {
        self.secrets.0.iter().find(|secret| secret.name == name)
    }

    /// The signing rule with this name.
    pub(super) fn rule(&self, name: &str) -> Option<&SigningRule> {
        self.signing.0.iter().find(|rule| rule.name() == name)
    }

    /// The mask of the secrets that the server at `url` may know. Other secrets are not masked, or
    /// a guest could test guesses by having a server of its own echo them.
    pub(super) fn mask(&self, url: &Url) -> &Mask {
        if self.values.is_empty() {
            return &self.nothing;
        }
        self.masks.get(&url.origin()).unwrap_or(&self.nothing)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Binding;

    #[test]
    fn values_are_masked_only_for_the_servers_that_may_know_them() {
        let secret = |name: &str, value: &str, host: &str| {
            let binding = Binding::bearer(vec![host.into()]);
            Secret::new(name.into(), value.into(), &binding).unwrap()
        };
        let secrets = vec![
            secret("a", "canary-1", "https://a.example/only/here"),
            secret("b", "canary-2", "https://b.example"),
        ];
        let servers = ["https://a.example", "https://b.example", "http://a.example"];
        let servers = servers.map(|url| Url::parse(url).unwrap().origin());
        let credentials =
            Credentials::new(secrets, Vec::new(), &servers, &Credentials::default()).unwrap();
        let masked = |url: &str| {
            let mask = credentials.mask(&Url::parse(url).unwrap());
            mask.text("canary-1 canary-2".into())
        };
        assert_eq!(
            masked("https://a.example/elsewhere"),
            "{{secret:a}} canary-2"
        );
        assert_eq!(masked("https://b.example"), "canary-1 {{secret:b}}");
        for url in [
            "http://a.example",
            "https://a.example:8443",
            "https://x.a.example",
        ] {
            assert_eq!(masked(url), "canary-1 canary-2");
        }
    }

    #[test]
    fn what_a_secret_was_before_is_masked_whatever_changes_after_it() {
        let server = Url::parse("https://a.example").unwrap();
        let secret = |name: &str, value: String| {
            let binding = Binding::bearer(vec![server.as_str().into()]);
            Secret::new(name.into(), value, &binding).unwrap()
        };
        let mut credentials = Credentials::default();
        for round in 0..20 {
            let secrets = vec![
                secret("a", format!("canary-{}.", round / 10)),
                secret("b", format!("other-{round}.")),
            ];
            let servers = [server.origin()];
            credentials = Credentials::new(secrets, Vec::new(), &servers, &credentials).unwrap();
        }
        let masked = |text: &str| credentials.mask(&server).text(text.into());
        assert_eq!(masked("canary-0. canary-1."), "{{secret:a}} {{secret:a}}");
        assert_eq!(masked("other-4. other-19."), "{{secret:b}} {{secret:b}}");
        // There is an end.
        assert_eq!(masked("other-3."), "other-3.");
    }
}

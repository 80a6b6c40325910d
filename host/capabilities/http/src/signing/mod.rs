//! Signs requests by rules that the operator has named, so that a sink never needs the key.
//!
//! A guest gives the header of a rule the value `{{sign:NAME}}`. Just before the request is sent,
//! the host replaces it by the signature, and sets the other headers that belong to it, such as the
//! time. A rule signs only for its own hosts. For Standard Webhooks, the value can list several rules.

mod aws;
mod bearer;
mod custom;
mod scheme;
#[cfg(test)]
mod tests;
mod webhook;

use std::sync::Arc;
use std::time::SystemTime;

use http::header::{HeaderMap, HeaderName, HeaderValue};
use mz_sink_message::{Message, assign_all_in, fill};
use reqwest::Method;
use url::Url;

use super::HttpError;
use super::config_error::PolicyError;
use super::denial::{Denial, Denied, addition};
use super::identity::TokenCache;
use super::placeholder::{self, Kind};
use super::url_prefix::UrlPrefixes;
pub(crate) use aws::AwsV4;
pub(crate) use bearer::Bearer;
use custom::HmacSha256;
use scheme::Payload;
pub(crate) use scheme::{Scheme, SettingError, shared};
use webhook::Webhook;

pub use aws::AwsSettings;
pub use custom::HmacSettings;

/// A signature scheme with its keys. Has no `Debug`, so that the keys cannot be logged.
#[derive(Clone, PartialEq, Eq)]
pub enum SigningScheme {
    /// [Standard Webhooks](https://www.standardwebhooks.com), version 1: `webhook-timestamp` and
    /// `webhook-signature` for the `webhook-id` that the sink gives.
    StandardWebhooks {
        /// The key in base64, with or without `whsec_` before it.
        secret: String,
    },
    /// HMAC with SHA-256 in a header of the operator's choice.
    HmacSha256(HmacSettings),
    /// AWS Signature Version 4 in `authorization`.
    AwsV4(AwsSettings),
}

/// A named rule. `Debug` shows the name only.
#[derive(Clone)]
pub struct SigningRule {
    name: String,
    hosts: UrlPrefixes,
    scheme: Arc<dyn Scheme>,
    /// The source of short-lived credentials. With it, `scheme` is a placeholder until
    /// [`Self::with_token`] replaces it.
    identity: Option<TokenCache>,
}

impl std::fmt::Debug for SigningRule {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SigningRule")
            .field("name", &self.name)
            .finish_non_exhaustive()
    }
}

impl SigningRule {
    /// A rule for the places in `hosts`, which are written like `grants.http`.
    ///
    /// # Errors
    /// [`PolicyError`] naming the setting.
    pub fn new(name: &str, hosts: &[String], scheme: SigningScheme) -> Result<Self, PolicyError> {
        let scheme = match scheme {
            SigningScheme::StandardWebhooks { secret } => Webhook::new(&secret).map(shared),
            SigningScheme::HmacSha256(settings) => HmacSha256::new(&settings).map(shared),
            SigningScheme::AwsV4(settings) => AwsV4::new(settings).map(shared),
        };
        let scheme = scheme.map_err(|(field, reason)| PolicyError::Setting {
            field: format!("signing.{name}.{field}"),
            reason,
        })?;
        Self::with_identity(name, hosts, scheme, None)
    }

    /// A rule that gets its credentials from `identity`, if there is one.
    pub(crate) fn with_identity(
        name: &str,
        hosts: &[String],
        scheme: Arc<dyn Scheme>,
        identity: Option<TokenCache>,
    ) -> Result<Self, PolicyError> {
        Ok(Self {
            hosts: UrlPrefixes::parse(&format!("signing.{name}.hosts"), hosts)?,
            scheme,
            identity,
            name: name.to_owned(),
        })
    }

    pub(crate) fn identity(&self) -> Option<&TokenCache> {
        self.identity.as_ref()
    }

    /// This rule with the current credentials of its identity; `None` if it has no identity.
    ///
    /// # Errors
    /// [`HttpError::NotSent`] if there are no credentials.
    pub(super) async fn with_token(&self) -> Result<Option<Self>, HttpError> {
        let Some(identity) = &self.identity else {
            return Ok(None);
        };
        let scheme = identity.get().await;
        let scheme = scheme.map_err(|reason| self.no_credentials(reason))?;
        Ok(Some(Self {
            scheme,
            ..self.clone()
        }))
    }

    /// Returns whether its identity has other credentials than those of `refused`.
    ///
    /// # Errors
    /// [`HttpError::NotSent`] if new ones cannot be obtained.
    pub(super) async fn replace_token(&self, refused: &Self) -> Result<bool, HttpError> {
        let Some(identity) = &self.identity else {
            return Ok(false);
        };
        let replaced = identity.replace(refused.scheme.sent_secret()).await;
        replaced.map_err(|reason| self.no_credentials(reason))
    }

    pub(super) fn no_credentials(&self, reason: Message) -> HttpError {
        let name = &self.name;
        HttpError::NotSent(reason.after(format!(
            "the signing rule {name:?} cannot obtain credentials: "
        )))
    }

    /// Checks the headers of a request that is to be signed. They must have what the rule needs, and
    /// nothing that it sets.
    ///
    /// # Errors
    /// [`HttpError::Invalid`] with what to change.
    pub(super) fn check(&self, headers: &HeaderMap) -> Result<(), HttpError> {
        let scheme = &self.scheme;
        let mut sets = scheme.sets().iter().chain([scheme.header()]);
        if let Some(header) = sets.find(|header| headers.contains_key(*header)) {
            return Err(HttpError::Invalid(
                Message::new(format!(
                    "the host sets the header {header} when it signs a request"
                ))
                .advise("remove it"),
            ));
        }
        scheme.check(headers).map_err(HttpError::Invalid)
    }

    /// Sets the headers of the signature. To be called just before the request is sent, since the
    /// server checks the time.
    ///
    /// # Errors
    /// [`HttpError::NotSent`] if it cannot be signed.
    pub(super) fn sign(
        &self,
        method: &Method,
        url: &Url,
        headers: &mut HeaderMap,
        body: &[u8],
        now: SystemTime,
    ) -> Result<(), HttpError> {
        let signed = self.scheme.sign(&Payload {
            method,
            url,
            headers,
            body,
            now,
        });
        let failed = |reason: Message| {
            let name = &self.name;
            HttpError::NotSent(reason.after(format!("it cannot be signed by the rule {name:?}: ")))
        };
        for (name, mut value) in signed.map_err(failed)? {
            // Only another rule can have set this header, because `check` refuses it from a guest.
            if let Some(earlier) = headers.get(&name)
                && name == self.scheme.header()
            {
                let list = [earlier.as_bytes(), b" ", value.as_bytes()].concat();
                value =
                    HeaderValue::from_bytes(&list).map_err(|error| failed(Message::new(error)))?;
            }
            value.set_sensitive(true);
            headers.insert(name, value);
        }
        Ok(())
    }

    /// The name by which a guest requests this rule.
    pub(super) fn name(&self) -> &str {
        &self.name
    }

    /// The URL prefixes that this rule signs requests for.
    pub(super) fn hosts(&self) -> &UrlPrefixes {
        &self.hosts
    }

    /// The placeholder and the value of a secret that this rule sends to the server, for masking.
    pub(super) fn sent_secret(&self) -> Option<(String, &str)> {
        let secret = self.scheme.sent_secret()?;
        Some((placeholder::of(Kind::Signature, &self.name), secret))
    }
}

/// The signing rules of a sink.
#[derive(Clone, Debug, Default)]
pub(super) struct SigningRules(pub(super) Vec<SigningRule>);

impl SigningRules {
    /// The rules for a header with the placeholder of the rule `name`. There are several only if
    /// their scheme lists signatures, and `text` is a list of their placeholders.
    ///
    /// # Errors
    /// [`HttpError::Denied`] if one of them does not sign this.
    pub(super) fn rules(
        &self,
        name: &str,
        (header, text): (&HeaderName, &str),
        url: &Url,
    ) -> Result<Vec<&SigningRule>, HttpError> {
        let mut rules: Vec<&SigningRule> = Vec::new();
        for word in text.split(' ') {
            let rule = match placeholder::first(word) {
                Some((Kind::Signature, name)) => Some(self.rule(name, (header, word), url)?),
                _ => None,
            };
            // A repeated rule would let a guest multiply the host's work.
            let is_new = |rule: &SigningRule| rules.iter().all(|other| other.name != rule.name);
            match rule {
                Some(rule) if rule.scheme.lists_signatures() && is_new(rule) => rules.push(rule),
                _ => return Ok(vec![self.rule(name, (header, text), url)?]),
            }
        }
        Ok(rules)
    }

    /// The rule for a header in which a guest has written the placeholder of the rule `name`.
    ///
    /// # Errors
    /// [`HttpError::Denied`] if it does not sign this.
    pub(super) fn rule(
        &self,
        name: &str,
        (header, text): (&HeaderName, &str),
        url: &Url,
    ) -> Result<&SigningRule, HttpError> {
        let shown = placeholder::shown(name);
        let table = placeholder::toml_key(name);
        let origin = url.origin().ascii_serialization();
        let denied = |text| Err(HttpError::Denied(Denial::new(Denied::Signature, text)));
        let Some(rule) = self.0.iter().find(|rule| rule.name == name) else {
            let hosts = format!("[\"{origin}\"]");
            let settings = [
                ("type", "\"...\""),
                ("secret", "\"...\""),
                ("hosts", &hosts),
            ];
            let mut remedy = fill("to create one, set ", []);
            remedy.extend(assign_all_in(&format!("signing.{table}"), &settings));
            let problem = format!("there is no signing rule {shown:?} for this sink");
            return denied(Message::new(problem).advise_parts(remedy).append(
                ", or use an identity instead of the secret. For a tenant, the operator adds it \
                 to the tenant's file",
            ));
        };
        if !rule.hosts.cover(url) {
            let has_paths = rule.hosts.reach(&url.origin());
            let advice = addition("hosts", &origin, &format!("signing.{table}"), has_paths);
            return denied(
                Message::new(format!(
                    "the signing rule {shown:?} does not apply to {origin}"
                ))
                .advise_parts(advice),
            );
        }
        let wanted = rule.scheme.header();
        let placeholder = placeholder::of(Kind::Signature, name);
        if (header, text) != (wanted, placeholder.as_str()) {
            return denied(
                format!(
                    "a sink must request a signature by the rule {shown:?} with exactly the \
                     header `{wanted}: {placeholder}`"
                )
                .into(),
            );
        }
        Ok(rule)
    }
}

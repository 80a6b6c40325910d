//! Rules by which the host signs requests, so that a sink never needs the key.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::Deserialize;

use super::identity::{Cloud, IdentityRule, IdentitySection};
use super::values::{refuse_unused, required};

/// A rule that signs with a stored key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SigningRule {
    /// The secret that is the key.
    pub secret: String,
    /// The hosts for which it signs, written like `grants.http`.
    pub hosts: Vec<String>,
    /// How it signs.
    pub scheme: SigningScheme,
}

/// How a request is signed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SigningScheme {
    /// The headers of the Standard Webhooks specification.
    StandardWebhooks,
    /// HMAC with SHA-256.
    HmacSha256 {
        /// The header for the signature.
        header: String,
        /// The value of this header.
        template: String,
        /// What is signed.
        message: String,
        /// A header that gets the timestamp.
        timestamp_header: Option<String>,
    },
    /// AWS Signature Version 4.
    AwsV4 {
        /// The secret that is the access key id.
        access_key_secret: String,
        /// The secret that is the token of temporary credentials.
        session_token_secret: Option<String>,
        /// Such as `eu-west-1`.
        region: String,
        /// Such as `s3`.
        service: String,
    },
}

#[derive(Clone, Copy, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
enum Type {
    StandardWebhooks,
    #[serde(rename = "hmac-sha256")]
    HmacSha256,
    AwsV4,
    Google,
}

/// A request signing rule. Which settings apply depends on its type.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, expecting = "a table")]
pub(crate) struct Written {
    #[serde(rename = "type")]
    of: Type,
    secret: Option<String>,
    hosts: Vec<String>,
    header: Option<String>,
    template: Option<String>,
    message: Option<String>,
    timestamp_header: Option<String>,
    access_key_secret: Option<String>,
    session_token_secret: Option<String>,
    region: Option<String>,
    service: Option<String>,
    identity: Option<IdentitySection>,
    /// The OAuth scopes of a rule of type `google`. Default: cloud-platform.
    scopes: Option<Vec<String>>,
}

/// Any entry of `[signing]`.
#[derive(Clone, Debug, Deserialize)]
#[serde(try_from = "Written")]
pub(crate) enum AnyRule {
    Key(SigningRule),
    Identity(IdentityRule),
}

/// The `[signing]` section, by the kind of rule.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(from = "BTreeMap<String, AnyRule>")]
pub struct Signing {
    /// The rules that sign with a stored key, by name.
    pub keys: BTreeMap<String, SigningRule>,
    /// The rules that have a cloud identity, by name.
    pub identities: BTreeMap<String, IdentityRule>,
}

impl From<BTreeMap<String, AnyRule>> for Signing {
    fn from(rules: BTreeMap<String, AnyRule>) -> Self {
        let mut section = Self::default();
        for (name, rule) in rules {
            match rule {
                AnyRule::Key(rule) => section.keys.extend([(name, rule)]),
                AnyRule::Identity(rule) => section.identities.extend([(name, rule)]),
            }
        }
        section
    }
}

impl TryFrom<Written> for AnyRule {
    type Error = String;

    fn try_from(mut written: Written) -> Result<Self, String> {
        let rule = match written.of {
            Type::StandardWebhooks => written.with_key(SigningScheme::StandardWebhooks)?,
            Type::HmacSha256 => {
                let scheme = SigningScheme::HmacSha256 {
                    header: required("header", &mut written.header)?,
                    template: written.template.take().unwrap_or("{hex}".into()),
                    message: written.message.take().unwrap_or("{body}".into()),
                    timestamp_header: written.timestamp_header.take(),
                };
                written.with_key(scheme)?
            }
            Type::AwsV4 => written.aws()?,
            Type::Google => {
                let identity = required("identity", &mut written.identity)?;
                let cloud = identity.google(written.scopes.take())?;
                written.with_identity(cloud)
            }
        };
        refuse_unused(&[
            ("secret", written.secret.is_some()),
            ("header", written.header.is_some()),
            ("template", written.template.is_some()),
            ("message", written.message.is_some()),
            ("timestamp_header", written.timestamp_header.is_some()),
            ("access_key_secret", written.access_key_secret.is_some()),
            (
                "session_token_secret",
                written.session_token_secret.is_some(),
            ),
            ("region", written.region.is_some()),
            ("service", written.service.is_some()),
            ("identity", written.identity.is_some()),
            ("scopes", written.scopes.is_some()),
        ])?;
        Ok(rule)
    }
}

impl Written {
    fn aws(&mut self) -> Result<AnyRule, String> {
        let keys = [
            &self.secret,
            &self.access_key_secret,
            &self.session_token_secret,
        ];
        match (self.identity.take(), keys.iter().any(|key| key.is_some())) {
            (Some(identity), false) => {
                let region = required("region", &mut self.region)?;
                let cloud = identity.aws(region, required("service", &mut self.service)?)?;
                Ok(self.with_identity(cloud))
            }
            (None, true) => {
                let scheme = SigningScheme::AwsV4 {
                    access_key_secret: required("access_key_secret", &mut self.access_key_secret)?,
                    session_token_secret: self.session_token_secret.take(),
                    region: required("region", &mut self.region)?,
                    service: required("service", &mut self.service)?,
                };
                self.with_key(scheme)
            }
            (Some(_), true) => Err("identity conflicts with stored keys; remove it, or remove \
                                    secret, access_key_secret and session_token_secret"
                .into()),
            (None, false) => {
                Err("has no credentials; add identity, or secret and access_key_secret".into())
            }
        }
    }

    fn with_key(&mut self, scheme: SigningScheme) -> Result<AnyRule, String> {
        Ok(AnyRule::Key(SigningRule {
            secret: required("secret", &mut self.secret)?,
            hosts: std::mem::take(&mut self.hosts),
            scheme,
        }))
    }

    fn with_identity(&mut self, cloud: Cloud) -> AnyRule {
        let hosts = std::mem::take(&mut self.hosts);
        AnyRule::Identity(IdentityRule { hosts, cloud })
    }
}

//! Rules by which the host signs requests, so that a sink never needs the key.

use schemars::JsonSchema;
use serde::Deserialize;

/// A rule, under the name that the sink uses for it.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(try_from = "Written")]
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
}

/// A request signing rule. Which settings apply depends on its type.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, expecting = "a table")]
pub(crate) struct Written {
    #[serde(rename = "type")]
    of: Type,
    secret: String,
    hosts: Vec<String>,
    header: Option<String>,
    template: Option<String>,
    message: Option<String>,
    timestamp_header: Option<String>,
    access_key_secret: Option<String>,
    session_token_secret: Option<String>,
    region: Option<String>,
    service: Option<String>,
}

impl TryFrom<Written> for SigningRule {
    type Error = String;

    fn try_from(mut written: Written) -> Result<Self, String> {
        let need = |name: &str, value: &mut Option<String>| {
            let value = value.take();
            value.ok_or_else(|| format!("{name} is required for this type; add it"))
        };
        let scheme = match written.of {
            Type::StandardWebhooks => SigningScheme::StandardWebhooks,
            Type::HmacSha256 => SigningScheme::HmacSha256 {
                header: need("header", &mut written.header)?,
                template: written.template.take().unwrap_or("{hex}".into()),
                message: written.message.take().unwrap_or("{body}".into()),
                timestamp_header: written.timestamp_header.take(),
            },
            Type::AwsV4 => SigningScheme::AwsV4 {
                access_key_secret: need("access_key_secret", &mut written.access_key_secret)?,
                session_token_secret: written.session_token_secret.take(),
                region: need("region", &mut written.region)?,
                service: need("service", &mut written.service)?,
            },
        };
        let left = [
            ("header", written.header),
            ("template", written.template),
            ("message", written.message),
            ("timestamp_header", written.timestamp_header),
            ("access_key_secret", written.access_key_secret),
            ("session_token_secret", written.session_token_secret),
            ("region", written.region),
            ("service", written.service),
        ];
        if let Some((name, _)) = left.iter().find(|(_, value)| value.is_some()) {
            return Err(format!("{name} does not apply to this type; remove it"));
        }
        Ok(Self {
            secret: written.secret,
            hosts: written.hosts,
            scheme,
        })
    }
}

impl SigningRule {
    /// The secrets that it names, with their settings.
    pub(super) fn secrets(&self) -> impl Iterator<Item = (&'static str, &String)> {
        let more = match &self.scheme {
            SigningScheme::AwsV4 {
                access_key_secret,
                session_token_secret,
                ..
            } => [
                Some(("access_key_secret", access_key_secret)),
                session_token_secret
                    .as_ref()
                    .map(|name| ("session_token_secret", name)),
            ],
            _ => [None, None],
        };
        std::iter::once(("secret", &self.secret)).chain(more.into_iter().flatten())
    }
}

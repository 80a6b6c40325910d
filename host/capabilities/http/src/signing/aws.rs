//! AWS Signature Version 4.

use aws_credential_types::Credentials;
use aws_sigv4::http_request::{
    PayloadChecksumKind, PercentEncodingMode, SignableBody, SignableRequest, SigningSettings,
    UriPathNormalizationMode, sign,
};
use aws_sigv4::sign::v4::SigningParams;
use http::header::{AUTHORIZATION, CONTENT_TYPE, HeaderName, HeaderValue};
use mz_sink_message::Message;
use url::Position;

use super::scheme::{Payload, Scheme, SettingError, Signed};
use crate::config_error::MIN_SECRET;

static HEADER: HeaderName = AUTHORIZATION;

static SETS: [HeaderName; 3] = [
    HeaderName::from_static("x-amz-date"),
    HeaderName::from_static("x-amz-content-sha256"),
    HeaderName::from_static("x-amz-security-token"),
];

/// Credentials for a service of AWS, or for another one that is used like it.
#[derive(Clone, PartialEq, Eq)]
pub struct AwsSettings {
    /// The access key id.
    pub access_key: String,
    /// The secret access key.
    pub secret: String,
    /// The token of temporary credentials.
    pub session_token: Option<String>,
    /// Such as `eu-west-1`.
    pub region: String,
    /// The name of the service in signatures, such as `s3`.
    pub service: String,
}

pub(crate) struct AwsV4 {
    credentials: Credentials,
    region: String,
    service: String,
}

impl AwsV4 {
    pub(crate) fn new(settings: AwsSettings) -> Result<Self, SettingError> {
        let AwsSettings {
            access_key,
            secret,
            session_token,
            region,
            service,
        } = settings;
        let is_letter = |b: u8| b.is_ascii_alphanumeric() || b"-_".contains(&b);
        let is_word = |text: &str| !text.is_empty() && text.bytes().all(is_letter);
        for (field, text) in [
            ("access_key_secret", &access_key),
            ("region", &region),
            ("service", &service),
        ] {
            if !is_word(text) {
                return Err((field, "must contain only letters, digits, - and _".into()));
            }
        }
        // The token is sent to the server, so it must be long enough to mask in responses.
        let is_usable =
            |token: &String| token.len() >= MIN_SECRET && HeaderValue::from_str(token).is_ok();
        if !session_token.as_ref().is_none_or(is_usable) {
            let reason = format!("must have at least {MIN_SECRET} bytes, and no line break");
            return Err(("session_token_secret", reason.into()));
        }
        let credentials =
            Credentials::new(access_key, secret, session_token, None, "configuration");
        Ok(Self {
            credentials,
            region,
            service,
        })
    }

    fn settings(&self) -> SigningSettings {
        let mut settings = SigningSettings::default();
        // Some services require `x-amz-content-sha256`, and the others ignore it.
        settings.payload_checksum_kind = PayloadChecksumKind::XAmzSha256;
        // S3 does not normalize paths, because two object keys can differ only in a slash.
        if self.service == "s3" {
            settings.percent_encoding_mode = PercentEncodingMode::Single;
            settings.uri_path_normalization_mode = UriPathNormalizationMode::Disabled;
        }
        settings
    }
}

impl Scheme for AwsV4 {
    fn header(&self) -> &HeaderName {
        &HEADER
    }

    fn sets(&self) -> &[HeaderName] {
        &SETS
    }

    fn sign(&self, message: &Payload<'_>) -> Result<Signed, Message> {
        let identity = self.credentials.clone().into();
        let params = SigningParams::builder()
            .identity(&identity)
            .region(&self.region)
            .name(&self.service)
            .time(message.now)
            .settings(self.settings())
            .build()
            .map_err(|e| e.to_string())?;
        // Sign only these headers, because proxies may change the others.
        let headers = message
            .headers
            .iter()
            .filter(|(name, _)| name.as_str().starts_with("x-amz-") || **name == CONTENT_TYPE);
        let headers = headers.map(|(name, value)| {
            let value = std::str::from_utf8(value.as_bytes()).unwrap_or_default();
            (name.as_str(), value)
        });
        let request = SignableRequest::new(
            message.method.as_str(),
            &message.url[..Position::AfterQuery],
            headers,
            SignableBody::Bytes(message.body),
        );
        let request = request.map_err(|e| e.to_string())?;
        let signed = sign(request, &params.into()).map_err(|e| e.to_string())?;
        let (headers, _) = signed.into_parts().0.into_parts();
        let headers = headers.iter().map(|header| {
            let value = HeaderValue::from_str(header.value()).map_err(|e| e.to_string())?;
            Ok((HeaderName::from_static(header.name()), value))
        });
        headers.collect()
    }

    fn sent_secret(&self) -> Option<&str> {
        self.credentials.session_token()
    }
}

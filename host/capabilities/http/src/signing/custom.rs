//! Custom signatures, as many APIs define them: HMAC-SHA256 over a configurable message.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::header::{HeaderName, HeaderValue};
use mz_sink_message::Message;
use ring::hmac::{Context, HMAC_SHA256, Key};
use url::Position;

use super::scheme::{Payload, Scheme, SettingError, Signed};
use crate::headers;
use crate::template::Template;

/// The signature format that an API expects.
#[derive(Clone, PartialEq, Eq)]
pub struct HmacSettings {
    /// The key, as it is.
    pub secret: String,
    /// The header for the signature.
    pub header: String,
    /// The value of this header. May have `{hex}` or `{base64}` for the signature, and `{timestamp}`.
    pub template: String,
    /// What is signed. May have `{timestamp}` (seconds since the Unix epoch), `{method}`, `{path}`
    /// (with the query) and `{body}`.
    pub message: String,
    /// A header that gets the timestamp.
    pub timestamp_header: Option<String>,
}

#[derive(Clone, Copy, PartialEq)]
enum InMessage {
    Timestamp,
    Method,
    Path,
    Body,
}

#[derive(Clone, Copy, PartialEq)]
enum InHeader {
    Timestamp,
    Hex,
    Base64,
}

const MESSAGE: [(&str, InMessage); 4] = [
    ("timestamp", InMessage::Timestamp),
    ("method", InMessage::Method),
    ("path", InMessage::Path),
    ("body", InMessage::Body),
];

const HEADER: [(&str, InHeader); 3] = [
    ("timestamp", InHeader::Timestamp),
    ("hex", InHeader::Hex),
    ("base64", InHeader::Base64),
];

pub(super) struct HmacSha256 {
    key: Key,
    header: HeaderName,
    template: Template<InHeader>,
    message: Template<InMessage>,
    timestamp_header: Option<HeaderName>,
}

impl HmacSha256 {
    pub(super) fn new(settings: &HmacSettings) -> Result<Self, SettingError> {
        let name = |field, name: &str| headers::configured(name).map_err(|reason| (field, reason));
        let template = Template::parse(&settings.template, &HEADER)
            .map_err(|reason| ("template", reason.into()))?;
        if template.count(InHeader::Hex) + template.count(InHeader::Base64) != 1 {
            let reason =
                "must contain {hex} or {base64} exactly once, as a placeholder for the signature";
            return Err(("template", reason.into()));
        }
        if HeaderValue::from_str(&settings.template).is_err() {
            return Err((
                "template",
                "contains a character that is not allowed in a header".into(),
            ));
        }
        let message = Template::parse(&settings.message, &MESSAGE)
            .map_err(|reason| ("message", reason.into()))?;
        if message.count(InMessage::Body) != 1 {
            let reason = "must have {body} once; otherwise a signature would fit any body";
            return Err(("message", reason.into()));
        }
        let timestamp_header = settings.timestamp_header.as_deref();
        let timestamp_header = timestamp_header.map(|header| name("timestamp_header", header));
        let timestamp_header = timestamp_header.transpose()?;
        let is_sent = timestamp_header.is_some() || template.count(InHeader::Timestamp) > 0;
        if is_sent != (message.count(InMessage::Timestamp) > 0) {
            let reason = Message::new(
                "must have {timestamp} exactly if the request has it, in timestamp_header or in \
                 template",
            )
            .advise("otherwise the server cannot check it");
            return Err(("message", reason));
        }
        let header = name("header", &settings.header)?;
        if timestamp_header.as_ref() == Some(&header) {
            let reason = Message::new("is the header for the signature").advise("name another one");
            return Err(("timestamp_header", reason));
        }
        Ok(Self {
            key: Key::new(HMAC_SHA256, settings.secret.as_bytes()),
            header,
            template,
            message,
            timestamp_header,
        })
    }
}

impl Scheme for HmacSha256 {
    fn header(&self) -> &HeaderName {
        &self.header
    }

    fn sets(&self) -> &[HeaderName] {
        self.timestamp_header.as_slice()
    }

    fn sign(&self, message: &Payload<'_>) -> Result<Signed, Message> {
        let timestamp = message.timestamp();
        let path = &message.url[Position::BeforePath..Position::AfterQuery];
        let in_message = |field| match field {
            InMessage::Timestamp => timestamp.as_bytes(),
            InMessage::Method => message.method.as_str().as_bytes(),
            InMessage::Path => path.as_bytes(),
            InMessage::Body => message.body,
        };
        let mut mac = Context::with_key(&self.key);
        self.message.write(in_message, |piece| mac.update(piece));
        let signature = mac.sign();
        let hex = hex::encode(signature);
        let base64 = STANDARD.encode(signature);
        let text = self.template.fill(|field| match field {
            InHeader::Timestamp => timestamp.as_bytes(),
            InHeader::Hex => hex.as_bytes(),
            InHeader::Base64 => base64.as_bytes(),
        });
        let value = |bytes: &[u8]| HeaderValue::from_bytes(bytes).map_err(|e| e.to_string());
        let mut signed = vec![(self.header.clone(), value(&text)?)];
        if let Some(header) = &self.timestamp_header {
            signed.push((header.clone(), value(timestamp.as_bytes())?));
        }
        Ok(signed)
    }
}

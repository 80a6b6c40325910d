//! [Standard Webhooks](https://github.com/standard-webhooks/standard-webhooks/blob/main/spec/standard-webhooks.md),
//! with a symmetric key.

use std::ops::RangeInclusive;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::header::{HeaderMap, HeaderName, HeaderValue};
use mz_sink_message::Message;
use ring::hmac::{Context, HMAC_SHA256, Key};

use super::scheme::{Payload, Scheme, SettingError, Signed};

/// The specification's prefix for symmetric keys.
const PREFIX: &str = "whsec_";

/// The prefixes of asymmetric keys, which are not supported.
const ASYMMETRIC: [&str; 2] = ["whsk_", "whpk_"];

/// How many bytes a key may have.
const LENGTH: RangeInclusive<usize> = 24..=64;

const ID: &str = "webhook-id";
static TIMESTAMP: [HeaderName; 1] = [HeaderName::from_static("webhook-timestamp")];
static SIGNATURE: HeaderName = HeaderName::from_static("webhook-signature");

pub(super) struct Webhook(Key);

impl Webhook {
    pub(super) fn new(secret: &str) -> Result<Self, SettingError> {
        let wrong = |reason: Message| ("secret", reason);
        if ASYMMETRIC.iter().any(|prefix| secret.starts_with(prefix)) {
            return Err(wrong(
                Message::new("is a key for asymmetric signatures, which are not supported")
                    .advise("use one that begins with whsec_"),
            ));
        }
        let key = STANDARD.decode(secret.strip_prefix(PREFIX).unwrap_or(secret));
        let key = key.ok().filter(|key| LENGTH.contains(&key.len()));
        let key = key.ok_or_else(|| {
            wrong(
                "must be whsec_ and 24 to 64 random bytes in base64, such as the output of: echo \
                 whsec_$(head -c 32 /dev/urandom | base64)"
                    .into(),
            )
        })?;
        Ok(Self(Key::new(HMAC_SHA256, &key)))
    }
}

impl Scheme for Webhook {
    fn header(&self) -> &HeaderName {
        &SIGNATURE
    }

    fn sets(&self) -> &[HeaderName] {
        &TIMESTAMP
    }

    fn lists_signatures(&self) -> bool {
        true
    }

    /// The signed message is `id.timestamp.body`. If the id could contain a period, a signature
    /// would also be valid for another id and timestamp.
    fn check(&self, headers: &HeaderMap) -> Result<(), Message> {
        let mut ids = headers.get_all(ID).iter();
        match (ids.next(), ids.next()) {
            (Some(id), None) if !id.is_empty() && !id.as_bytes().contains(&b'.') => Ok(()),
            (None, _) => Err(Message::new(format!("the header {ID} is missing"))
                .advise("give each message an id, and reuse it when the message is resent")),
            _ => Err(format!("the header {ID} must contain one id, without a period").into()),
        }
    }

    fn sign(&self, message: &Payload<'_>) -> Result<Signed, Message> {
        let timestamp = message.timestamp();
        let id = message
            .headers
            .get(ID)
            .map_or(&b""[..], HeaderValue::as_bytes);
        let mut mac = Context::with_key(&self.0);
        for piece in [id, b".", timestamp.as_bytes(), b".", message.body] {
            mac.update(piece);
        }
        let signature = format!("v1,{}", STANDARD.encode(mac.sign()));
        let value = |text: &str| HeaderValue::from_str(text).map_err(|e| e.to_string());
        Ok(vec![
            (TIMESTAMP[0].clone(), value(&timestamp)?),
            (SIGNATURE.clone(), value(&signature)?),
        ])
    }
}

//! An OAuth bearer token that the host has obtained.

use http::header::{AUTHORIZATION, HeaderName, HeaderValue};
use mz_sink_message::Message;

use super::scheme::{Payload, Scheme, SettingError, Signed};
use crate::config_error::MIN_SECRET;

static HEADER: HeaderName = AUTHORIZATION;

pub(crate) struct Bearer {
    token: String,
    value: HeaderValue,
}

impl Bearer {
    /// Fails for a token that cannot be sent, or is too short to be masked.
    pub(crate) fn new(token: String) -> Result<Self, SettingError> {
        match HeaderValue::try_from(format!("Bearer {token}")) {
            Ok(value) if token.len() >= MIN_SECRET => Ok(Self { token, value }),
            _ => Err(("identity", "has issued an invalid token".into())),
        }
    }
}

impl Scheme for Bearer {
    fn header(&self) -> &HeaderName {
        &HEADER
    }

    fn sets(&self) -> &[HeaderName] {
        &[]
    }

    fn sign(&self, _: &Payload<'_>) -> Result<Signed, Message> {
        Ok(vec![(AUTHORIZATION, self.value.clone())])
    }

    fn sent_secret(&self) -> Option<&str> {
        Some(&self.token)
    }
}

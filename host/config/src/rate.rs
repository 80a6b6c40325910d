//! How fast a sink may use HTTP.

use std::num::NonZeroU32;

use schemars::JsonSchema;
use serde::Deserialize;
use serde::de::{Deserializer, Error};

use super::values::bytes;

/// Rate limits per second. An unset field means no limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields, expecting = "a table")]
pub struct HttpRate {
    /// Requests.
    pub requests_per_second: Option<NonZeroU32>,
    /// Bytes of request bodies.
    #[serde(deserialize_with = "some_bytes")]
    #[schemars(with = "crate::json_schema::Size")]
    pub sent_per_second: Option<NonZeroU32>,
    /// Bytes of response bodies, as sent by the server.
    #[serde(deserialize_with = "some_bytes")]
    #[schemars(with = "crate::json_schema::Size")]
    pub received_per_second: Option<NonZeroU32>,
}

fn some_bytes<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<NonZeroU32>, D::Error> {
    let bytes = u32::try_from(bytes(deserializer)?).ok();
    let bytes = bytes.and_then(NonZeroU32::new);
    bytes.map_or_else(
        || Err(D::Error::custom("must be 1B to 4095MiB")),
        |some| Ok(Some(some)),
    )
}

//! How fast a sink may use HTTP.

use std::num::NonZeroU32;
use std::str::FromStr;
use std::time::Duration;

use schemars::JsonSchema;
use serde::Deserialize;
use serde::de::value::MapAccessDeserializer;
use serde::de::{Deserializer, Error, MapAccess, Visitor};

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

/// At most `requests` requests in any `period`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RequestQuota {
    /// The most requests.
    pub requests: NonZeroU32,
    /// The length of the sliding window.
    pub period: Duration,
}

impl FromStr for RequestQuota {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        const EXPECTED: &str = "must be a number of requests per s, min, hour or day, such as \
            \"60/min\" or \"60/min, 15000/day\"";
        let (requests, unit) = text.split_once('/').ok_or(EXPECTED)?;
        let seconds = match unit.trim() {
            "s" | "sec" | "second" => 1,
            "min" | "minute" => 60,
            "h" | "hour" => 60 * 60,
            "d" | "day" => 24 * 60 * 60,
            _ => return Err(EXPECTED),
        };
        Ok(Self {
            requests: requests.trim().parse().map_err(|_| EXPECTED)?,
            period: Duration::from_secs(seconds),
        })
    }
}

/// Rate limits of a sink. An unset field means no limit.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct SinkRate {
    /// The most requests in any second, minute, hour or day, such as "60/min, 15000/day".
    #[serde(deserialize_with = "quotas")]
    #[schemars(with = "String")]
    pub quota: Vec<RequestQuota>,
    /// Requests.
    requests_per_second: Option<NonZeroU32>,
    /// Bytes of request bodies.
    #[serde(deserialize_with = "some_bytes")]
    #[schemars(with = "crate::json_schema::Size")]
    sent_per_second: Option<NonZeroU32>,
    /// Bytes of response bodies, as sent by the server.
    #[serde(deserialize_with = "some_bytes")]
    #[schemars(with = "crate::json_schema::Size")]
    received_per_second: Option<NonZeroU32>,
}

impl SinkRate {
    /// Returns the limits per second, without the quotas.
    pub fn per_second(&self) -> HttpRate {
        HttpRate {
            requests_per_second: self.requests_per_second,
            sent_per_second: self.sent_per_second,
            received_per_second: self.received_per_second,
        }
    }
}

/// Reads a table, or a string that stands for its `quota`.
pub(crate) fn sink_rate<'de, D: Deserializer<'de>>(deserializer: D) -> Result<SinkRate, D::Error> {
    struct StringOrTable;

    impl<'de> Visitor<'de> for StringOrTable {
        type Value = SinkRate;

        fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
            f.write_str("a string such as 60/min, or a table")
        }

        fn visit_str<E: Error>(self, text: &str) -> Result<SinkRate, E> {
            Ok(SinkRate {
                quota: parse_quotas(text)?,
                ..SinkRate::default()
            })
        }

        fn visit_map<M: MapAccess<'de>>(self, table: M) -> Result<SinkRate, M::Error> {
            SinkRate::deserialize(MapAccessDeserializer::new(table))
        }
    }

    deserializer.deserialize_any(StringOrTable)
}

fn quotas<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<RequestQuota>, D::Error> {
    parse_quotas(&String::deserialize(deserializer)?)
}

fn parse_quotas<E: Error>(text: &str) -> Result<Vec<RequestQuota>, E> {
    let quotas = text.split(',').map(str::parse);
    quotas.collect::<Result<_, _>>().map_err(E::custom)
}

fn some_bytes<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<NonZeroU32>, D::Error> {
    let bytes = u32::try_from(bytes(deserializer)?).ok();
    let bytes = bytes.and_then(NonZeroU32::new);
    bytes.map_or_else(
        || Err(D::Error::custom("must be 1B to 4095MiB")),
        |some| Ok(Some(some)),
    )
}

//! The preset of a component that is not built in. It depends only on the typed URL.

use toml::Value;
use url::Url;

use crate::presets;
use crate::target::{Preset, Target, TargetError};

/// How a component reaches its target.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Protocol {
    /// With requests at or below a URL.
    Http,
    /// Over the connection `postgres.main`.
    Postgres,
    /// Over the connection `capabilities.redis.main`.
    Redis,
}

impl Protocol {
    /// The protocol that the scheme of `address` names; by default HTTP.
    pub fn of(address: &str) -> Self {
        match Url::parse(address.split_inclusive(':').next().unwrap_or_default()) {
            Ok(url) if presets::POSTGRES.contains(&url.scheme()) => Self::Postgres,
            Ok(url) if presets::REDIS.contains(&url.scheme()) => Self::Redis,
            _ => Self::Http,
        }
    }

    /// A valid `--to`.
    pub fn example(self) -> &'static str {
        match self {
            Self::Http => "https://api.example.com/orders",
            Self::Postgres => "postgres://mz_sink@db.example.com/app",
            Self::Redis => "redis://mz_sink@cache.example.com:6379",
        }
    }

    /// The grant or the connection, without `[sink]`.
    pub fn preset(
        self,
        address: &str,
        is_set: &dyn Fn(&str) -> bool,
    ) -> Result<Preset, TargetError> {
        let target = Target {
            address,
            collection: "",
            is_set,
            variable: &|_| None,
        };
        match self {
            Self::Postgres => presets::postgres_connection(&target),
            Self::Redis => presets::redis_connection(&target),
            Self::Http => presets::fixed_prefix(&target).map(|grant| Preset {
                tables: format!("[grants]\nhttp = [{}]\n", Value::from(grant.as_str())),
                grant,
                ..Preset::default()
            }),
        }
    }
}

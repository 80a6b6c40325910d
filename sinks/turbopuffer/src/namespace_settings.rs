//! The settings that each new namespace of a view gets. They have the form of turbopuffer's API.

use std::collections::BTreeMap;
use std::num::NonZeroU32;

use mz_sink_guest::Error;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::config::{Config, invalid};

/// How a namespace is encrypted.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Encryption {
    /// Who manages the key.
    #[serde(default)]
    mode: Mode,
    /// The customer-managed key: its ARN on AWS, or its resource name on GCP.
    #[serde(skip_serializing_if = "Option::is_none")]
    key_name: Option<String>,
    /// The AWS KMS encryption context.
    #[serde(skip_serializing_if = "Option::is_none")]
    encryption_context: Option<BTreeMap<String, String>>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
enum Mode {
    /// The key in `key_name`.
    #[default]
    CustomerManaged,
    /// turbopuffer's own server-side encryption.
    Default,
}

impl Encryption {
    pub(crate) fn check(&self) -> Result<(), Error> {
        match self.mode {
            Mode::CustomerManaged if self.key_name.as_ref().is_none_or(String::is_empty) => {
                Err(invalid(
                    "`encryption.key_name` is missing: set it to the key's ARN or resource name",
                ))
            }
            Mode::Default if self.key_name.is_some() || self.encryption_context.is_some() => Err(
                invalid("`encryption.mode = \"default\"` does not use a key")
                    .advise("remove `mode`, or the other fields"),
            ),
            _ => Ok(()),
        }
    }
}

/// How a namespace is partitioned.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Sharding {
    /// The number of shards.
    #[schemars(range(max = 256))]
    num_shards: NonZeroU32,
}

/// Whether a namespace has reserved compute.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
#[serde(untagged, deny_unknown_fields)]
#[non_exhaustive]
pub enum Pinning {
    /// `true` pins it with one replica, and `false` unpins it.
    Switch(bool),
    /// Pins it with several replicas.
    Replicas {
        /// The number of read replicas.
        replicas: NonZeroU32,
    },
}

/// The configured settings that a namespace with this metadata was not created with.
pub(crate) fn not_applied(config: &Config, metadata: &Value) -> Vec<&'static str> {
    let key_name = metadata["encryption"]["key_name"].as_str();
    let num_shards = metadata["sharding"]["num_shards"].as_u64().unwrap_or(1);
    let mut settings = Vec::new();
    if config
        .encryption
        .as_ref()
        .is_some_and(|encryption| encryption.key_name.as_deref() != key_name)
    {
        settings.push("encryption");
    }
    if config
        .sharding
        .is_some_and(|sharding| u64::from(sharding.num_shards.get()) != num_shards)
    {
        settings.push("sharding");
    }
    settings
}

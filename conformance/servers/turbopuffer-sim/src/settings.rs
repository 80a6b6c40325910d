//! The settings of a namespace: encryption, sharding and pinning. They are stored, but have no effect.

use std::collections::BTreeMap;
use std::num::NonZeroU32;

use serde::{Deserialize, Deserializer, Serialize};

use crate::error::{Refusal, Result};

const MAX_SHARDS: u32 = 256;

#[derive(Clone, Default, PartialEq, Deserialize, Serialize)]
#[serde(tag = "mode", rename_all = "kebab-case", deny_unknown_fields)]
pub(crate) enum Encryption {
    #[default]
    Default,
    CustomerManaged {
        key_name: String,
        #[serde(skip_serializing_if = "Option::is_none")]
        encryption_context: Option<BTreeMap<String, String>>,
    },
}

#[derive(Clone, Copy, PartialEq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Sharding {
    num_shards: u32,
}

#[derive(Clone, Copy, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Pinning {
    replicas: Option<NonZeroU32>,
}

#[derive(Deserialize)]
#[serde(untagged)]
enum PinningRequest {
    Switch(Option<bool>),
    Options(Pinning),
}

/// The body of a request that updates metadata.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct MetadataUpdate {
    /// Null removes the pinning, and an absent field keeps it.
    #[serde(default, deserialize_with = "present")]
    pinning: Option<PinningRequest>,
}

fn present<'de, D: Deserializer<'de>>(
    from: D,
) -> std::result::Result<Option<PinningRequest>, D::Error> {
    PinningRequest::deserialize(from).map(Some)
}

#[derive(Clone, Default)]
pub(crate) struct Settings {
    pub(crate) encryption: Encryption,
    pub(crate) sharding: Option<Sharding>,
    pub(crate) pinning: Option<Pinning>,
}

impl Settings {
    /// The settings after a write. Only the first write of a namespace can set encryption and sharding.
    pub(crate) fn after_write(
        stored: Option<&Self>,
        encryption: Option<Encryption>,
        sharding: Option<Sharding>,
    ) -> Result<Self> {
        if let Some(stored) = stored {
            if encryption.is_some_and(|sent| sent != stored.encryption) || sharding.is_some() {
                return Err(Refusal::bad(
                    "encryption and sharding can only be set by the first write",
                ));
            }
            return Ok(stored.clone());
        }
        if sharding.is_some_and(|sharding| !(1..=MAX_SHARDS).contains(&sharding.num_shards)) {
            return Err(Refusal::bad(format_args!(
                "num_shards must be 1 to {MAX_SHARDS}"
            )));
        }
        if let Some(Encryption::CustomerManaged { key_name, .. }) = &encryption
            && !key_name.starts_with("projects/")
            && !key_name.starts_with("arn:")
        {
            return Err(Refusal::bad(format_args!(
                "Malformed Cloud KMS crypto key: {key_name}"
            )));
        }
        Ok(Self {
            encryption: encryption.unwrap_or_default(),
            sharding,
            pinning: None,
        })
    }

    pub(crate) fn update(&mut self, update: &MetadataUpdate) {
        let replicas = match update.pinning {
            None => return,
            Some(PinningRequest::Switch(None | Some(false))) => None,
            Some(PinningRequest::Switch(Some(true))) => Some(NonZeroU32::MIN),
            Some(PinningRequest::Options(pinning)) => pinning.replicas.or(Some(NonZeroU32::MIN)),
        };
        self.pinning = replicas.map(|replicas| Pinning {
            replicas: Some(replicas),
        });
    }
}

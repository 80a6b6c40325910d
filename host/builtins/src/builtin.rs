//! The table of built-in sinks.

use std::io::{self, Read};
use std::path::{Path, PathBuf};

use flate2::read::GzDecoder;

use crate::target::{Preset, Target, TargetError};
use crate::{presets, queues};

/// Selects a built-in sink even if a file has its name.
const PREFIX: &str = "builtin:";

static BUILTINS: &[Builtin] = &[
    Builtin {
        name: "postgres",
        example_target: "postgres://mz_sink@db.example.com/app",
        default_target: None,
        stores_checkpoint: true,
        compressed: include_bytes!("../components/postgres.wasm.gz"),
        preset: presets::postgres,
    },
    Builtin {
        name: "turbopuffer",
        example_target: "aws-us-east-1",
        default_target: Some("aws-us-east-1"),
        stores_checkpoint: true,
        compressed: include_bytes!("../components/turbopuffer.wasm.gz"),
        preset: presets::turbopuffer,
    },
    Builtin {
        name: "opensearch",
        example_target: "https://search.example.com:9200",
        default_target: None,
        stores_checkpoint: true,
        compressed: include_bytes!("../components/opensearch.wasm.gz"),
        preset: presets::opensearch,
    },
    Builtin {
        name: "webhook",
        example_target: "https://api.example.com/hooks/orders",
        default_target: None,
        stores_checkpoint: false,
        compressed: include_bytes!("../components/webhook.wasm.gz"),
        preset: presets::webhook,
    },
    Builtin {
        name: "redis",
        example_target: "redis://mz_sink@cache.example.com:6379",
        default_target: None,
        stores_checkpoint: true,
        compressed: include_bytes!("../components/redis.wasm.gz"),
        preset: presets::redis,
    },
    Builtin {
        name: "redis-streams",
        example_target: "redis://mz_sink@cache.example.com:6379",
        default_target: None,
        stores_checkpoint: true,
        compressed: include_bytes!("../components/redis-streams.wasm.gz"),
        preset: presets::redis_streams,
    },
    Builtin {
        name: "sqs",
        example_target: "https://sqs.eu-west-1.amazonaws.com/123456789012/orders.fifo",
        default_target: None,
        stores_checkpoint: false,
        compressed: include_bytes!("../components/sqs.wasm.gz"),
        preset: queues::sqs,
    },
    Builtin {
        name: "pubsub",
        example_target: "projects/my-project/topics/orders",
        default_target: None,
        stores_checkpoint: false,
        compressed: include_bytes!("../components/pubsub.wasm.gz"),
        preset: queues::pubsub,
    },
];

/// A sink that is embedded in the program.
pub struct Builtin {
    /// Its name, which is also its folder in `sinks/`.
    pub name: &'static str,
    /// A valid `--to`, for messages and examples.
    pub example_target: &'static str,
    /// The target that `init` writes if it is given none.
    pub default_target: Option<&'static str>,
    /// Whether it stores its checkpoint in the target. The contract does not say that of an event sink.
    pub stores_checkpoint: bool,
    compressed: &'static [u8],
    preset: fn(&Target) -> Result<Preset, TargetError>,
}

impl Builtin {
    /// All built-in sinks.
    pub fn all() -> &'static [Self] {
        BUILTINS
    }

    /// Their names, separated by commas.
    pub fn names() -> String {
        let names: Vec<_> = BUILTINS.iter().map(|builtin| builtin.name).collect();
        names.join(", ")
    }

    /// Looks up `NAME` or `builtin:NAME`.
    pub fn named(name: &str) -> Option<&'static Self> {
        let name = name.strip_prefix(PREFIX).unwrap_or(name);
        BUILTINS.iter().find(|builtin| builtin.name == name)
    }

    /// The sink that a component's `path` stands for, unless `directory` has a file of that name.
    /// A broken link counts as a file, so that a missing override is an error.
    pub fn resolve_in(directory: &Path, path: &Path) -> Option<&'static Self> {
        let name = path.to_str()?;
        let builtin = Self::named(name)?;
        let file = directory.join(path);
        let is_shadowed = file.symlink_metadata().is_ok() && !file.is_dir();
        (name.starts_with(PREFIX) || !is_shadowed).then_some(builtin)
    }

    /// [`Self::resolve_in`] the working directory.
    pub fn resolve(path: &Path) -> Option<&'static Self> {
        Self::resolve_in(Path::new(""), path)
    }

    /// A path that resolves to this sink in every directory.
    pub fn path(&self) -> PathBuf {
        format!("{PREFIX}{}", self.name).into()
    }

    /// Decompresses the component.
    ///
    /// # Errors
    /// Returns an error if the embedded data is corrupt.
    pub fn component(&self) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        GzDecoder::new(self.compressed).read_to_end(&mut bytes)?;
        Ok(bytes)
    }

    /// The settings for writing to `address`. `collection` names the index or namespace, and `is_set`
    /// reports whether an environment variable has a value.
    ///
    /// # Errors
    /// Returns an error if this sink cannot write to such an address.
    pub fn preset(
        &self,
        address: &str,
        collection: &str,
        is_set: &dyn Fn(&str) -> bool,
    ) -> Result<Preset, TargetError> {
        (self.preset)(&Target {
            address,
            collection,
            is_set,
            variable: &|_| None,
        })
    }

    /// [`Self::preset`] with the values of environment variables, such as a region.
    ///
    /// # Errors
    /// Returns an error if this sink cannot write to such an address.
    pub fn preset_in(
        &self,
        address: &str,
        collection: &str,
        variable: &dyn Fn(&str) -> Option<String>,
    ) -> Result<Preset, TargetError> {
        (self.preset)(&Target {
            address,
            collection,
            is_set: &|name| variable(name).is_some(),
            variable,
        })
    }
}

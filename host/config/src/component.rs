//! The component itself, and what it may be made of.

use std::path::{Path, PathBuf};
use std::time::Duration;

use bytesize::{GIB, MIB};
use mz_sink_builtins::Builtin;
use mz_sink_message::Message;
use schemars::JsonSchema;
use serde::Deserialize;

use super::registry::{ComponentPlace, Image};
use super::values::{bytes, duration};

/// With less memory than this, the compiler itself cannot run.
const LEAST_COMPILE_MEMORY: u64 = 64 * MIB;

/// The component itself.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(
    default,
    deny_unknown_fields,
    expecting = "a table, such as component.file = \"postgres\""
)]
pub struct Component {
    /// A file or a built-in sink, as it is written. See [`crate::Config::named_component`].
    pub(crate) file: Option<PathBuf>,
    /// An image reference, as an alternative to `file`.
    pub(crate) image: Option<String>,
    /// `sha256:` and 64 hex digits. Without it, any component runs.
    pub digest: Option<String>,
    /// The cache of compiled components. Default: a directory in the user's cache.
    pub cache_dir: Option<PathBuf>,
    /// The largest size of this cache, in bytes.
    #[serde(deserialize_with = "bytes")]
    pub cache_size: u64,
    /// The folder for components from registries, where it is not the one in the cache: tenants
    /// must not get what another one has fetched with a password.
    #[serde(skip)]
    pub fetched_dir: Option<PathBuf>,
}

impl Default for Component {
    fn default() -> Self {
        Self {
            file: None,
            image: None,
            digest: None,
            cache_dir: None,
            cache_size: GIB,
            fetched_dir: None,
        }
    }
}

impl Component {
    /// The component that the configuration `path` names. An error is about `image`.
    pub(crate) fn place(&self, path: &Path) -> Result<Option<ComponentPlace>, Message> {
        let directory = path.parent().unwrap_or(Path::new(""));
        Ok(match (&self.file, &self.image) {
            (Some(_), Some(_)) => {
                return Err(
                    Message::new("conflicts with component.file").advise("keep one of them")
                );
            }
            (Some(file), None) => {
                let builtin = Builtin::resolve_in(directory, file);
                Some(ComponentPlace::File(
                    builtin.map_or_else(|| directory.join(file), Builtin::path),
                ))
            }
            (None, Some(image)) => Some(ComponentPlace::Image(Image::parse(image)?)),
            (None, None) => None,
        })
    }
}

/// Limits on a component's structure and compilation. They are checked before the component runs.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields, expecting = "a table")]
pub struct ComponentLimits {
    /// Size of the file, in bytes.
    #[serde(deserialize_with = "bytes")]
    #[schemars(with = "crate::json_schema::Size")]
    pub size: u64,
    /// Timeout for fetching the component from a registry.
    #[serde(deserialize_with = "duration")]
    #[schemars(with = "crate::json_schema::Duration")]
    pub fetch_timeout: Duration,
    /// Nesting depth of components and modules.
    pub nesting: u64,
    /// Core modules.
    pub modules: u64,
    /// Functions with a body.
    pub functions: u64,
    /// Types.
    pub types: u64,
    /// Imports of all modules and components.
    pub imports: u64,
    /// Exports of all modules and components.
    pub exports: u64,
    /// Imports, exports, aliases and functions between instances, counted for each instance.
    pub definitions: u64,
    /// Instances of modules and components.
    pub instances: u64,
    /// Host memory for all instances in bytes, excluding linear memories and tables.
    #[serde(deserialize_with = "bytes")]
    #[schemars(with = "crate::json_schema::Size")]
    pub instance_size: u64,
    /// Linear memories of all instances.
    pub memories: u64,
    /// Tables of all instances.
    pub tables: u64,
    /// Elements of all tables, initially and after growth.
    pub table_elements: u64,
    /// Memory of the compiler process, in bytes.
    #[serde(deserialize_with = "bytes")]
    #[schemars(with = "crate::json_schema::Size")]
    pub compile_memory: u64,
    /// CPU time of the compiler process, in whole seconds.
    #[serde(deserialize_with = "duration")]
    #[schemars(with = "crate::json_schema::Duration")]
    pub compile_timeout: Duration,
    /// Size of the compiled component, in bytes.
    #[serde(deserialize_with = "bytes")]
    #[schemars(with = "crate::json_schema::Size")]
    pub compiled_size: u64,
}

impl Default for ComponentLimits {
    fn default() -> Self {
        Self {
            size: 64 * MIB,
            fetch_timeout: Duration::from_secs(300),
            nesting: 16,
            modules: 200,
            functions: 250_000,
            types: 100_000,
            imports: 100_000,
            exports: 100_000,
            definitions: 50_000,
            instances: 500,
            instance_size: 64 * MIB,
            memories: 4,
            tables: 16,
            table_elements: 1_000_000,
            compile_memory: GIB,
            compile_timeout: Duration::from_secs(120),
            compiled_size: 256 * MIB,
        }
    }
}

impl ComponentLimits {
    /// Checks what serde cannot see. The error is the setting and what is wrong with it.
    pub(super) fn check(&self) -> Result<(), (String, Message)> {
        let wrong = |setting: &str, message: &str| {
            Err((format!("limits.component.{setting}"), message.into()))
        };
        for (setting, value) in [
            ("size", self.size),
            // Every component contains a module, so the nesting is at least 1.
            ("nesting", self.nesting),
            ("modules", self.modules),
            ("functions", self.functions),
            ("types", self.types),
            ("exports", self.exports),
            ("definitions", self.definitions),
            ("instances", self.instances),
            ("instance_size", self.instance_size),
            ("compiled_size", self.compiled_size),
        ] {
            if value == 0 {
                return wrong(setting, "must be greater than 0");
            }
        }
        if self.fetch_timeout.is_zero() {
            return wrong("fetch_timeout", "must be greater than 0s");
        }
        if self.compile_memory < LEAST_COMPILE_MEMORY {
            return wrong("compile_memory", "must be at least 64MiB");
        }
        if self.compile_timeout < Duration::from_secs(1) {
            return wrong("compile_timeout", "must be at least 1s");
        }
        Ok(())
    }
}

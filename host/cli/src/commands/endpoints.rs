//! `--from` and `--to`: a sink without a configuration file.

use std::path::Path;

use mz_sink_runtime::scaffold::Request;
use mz_sink_runtime::{Builtin, Failure};
use mz_sink_supervisor::locate::{self, LocatedSink};

use crate::commands::overrides::{OverrideArguments, SummarizedSink};
use crate::commands::runtime::block_on_thread;
use crate::config::ComponentPlace;

/// Stands for the configuration file in messages.
const ORIGIN: &str = "(command line)";

/// The source and the target.
#[derive(Default, clap::Args)]
pub struct Endpoints {
    /// Use no configuration file: read this object from MATERIALIZE_URL. Repeatable.
    #[arg(
        long,
        value_name = "OBJECT",
        group = "origin",
        requires = "to",
        conflicts_with = "config"
    )]
    from: Vec<String>,
    /// Read this SELECT instead of `--from`.
    #[arg(
        long,
        value_name = "SQL",
        group = "origin",
        requires_all = ["to", "name"],
        conflicts_with = "config"
    )]
    query: Option<String>,
    /// The name of `--query` in the target. It also identifies the sink.
    #[arg(long, requires = "query", conflicts_with_all = ["from", "config"])]
    name: Option<String>,
    /// The target of `--from`: a URL, or a turbopuffer region.
    #[arg(
        long,
        value_name = "URL",
        requires = "origin",
        conflicts_with = "config"
    )]
    to: Option<String>,
    /// The key columns of `--from`, separated by commas. Default: the key that Materialize has
    /// proved unique.
    #[arg(
        long,
        value_name = "[VIEW=]COLUMNS",
        requires = "origin",
        conflicts_with = "config"
    )]
    key: Vec<String>,
}

impl Endpoints {
    /// Whether they are given.
    pub fn is_given(&self) -> bool {
        self.to.is_some()
    }

    /// Identifies the sink of these flags, or else of its file, without loading it. It can hold secrets.
    pub fn identity(
        &self,
        component: Option<&ComponentPlace>,
        config: Option<&Path>,
        overrides: &OverrideArguments,
    ) -> Option<String> {
        if !self.is_given() {
            let file = locate::component_and_file(component, config)
                .1
                .canonicalize()
                .ok()?;
            return Some(
                serde_json::json!((file.to_string_lossy(), overrides.identity())).to_string(),
            );
        }
        let materialize = std::env::var("MATERIALIZE_URL").unwrap_or_default();
        let servers = [self.to.as_deref()?, &materialize].map(mz_sink_core::evolution::address);
        let source = (&self.from, &self.query, &self.name);
        let flags = (
            component?.to_string(),
            source,
            servers,
            overrides.identity(),
        );
        Some(serde_json::json!(flags).to_string())
    }

    /// Derives the sink if they are given.
    ///
    /// # Errors
    /// Returns an error if the component or a flag cannot be used.
    pub fn derive(
        &self,
        component: Option<&ComponentPlace>,
        overrides: &OverrideArguments,
    ) -> Result<Option<SummarizedSink>, Failure> {
        let Some(to) = &self.to else {
            return Ok(None);
        };
        let component = component.filter(|component| locate::as_config_file(component).is_none());
        let component = component.ok_or_else(|| {
            Failure::usage("arguments", "--to needs a component").advise(format!(
                "pass a .wasm file, an oci:// image or one of {}",
                Builtin::names()
            ))
        })?;
        let request = Request {
            component,
            objects: &self.from,
            query: self.query.as_deref().zip(self.name.as_deref()),
            keys: &self.key,
            ask_key: |_| Ok(Vec::new()),
            target: to,
            overrides: &overrides.parse()?,
            path: Path::new(ORIGIN),
            is_saved: false,
        };
        let (found, preset) = block_on_thread(async || request.derive().await)?;
        if let Some(reason) = preset.needs_file {
            return Err(Failure::usage("arguments", reason));
        }
        crate::reader::set_sink_id(&found.config.sink_id);
        let sink = LocatedSink::derived(component.clone(), found.config, found.document.text());
        Ok(Some((sink, found.summary)))
    }
}

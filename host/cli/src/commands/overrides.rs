//! The flags that change a configuration, with or without a file.

use std::collections::BTreeSet;
use std::path::Path;

use mz_sink_runtime::Failure;
use mz_sink_runtime::scaffold::{self, Overrides};
use mz_sink_supervisor::locate::{self, LocatedSink};

use crate::commands::runtime::block_on_thread;
use crate::config::{ComponentPlace, ConfigError};

/// A sink, and the lines that say what its flags have derived and granted.
pub type SummarizedSink = (LocatedSink, Vec<String>);

/// Changes to a configuration. They are parsed later, because clap's errors quote values.
#[derive(Clone, clap::Args)]
pub struct OverrideArguments {
    /// Change a setting, such as sink.schema=reporting. Repeatable.
    #[arg(long, value_name = "DOTTED.KEY=VALUE")]
    set: Vec<String>,
    /// Add a secret, which is sent only to `--to`, or with NAME=ENV_VAR@URL only there. Repeatable.
    #[arg(long, value_name = "NAME=ENV_VAR")]
    secret: Vec<String>,
    /// Also grant HTTP requests at or below this URL. Repeatable.
    #[arg(long, value_name = "URL")]
    allow: Vec<String>,
    /// The id under which the checkpoint is stored. Name a new one for a second sink, or the old one to change a sink.
    #[arg(long, value_name = "ID")]
    pub(super) sink_id: Option<String>,
    /// Deliver arrays, jsonb, times and bytea as typed JSON. Sets source.typed_values.
    #[arg(long)]
    typed_values: bool,
    /// What a leased sink does with rows that it has not written. Sets target.other_rows.
    #[arg(long, value_name = "POLICY", value_parser = ["refuse", "keep", "replace"])]
    other_rows: Option<String>,
}

impl OverrideArguments {
    /// Whether none is given.
    pub fn is_empty(&self) -> bool {
        self.set.is_empty()
            && self.secret.is_empty()
            && self.allow.is_empty()
            && self.sink_id.is_none()
            && !self.typed_values
            && self.other_rows.is_none()
    }

    /// The flags that can select another sink, in a fixed order.
    pub(super) fn identity(&self) -> BTreeSet<&String> {
        let sections = ["sink", "postgres", "capabilities", "materialize"];
        let is_selecting = |assignment: &&String| {
            sections
                .iter()
                .any(|section| assignment.starts_with(section))
        };
        self.set
            .iter()
            .filter(is_selecting)
            .chain(&self.sink_id)
            .collect()
    }

    /// Checks their syntax.
    ///
    /// # Errors
    /// Returns an error that names the flag.
    pub fn parse(&self) -> Result<Overrides, Failure> {
        let mut set = self.set.clone();
        set.extend(self.typed_values.then(|| "source.typed_values=true".into()));
        set.extend(
            self.other_rows
                .iter()
                .map(|value| format!("target.other_rows={value}")),
        );
        Overrides::parse(self.sink_id.as_deref(), &set, &self.secret, &self.allow)
    }

    /// [`locate::in_files`] with these changes.
    ///
    /// # Errors
    /// Returns an error if the file is missing, or the result is invalid.
    pub fn load(
        &self,
        argument: Option<&ComponentPlace>,
        config: Option<&Path>,
    ) -> Result<SummarizedSink, Failure> {
        if self.is_empty() {
            return Ok((locate::in_files(argument, config)?, Vec::new()));
        }
        let overrides = self.parse()?;
        let (component, file) = locate::component_and_file(argument, config);
        let found =
            block_on_thread(async || scaffold::load_with(&file, component, &overrides).await)?;
        if let Some(sink_id) = &self.sink_id {
            crate::reader::set_sink_id(sink_id);
        }
        let sink = LocatedSink::edited(component.cloned(), found.config, &found.document);
        Ok((sink, found.summary))
    }

    /// Replaces an error about one setting that a file lacks by an error about all of them.
    pub fn with_all_missing(
        &self,
        error: Failure,
        argument: Option<&ComponentPlace>,
        config: Option<&Path>,
    ) -> Failure {
        let (component, file) = locate::component_and_file(argument, config);
        let Some(field) = ConfigError::field_in(error.message(), &file) else {
            return error;
        };
        let all = block_on_thread(async || {
            Ok(scaffold::missing_settings(field, &file, component, &self.parse()?).await)
        });
        all.ok().flatten().unwrap_or(error)
    }
}

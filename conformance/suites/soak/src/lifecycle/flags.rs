//! A sink that is given by `--from`, `--to` and `--set` instead of a file.

use std::time::Duration;

use anyhow::{Context, Result};

use super::plan::Edit;
use super::row::KEY;
use super::sink::{Mode, Sink};
use super::targets::Target;

/// The beginnings of the settings that the other flags derive.
const DERIVED: [&str; 12] = [
    "capabilities.",
    "checkpoint.",
    "component.",
    "grants.",
    "materialize.",
    "secrets.",
    "sink.base_url",
    "sink.url",
    "sink_id",
    "source.key ",
    "source.object",
    "version",
];

/// These take no `--from`, so they get a file with the derived id, as `init` would write it.
const NEED_FILE: [&str; 4] = ["pause", "resume", "restart", "checkpoint import"];

impl Sink {
    /// Takes the id that the program derives, if the target can be given by flags.
    pub async fn derive(&mut self, target: &impl Target, timeout: Duration) -> Result<()> {
        if target.endpoint(self).is_none() {
            return Ok(());
        }
        self.is_derived = true;
        self.set_materialize_url(&self.materialize_url.clone());
        let output = self.spawn(target, "check")?.end(timeout).await?.output;
        let id = output
            .lines()
            .find_map(|line| line.strip_prefix("sink id "));
        let id = id.with_context(|| format!("`check` shows no sink id\n{output}"))?;
        self.id = id.trim().to_owned();
        Ok(())
    }

    /// `--from` has no schema, so it depends on the search path.
    pub fn set_materialize_url(&mut self, url: &str) {
        self.materialize_url = url.to_owned();
        if self.is_derived {
            let separator = if url.contains('?') { '&' } else { '?' };
            let schema = self.view.split('.').next().unwrap_or_default();
            self.materialize_url += &format!("{separator}options=--search_path%3D{schema}");
        }
    }

    /// The arguments that stand for [`Self::config`]; `None` if the command gets a file.
    pub fn flags(&self, target: &impl Target, command: &str) -> Option<Vec<String>> {
        // Another component or receiver would derive another id.
        let needs_file = self.has(Edit::Address)
            || self.has(Edit::Component)
            || NEED_FILE.iter().any(|prefix| command.starts_with(prefix));
        if !self.is_derived || self.mode != Mode::Run || needs_file {
            return None;
        }
        let (component, to) = target.endpoint(self)?;
        let view = self.view_name();
        let flags = [component, "--from", view, "--key", KEY, "--to", &to];
        let mut flags = flags.map(String::from).to_vec();
        let config = self.config(target);
        for line in config.lines() {
            if let Some((setting, value)) = line.split_once(" = ")
                && !DERIVED.iter().any(|prefix| line.starts_with(prefix))
            {
                let value = value.trim_matches('\'');
                flags.extend(["--set".into(), format!("{setting}={value}")]);
            }
        }
        Some(flags)
    }
}

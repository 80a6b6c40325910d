//! A sink that a tenant uploads, before it is written to the directory.

use std::path::Path;
use std::sync::Arc;

use mz_sink_builtins::Builtin;
use mz_sink_message::Message;

use super::files::File;
use super::sink::SinkFile;
use super::{Listing, SinkName, TenantSink, tenant_of};
use crate::ComponentPlace;
use crate::error::ConfigError;

/// The file of a sink, with its name, size and syntax checked.
pub struct Proposal {
    name: SinkName,
    file: File,
    table: toml::Table,
}

impl Proposal {
    /// Checks `text` as the file of the sink `name` in `directory`. Touches no file.
    ///
    /// # Errors
    /// Returns an error if a name or a setting is invalid, or is not the tenant's to set.
    pub fn new(directory: &Path, name: &SinkName, text: &str) -> Result<Self, ConfigError> {
        File::in_memory(&directory.join("tenants"), &name.tenant, "")?;
        let folder = directory.join("sinks").join(&name.tenant);
        let file = File::in_memory(&folder, &name.sink, text)?;
        SinkFile::read(&file)?;
        Ok(Self {
            name: name.clone(),
            table: text
                .parse()
                .map_err(|error| file.refused(Message::new(error)))?,
            file,
        })
    }

    /// Where the file belongs.
    pub fn path(&self) -> &Path {
        &self.file.path
    }

    /// Its content.
    pub fn text(&self) -> &str {
        &self.file.text
    }

    /// Whether it names a built-in sink or an image, so that it needs no file.
    pub fn is_self_contained(&self) -> bool {
        self.component("image").is_some()
            || self.component_file().and_then(Builtin::named).is_some()
    }

    /// Its `component.file`.
    pub fn component_file(&self) -> Option<&str> {
        self.component("file")
    }

    fn component(&self, setting: &str) -> Option<&str> {
        self.table.get("component")?.get(setting)?.as_str()
    }

    /// Replaces the component that it names. A path is relative to the tenant's folder.
    pub fn set_component(&mut self, place: &ComponentPlace) {
        let key = match place {
            ComponentPlace::File(_) => "file",
            ComponentPlace::Image(_) => "image",
        };
        let value = toml::Value::from(place.to_string());
        if let Some(toml::Value::Table(section)) = self.table.get_mut("component") {
            section.retain(|name, _| name == "digest");
            section.insert(key.into(), value);
            self.file.text = self.table.to_string();
        } else {
            // Appending keeps the comments, and the line numbers in errors.
            self.file.text += &format!("\n[component]\n{key} = {value}\n");
            let section = toml::Table::from_iter([(key.into(), value)]);
            self.table.insert("component".into(), section.into());
        }
    }

    /// Checks that the tenant exists and may have this sink beside its others. Invalid sinks count
    /// too, or a tenant could fill the disk with them.
    ///
    /// # Errors
    /// Returns an error that names the quota.
    pub fn check_quota(&self, listing: &Listing) -> Result<(), ConfigError> {
        let names = listing.sinks.keys();
        let others = names.filter(|name| name.tenant == self.name.tenant && **name != self.name);
        tenant_of(&listing.tenants, &self.name, others.count(), self.path()).map(drop)
    }

    /// The sink as `serve` will read it. Its component must be in place.
    ///
    /// # Errors
    /// Returns an error if it exceeds what the tenant is granted.
    pub fn describe(
        &self,
        listing: &Listing,
        env: impl Fn(&str) -> Option<String>,
    ) -> Result<TenantSink, ConfigError> {
        let tenant = tenant_of(&listing.tenants, &self.name, 0, self.path())?;
        let file = File::in_memory(
            self.path().parent().unwrap_or(self.path()),
            &self.name.sink,
            self.text(),
        )?;
        SinkFile::read(&file)?.describe(&self.name, &Arc::new(file), tenant, &listing.serve, &env)
    }
}

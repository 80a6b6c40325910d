//! Deploys uploaded sinks by writing them into the configuration directory.
//!
//! ```text
//!  upload ─> quota ─> stage component ─> prepare a worker ─> rename NAME.toml ─> first commit
//!                 └────────── refused: nothing changes ──┘                    └─> failure: restore NAME.toml
//! ```
//!
//! The directory stays the only desired state. The component's file is named after its digest, so
//! the one rename switches settings and component together, even across a crash. A rollback deploys
//! the previous file in the same way.

mod files;
mod outcome;
mod undeployed;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};

use mz_sink_admin::recovery::ActionError;
use mz_sink_admin::{Fleet, Name, Problem, Record, Upload};
use mz_sink_config::ComponentPlace;
use mz_sink_config::tenants::{Listing, Proposal, SinkName, TenantSink};
use mz_sink_message::{Audience, Form, Message, quoted_setting};
use mz_sink_runtime::escape::{inline, one_line};
use mz_sink_runtime::preparation::{self, Level};
use mz_sink_runtime::state::pause_file;
use mz_sink_runtime::{Builtin, last_failure};

use crate::directory::read_directory;
use crate::env;
use crate::failure_cleanup::folder_of;
use crate::launcher::Launcher;
use crate::names::sink_name;
use crate::resources::{SharedResources, lock};
use crate::shard::Shard;
use crate::source::WritableDirectory;
use files::SinkFiles;
pub(crate) use files::remove_optional;
use undeployed::UndeployedFailures;

/// Implements `deploy`, `rollback` and `remove` of the admin API.
pub struct Deployer {
    directory: WritableDirectory,
    undeployed: UndeployedFailures,
    resources: Arc<SharedResources>,
    fleet: Fleet,
    shard: Shard,
    max_component_bytes: Mutex<BTreeMap<String, u64>>,
}

impl Deployer {
    pub fn new(
        directory: WritableDirectory,
        resources: Arc<SharedResources>,
        fleet: Fleet,
        shard: Shard,
    ) -> Self {
        Self {
            directory,
            undeployed: UndeployedFailures::default(),
            resources,
            fleet,
            shard,
            max_component_bytes: Mutex::default(),
        }
    }

    /// Takes the tenants' upload limits and grants from a listing.
    pub fn update(&self, listing: &Listing) {
        self.undeployed.update(listing);
        *lock(&self.max_component_bytes) = listing.max_component_bytes();
    }

    pub fn max_component_bytes(&self, tenant: &str) -> Result<u64, Problem> {
        let limits = lock(&self.max_component_bytes);
        limits.get(tenant).copied().ok_or_else(|| {
            let text = "there is no such tenant, or its file in `tenants` has an error";
            Problem::bad_request("config", text)
        })
    }

    pub async fn deploy(&self, name: &Name, upload: Upload) -> Result<String, ActionError> {
        let own = sink_name(name);
        let proposal = Proposal::new(&self.directory.path, &own, &upload.config);
        let proposal =
            proposal.map_err(|error| Problem::bad_request("config", self.relative(error)))?;
        let files = self.files(&own)?;
        let deployed = self.replace(name, &files, proposal, upload).await;
        files.clean_up().await;
        if deployed.is_err() {
            // This fails, as it should, if the folder holds a checkpoint or dead letters.
            let _ = (!files.exists()).then(|| std::fs::remove_dir(self.state_folder(&own)));
        }
        deployed
    }

    async fn replace(
        &self,
        name: &Name,
        files: &SinkFiles,
        mut proposal: Proposal,
        upload: Upload,
    ) -> Result<String, ActionError> {
        let own = sink_name(name);
        let listing = self.listing().await?;
        let quota = proposal.check_quota(&listing);
        quota.map_err(|error| Problem::bad_request("quota", self.relative(error)))?;
        let component = match (upload.component, upload.reference) {
            (Some(bytes), _) => Some(ComponentPlace::File(files.stage_component(bytes).await?)),
            (None, Some(reference)) => Some(referenced(reference)?),
            (None, None) if proposal.is_self_contained() => None,
            (None, None) => {
                let current = current_component(&listing, &own, files)?;
                if proposal
                    .component_file()
                    .is_some_and(|file| file != current.to_string())
                {
                    let text = Message::with(
                        "{} is not a built-in sink, and was not uploaded",
                        [quoted_setting("component.file")],
                    )
                    .advise("pass the file as an argument to `deploy`, or remove the setting");
                    return Err(Problem::bad_request("component", text).into());
                }
                Some(current)
            }
        };
        if let Some(component) = &component {
            proposal.set_component(component);
        }
        let (state, warnings) = self.switch(name, files, &proposal, &listing, false).await?;
        self.record_event(name, "deployed", "Deployed a version");
        Ok(format!("deployed{state}{warnings}"))
    }

    /// Swaps the current and the previous version.
    pub(crate) async fn rollback(&self, name: &Name) -> Result<String, ActionError> {
        let own = sink_name(name);
        let listing = self.listing().await?;
        // The listing has only valid names, so this one cannot lead out of the directory.
        if !listing.sinks.contains_key(&own) {
            return Err(Problem::unknown_sink().into());
        }
        let files = self.files(&own)?;
        files.settle().await?;
        let Some(previous) = files.read_previous().await? else {
            let text = Message::new(
                "the sink has no previous version, because no deployment has replaced one",
            )
            .advise("use `deploy` to change it");
            return Err(Problem::conflict("no-previous-version", text).into());
        };
        let switched = match Proposal::new(&self.directory.path, &own, &previous) {
            Ok(proposal) => self.switch(name, &files, &proposal, &listing, true).await,
            Err(error) => Err(Problem::bad_request("config", self.relative(error)).into()),
        };
        files.clean_up().await;
        let (state, warnings) = switched.map_err(|mut error| {
            let prefix = "cannot roll back: ";
            error.problem.detail.insert_str(0, prefix);
            error.problem.parts = error.problem.parts.map(|message| message.after(prefix));
            error
        })?;
        self.record_event(name, "rollback", "Rolled back to the previous version");
        Ok(format!("rolled back{state}{warnings}"))
    }

    fn record_event(&self, name: &Name, kind: &'static str, message: &'static str) {
        if let Some(record) = self.fleet.get(name) {
            record.progress.record_event(kind, message);
        }
    }

    /// Validates and starts a version, and restores the current one if that fails. Returns the
    /// suffixes of the message: the sink's state, and any warnings.
    async fn switch(
        &self,
        name: &Name,
        files: &SinkFiles,
        proposal: &Proposal,
        listing: &Listing,
        is_rollback: bool,
    ) -> Result<(String, String), ActionError> {
        let sink = proposal.describe(listing, env);
        let sink =
            Arc::new(sink.map_err(|error| Problem::bad_request("config", self.relative(error)))?);
        let warnings = self.validate(name, &sink).await?;

        files.settle().await?;
        let previous = files.read().await?;
        if let Some(text) = &previous {
            files.save_pending(text.clone()).await?;
        }
        if let Some(record) = self.fleet.get(name) {
            record.reset_rollout();
        }
        files.write(Some(proposal.text().to_owned())).await?;
        self.directory.reload.notify_one();
        let Err(cause) = outcome::started(&self.fleet, name, &sink).await else {
            return Ok((outcome::describe(&self.fleet, name, &sink), warnings));
        };
        // A removed sink of this name has left state, and `resnapshot` needs a sink to act on.
        if outcome::advises_snapshot(&cause) && previous.is_none() {
            return Err(outcome::response(&outcome::kept(cause), name));
        }
        let undone = if is_rollback {
            "the current version was kept"
        } else if previous.is_some() {
            "the previous version was restored"
        } else {
            "it was removed"
        };
        let is_unchanged = previous.as_deref() == Some(proposal.text());
        // The file is deleted together with a sink that has no previous version.
        let failure = last_failure::read(&sink.config).ok().flatten();
        files.write(previous).await?;
        self.directory.reload.notify_one();
        if !files.exists() {
            outcome::stopped(&self.fleet, name, &self.directory.reload).await;
            self.remove_stored_failure(&sink_name(name));
            if let Some(failure) = failure {
                self.undeployed.insert(name, listing, failure);
            }
        } else if !is_unchanged {
            outcome::replaced(&self.fleet, &self.resources.versions, name, &sink).await;
        }
        let error = outcome::rolled_back(&cause, undone, is_rollback);
        Err(outcome::response(&error, name))
    }

    /// Prepares a worker within the tenant's share, and returns the warnings.
    async fn validate(&self, name: &Name, sink: &Arc<TenantSink>) -> Result<String, Problem> {
        let record = Record::new(name.clone(), sink.config.sink_id.clone(), false);
        let launcher = Launcher::new(&self.resources, sink, record);
        let audience = Audience::of_named(Form::Tenant, &name.to_string());
        let text = |message: &Message| self.relative(message.text(&audience));
        let worker = launcher.launch(sink.clone(), None, None).await;
        let findings =
            worker.map(|(worker, _)| preparation::findings(worker.deployment(), Level::Error));
        let warnings = (findings.and_then(preparation::verdict))
            .map_err(|failure| Problem::bad_request(failure.code(), text(failure.message())))?;
        let warning = |message| format!(". Warning: {}", text(message));
        Ok(warnings.iter().map(warning).collect())
    }

    pub async fn remove(&self, name: &Name) -> Result<String, Problem> {
        self.undeployed.remove(name);
        let own = sink_name(name);
        // The listing has only valid names, so this one cannot lead out of the directory.
        if !self.listing().await?.sinks.contains_key(&own) {
            return Err(Problem::unknown_sink());
        }
        let files = self.files(&own)?;
        files.write(None).await?;
        let has_stopped = outcome::stopped(&self.fleet, name, &self.directory.reload).await;
        files.clean_up().await;
        // A later sink of this name must not start paused.
        let paused = self.state_folder(&own).join(pause_file::NAME);
        if paused.exists() {
            drop(crate::pause::resume(
                &paused,
                mz_sink_admin::Pause::resume_time(None),
            ));
        }
        self.remove_stored_failure(&own);
        let state = if has_stopped {
            "removed"
        } else {
            "removed; it stops after the write in flight"
        };
        Ok(format!(
            "{state}; its target, checkpoint and dead letters are kept"
        ))
    }

    fn remove_stored_failure(&self, name: &SinkName) {
        if let Err(error) = last_failure::remove_served(&self.state_folder(name)) {
            tracing::warn!("{error}");
        }
    }

    /// The failure of a tenant's last failed first deployment, unless that sink exists by now.
    pub fn undeployed_failure(&self, name: &Name) -> Option<serde_json::Value> {
        if self.fleet.get(name).is_none() {
            self.undeployed.get(name)
        } else {
            None
        }
    }

    fn state_folder(&self, name: &SinkName) -> PathBuf {
        folder_of(&self.resources.serve.state_dir, name)
    }

    fn files(&self, name: &SinkName) -> Result<SinkFiles, Problem> {
        if !self.shard.has(name) {
            let text = Message::new(format!("{name} does not belong to shard {}", self.shard))
                .advise("send the request to the process that runs its shard");
            return Err(Problem::conflict("other-shard", text));
        }
        SinkFiles::new(&self.directory.path, name)
    }

    async fn listing(&self) -> Result<Listing, Problem> {
        let path = self.directory.path.clone();
        let serve = self.resources.serve.clone();
        let read = files::blocking(move || Ok(read_directory(&path, Some(&serve)))).await?;
        read.map_err(|failure| Problem::conflict(failure.code(), one_line(failure.text())))
    }

    /// A message with paths relative to the directory.
    fn relative(&self, error: impl ToString) -> String {
        let prefix = self.directory.path.join("");
        let mut text = error.to_string();
        if prefix.is_absolute() {
            text = text.replace(&*prefix.to_string_lossy(), "");
        }
        one_line(&text)
    }
}

/// A tenant may not name a file, because errors would tell it which files the machine has.
fn referenced(reference: String) -> Result<ComponentPlace, Problem> {
    if let Some(builtin) = Builtin::named(&reference) {
        return Ok(ComponentPlace::File(builtin.path()));
    }
    match ComponentPlace::read(reference.into()) {
        Ok(image @ ComponentPlace::Image(_)) => Ok(image),
        Ok(ComponentPlace::File(_)) => Err(Problem::bad_request(
            "component",
            Message::new("`reference` is neither a built-in sink nor an image")
                .advise("upload the component instead"),
        )),
        Err(error) => Err(Problem::bad_request("component", error.map_text(inline))),
    }
}

fn current_component(
    listing: &Listing,
    name: &SinkName,
    files: &SinkFiles,
) -> Result<ComponentPlace, Problem> {
    let Some(Ok(sink)) = listing.sinks.get(name) else {
        let text = Message::new("the sink has no component yet")
            .advise("upload one, or name a built-in sink or an image");
        return Err(Problem::bad_request("component", text));
    };
    Ok(match &sink.component {
        ComponentPlace::File(path) => ComponentPlace::File(files.relative(path).to_owned()),
        image => image.clone(),
    })
}

//! Applies flags to a configuration and validates the result, before anything is written.

use std::path::Path;

use mz_sink_config::provenance::{CommandLine, Overridden};
use mz_sink_config::{ComponentPlace, Config, ConfigError, Document, Violation};
use mz_sink_http::{Binding, Secret};
use mz_sink_message::{Message, setting};
use mz_sink_sandbox::Inspection;

use super::grants::{self, Resolve};
use super::{Overrides, bad_flag};
use crate::deployment::check_operator_settings;
use crate::state::address;
use crate::{Failure, fetch, load};

/// A configuration before its flags are applied.
pub(super) struct Draft<'a> {
    pub(super) base: Document,
    pub(super) path: &'a Path,
    pub(super) overrides: &'a Overrides,
    /// The settings that only the command line has.
    pub(super) command_line: CommandLine,
    /// The URLs that `--to` has granted.
    pub(super) targets: Vec<String>,
    /// The password from the `--to` URL, as `(variable, password)`. The configuration refers to
    /// that environment variable instead of containing the password.
    pub(super) credential: Option<(&'static str, String)>,
}

/// A valid configuration with its flags applied.
pub struct Configured {
    /// The parsed configuration.
    pub config: Config,
    /// The TOML, without the password of `--to`.
    pub document: Document,
    /// Lines for the user that describe what was derived and granted.
    pub summary: Vec<String>,
}

impl<'a> Draft<'a> {
    pub(super) fn of_file(path: &'a Path, overrides: &'a Overrides) -> Result<Self, Failure> {
        Ok(Self {
            base: Document::load(path)?,
            path,
            overrides,
            command_line: CommandLine::Edits(overrides.keys()),
            targets: Vec::new(),
            credential: None,
        })
    }

    pub(super) fn edited(&self, inspection: Option<&Inspection>) -> Result<Document, Failure> {
        let schema =
            inspection.and_then(|inspection| serde_json::from_str(&inspection.config_schema).ok());
        let mut document = self.base.clone();
        let applied =
            self.overrides
                .apply(&mut document, &self.targets, &schema.unwrap_or_default());
        applied.map_err(bad_flag)?;
        Ok(document)
    }

    fn config(&self, document: &Document) -> Result<Config, ConfigError> {
        document.config(self.path, |name: &str| match &self.credential {
            Some((variable, value)) if *variable == name => Some(value.clone()),
            _ => std::env::var(name).ok(),
        })
    }

    /// Returns where the sink would write without its `--set` flags, or `None` if no flag can
    /// change that.
    fn overridden(&self, document: &Document) -> Option<Overridden> {
        const SECTIONS: [&str; 3] = ["sink", "postgres", "capabilities"];
        if !SECTIONS.iter().any(|section| self.overrides.sets(section)) {
            return None;
        }
        let without_flags = |sections: &[&str]| {
            let mut document = document.clone();
            for section in sections
                .iter()
                .filter(|section| self.overrides.sets(section))
            {
                let table = self.base.get(&[section]).cloned();
                let table = table.unwrap_or(toml::Table::new().into());
                document.set("", &[section], table).ok()?;
            }
            self.config(&document).ok()
        };
        // Undo the `--set` flags in all of these sections. That fails if another setting needs a
        // connection that a flag added, so fall back to undoing only those in `[sink]`.
        let config = without_flags(&SECTIONS).or_else(|| without_flags(&SECTIONS[..1]))?;
        Some(Overridden {
            receiver: address::of_receiver(&config),
            target: address::of_target(&config),
            has_sink_id: self.overrides.sink_id().is_some(),
        })
    }

    /// Validates everything but `[sink]`.
    pub(super) fn parse(&self, document: &Document) -> Result<Config, Failure> {
        let checked = self.config(document).and_then(|mut config| {
            config.provenance.overrides = self.overridden(document);
            if self.overrides.sink_id().is_none() {
                config.provenance.command_line = Some(self.command_line.clone());
            }
            check_operator_settings(&config)?;
            mz_sink_http::parse_policy(&config)?;
            for secret in &self.overrides.secrets {
                check_secret(&config, &secret.name)?;
            }
            Ok(config)
        });
        checked.map_err(|error| blame(document, error))
    }

    /// Returns a note for each new secret that no setting refers to. This is not an error, because
    /// the sink's code may refer to the secret.
    fn unreferenced_secrets(&self, config: &Config) -> Vec<String> {
        let settings = config.sink.to_string();
        let names = self
            .overrides
            .secrets
            .iter()
            .map(|secret| secret.name.as_str());
        let unreferenced = names.filter(|name| {
            config
                .secret_sources
                .get(*name)
                .is_some_and(|source| source.hosts.is_some())
                && self.base.get(&["secrets", name]).is_none()
                && !settings.contains(&format!("secret:{name}}}"))
                && !settings.contains(&format!(":\"{name}\""))
        });
        let note = |name| {
            format!(
                "note     no setting names the secret {name}, so it is sent only if the sink's code does; \
             for a webhook, add --set 'sink.headers.authorization=Bearer {{{{secret:{name}}}}}'"
            )
        };
        unreferenced.map(note).collect()
    }

    /// Applies the flags, validates the result, and grants the private address ranges that the URLs
    /// of `--to` and `--allow` resolve to. `[sink]` is validated only if `inspection` is given.
    pub(super) fn finish(
        &self,
        inspection: Option<&Inspection>,
        resolve: Resolve,
    ) -> Result<Configured, Failure> {
        let mut document = self.edited(inspection)?;
        let config = self.parse(&document)?;
        if let Some(inspection) = inspection {
            let violations = config.sink_violations(&inspection.config_schema)?;
            if !violations.is_empty() {
                let error = ConfigError::of_sink(config.path(), &violations);
                return Err(blame_all(&document, &violations, error));
            }
        }
        let targets = self.targets.iter().map(|url| ("--to", url));
        let allowed = self.overrides.allowed.iter().map(|url| ("--allow", url));
        let typed: Vec<_> = targets.chain(allowed).collect();
        let mut notes = grants::grant_private_ranges(&mut document, &config, &typed, resolve)?;
        let config = self.parse(&document)?;
        notes.extend(self.unreferenced_secrets(&config));
        Ok(Configured {
            summary: [grants::summary(&config), notes].concat(),
            config,
            document,
        })
    }
}

/// Reads the configuration file `path` and applies `overrides`. If `component` is `None`, the
/// component that the file names is used.
pub async fn load_with(
    path: &Path,
    component: Option<&ComponentPlace>,
    overrides: &Overrides,
) -> Result<Configured, Failure> {
    let draft = Draft::of_file(path, overrides)?;
    let config = draft.parse(&draft.edited(None)?)?;
    let inspection = match component.or(config.named_component()) {
        Some(component) if overrides.sets("sink") => Some(inspect(component, &config).await?),
        _ => None,
    };
    draft.finish(inspection.as_ref(), grants::system_resolver)
}

/// Loads and inspects a component, using the registries, limits and pinned digest of `config`.
pub(super) async fn inspect(
    component: &ComponentPlace,
    config: &Config,
) -> Result<Inspection, Failure> {
    let (file, _temporary) = fetch::scoped(component, Some(config)).await?;
    let inspection = load::component(&file, config, None)?.inspect().await;
    let inspection = inspection.map_err(|error| Failure::usage("component", error.message()))?;
    mz_sink_config::check_schema(&inspection.config_schema)?;
    Ok(inspection)
}

fn check_secret(config: &Config, name: &str) -> Result<(), ConfigError> {
    // Do not show the variable's name in the error: if the user typed `--secret NAME=$VARIABLE`,
    // the shell has put the secret itself in its place.
    let value = config.secret(name).map_err(|_| {
        let message = Message::new("its environment variable is unset or empty")
            .advise("set it, and pass its name without $");
        config.wrong(&format!("secrets.{name}.env"), message)
    })?;
    let sendable = config.secrets_by(|_| Ok(String::new()))?;
    let Some(secret) = sendable.into_iter().find(|secret| secret.name == name) else {
        return Ok(());
    };
    let binding = Binding {
        hosts: secret.hosts,
        header: secret.header,
        template: secret.template,
    };
    let checked = Secret::new(secret.name, value, &binding);
    checked
        .map(drop)
        .map_err(|error| config.refused(error.message()))
}

/// Converts a configuration error, naming the flag that caused it, if any.
fn blame(document: &Document, error: ConfigError) -> Failure {
    if let Some(name) = error.unknown_section()
        && let Some(flag) = document.flag_for(&name)
    {
        let problem = Violation::invalid(&name, "there is no such section");
        return bad_flag(with_flag(flag, &problem))
            .advise(format!("for a setting of the component, write sink.{name}"));
    }
    let violation = error.violation();
    blame_all(document, violation.as_slice(), error)
}

/// Converts `error` to a [`Failure`] that names the flags that caused `violations`. If no flag
/// caused any of them, adds a remedy for each missing setting instead.
fn blame_all(document: &Document, violations: &[Violation], error: ConfigError) -> Failure {
    let flag = |violation: &Violation| {
        violation
            .causes()
            .find_map(|field| document.flag_for(field))
    };
    if violations.iter().all(|violation| flag(violation).is_none()) {
        let missing = violations.iter().filter(|violation| violation.is_missing);
        return missing.fold(Failure::from(error), |failure, violation| {
            failure.advise_with("set {}", [setting(&violation.field)])
        });
    }
    let problems = violations.iter().map(|violation| match flag(violation) {
        Some(flag) => with_flag(flag, violation),
        None => violation.to_message(),
    });
    bad_flag(problems.reduce(Message::and).unwrap_or_default())
}

fn with_flag(flag: &str, violation: &Violation) -> Message {
    if flag.ends_with(&violation.field) {
        violation.message.clone().after(format!("{flag}: "))
    } else {
        violation.to_message().after(format!("{flag}: "))
    }
}

//! Applies flags to a configuration and validates the result, before anything is written.

use std::path::Path;

use mz_sink_config::provenance::Overridden;
use mz_sink_config::{ComponentPlace, Config, ConfigError, Document, Violation};
use mz_sink_core::message::{Message, setting};
use mz_sink_http::{Binding, Secret};
use mz_sink_sandbox::Inspection;

use super::grants::{self, Resolve};
use super::{Overrides, bad_flag, bad_flag_with};
use crate::deployment::check_operator_settings;
use crate::state::address;
use crate::{Failure, fetch, load};

/// A configuration before its flags are applied.
pub(super) struct Draft<'a> {
    pub(super) base: Document,
    pub(super) path: &'a Path,
    pub(super) overrides: &'a Overrides,
    /// The URLs that `--to` has granted.
    pub(super) targets: Vec<String>,
    /// The password of `--to`, and the variable that stands for it.
    pub(super) credential: Option<(&'static str, String)>,
}

/// A valid configuration with its flags applied. Internal.
#[doc(hidden)]
pub struct Configured {
    /// The parsed form.
    pub config: Config,
    /// The TOML, without the password of `--to`.
    pub document: Document,
    /// What was derived and granted, one line each.
    pub summary: Vec<String>,
}

impl<'a> Draft<'a> {
    pub(super) fn of_file(path: &'a Path, overrides: &'a Overrides) -> Result<Self, Failure> {
        Ok(Self {
            base: Document::load(path)?,
            path,
            overrides,
            targets: Vec::new(),
            credential: None,
        })
    }

    pub(super) fn edited(&self, inspection: Option<&Inspection>) -> Result<Document, Failure> {
        let schema = inspection.and_then(|it| serde_json::from_str(&it.config_schema).ok());
        let mut document = self.base.clone();
        let applied =
            self.overrides
                .apply(&mut document, &self.targets, &schema.unwrap_or_default());
        applied.map_err(bad_flag_with)?;
        Ok(document)
    }

    fn config(&self, document: &Document) -> Result<Config, ConfigError> {
        document.config(self.path, |name: &str| match &self.credential {
            Some((variable, value)) if *variable == name => Some(value.clone()),
            _ => std::env::var(name).ok(),
        })
    }

    /// Where the sink would write without its flags, if they can change that.
    fn overridden(&self, document: &Document) -> Option<Overridden> {
        const SECTIONS: [&str; 3] = ["sink", "postgres", "capabilities"];
        if !SECTIONS.iter().any(|it| self.overrides.sets(it)) {
            return None;
        }
        let without_flags = |sections: &[&str]| {
            let mut document = document.clone();
            for section in sections.iter().filter(|it| self.overrides.sets(it)) {
                let table = self.base.get(&[section]).cloned();
                let table = table.unwrap_or(toml::Table::new().into());
                document.set("", &[section], table).ok()?;
            }
            self.config(&document).ok()
        };
        // Other settings may need a connection that a flag adds.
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
            check_operator_settings(&config)?;
            mz_sink_http::parse_policy(&config)?;
            for secret in &self.overrides.secrets {
                check_secret(&config, &secret.name)?;
            }
            Ok(config)
        });
        checked.map_err(|error| blame(document, error))
    }

    /// A note for each new secret that no setting names. The sink's code may still name it.
    fn unreferenced_secrets(&self, config: &Config) -> Vec<String> {
        let settings = config.sink.to_string();
        let names = self.overrides.secrets.iter().map(|it| it.name.as_str());
        let unreferenced = names.filter(|name| {
            config
                .secret_sources
                .get(*name)
                .is_some_and(|it| it.hosts.is_some())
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

    /// Also validates `[sink]` if there is an `inspection`, and grants private ranges.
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

/// Reads the file `path` with flags. Without a `component`, the file names it. Internal.
#[doc(hidden)]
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

/// Loads a component with the registries, limits and digest of `config`.
pub(super) async fn inspect(
    component: &ComponentPlace,
    config: &Config,
) -> Result<Inspection, Failure> {
    let (file, _temporary) = fetch::scoped(component, Some(config)).await?;
    let inspection = load::component(&file, config, None)?.inspect().await;
    let inspection =
        inspection.map_err(|error| Failure::usage_with("component", error.message()))?;
    mz_sink_config::check_schema(&inspection.config_schema)?;
    Ok(inspection)
}

fn check_secret(config: &Config, name: &str) -> Result<(), ConfigError> {
    // After `--secret NAME=$VARIABLE`, the name of the variable is the secret itself.
    let value = config.secret(name).map_err(|_| {
        let message =
            "its environment variable is unset or empty; set it, and pass its name without $";
        config.wrong(&format!("secrets.{name}.env"), message)
    })?;
    let sendable = config.secrets_by(|_| Ok(String::new()))?;
    let Some(secret) = sendable.into_iter().find(|it| it.name == name) else {
        return Ok(());
    };
    let binding = Binding {
        hosts: secret.hosts,
        header: secret.header,
        template: secret.template,
    };
    let checked = Secret::new(secret.name, value, &binding);
    checked.map(drop).map_err(|error| config.refused(error))
}

/// Names the flag that caused an error.
fn blame(document: &Document, error: ConfigError) -> Failure {
    if let Some(name) = error.unknown_section()
        && let Some(flag) = document.flag_for(name)
    {
        let problem = Violation::invalid(name, "there is no such section");
        return bad_flag(with_flag(flag, &problem))
            .advise(format!("for a setting of the component, write sink.{name}"));
    }
    let violation = error.violation();
    blame_all(document, violation.as_slice(), error)
}

/// Names the flags that caused the violations of `error`. If none did, advises the missing settings.
#[allow(clippy::disallowed_methods, reason = "released `ConfigError`")]
fn blame_all(document: &Document, violations: &[Violation], error: ConfigError) -> Failure {
    let flag = |violation: &Violation| violation.causes().find_map(|it| document.flag_for(it));
    if violations.iter().all(|it| flag(it).is_none()) {
        let missing = violations.iter().filter(|it| it.is_missing);
        return missing.fold(Failure::from(error), |failure, it| {
            failure.advise_with("set {}", [setting(&it.field)])
        });
    }
    let problems = violations.iter().map(|it| match flag(it) {
        Some(flag) => with_flag(flag, it),
        None => it.text.clone(),
    });
    // The strings of a `ConfigError` include their advice.
    bad_flag_with(Message::parse(&Vec::from_iter(problems).join("; ")))
}

fn with_flag(flag: &str, violation: &Violation) -> String {
    if flag.ends_with(&violation.field) {
        format!("{flag}: {}", violation.message)
    } else {
        format!("{flag}: {}", violation.text)
    }
}

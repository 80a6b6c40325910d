//! The list of capabilities that a host offers.

use futures::future::BoxFuture;
use mz_sink_config::{Config, ConfigError};
use mz_sink_message::{Finding, Level, Message};
use wasmtime::component::Linker;

use crate::capability::{Capabilities, Capability, SetupError};
use crate::state::State;

/// A [`Capability`] with its type erased.
pub struct Registration {
    section: Option<&'static str>,
    description: &'static str,
    provides: fn(&str) -> bool,
    pub(crate) add_to_linker: fn(&mut Linker<State>) -> wasmtime::Result<()>,
    configure: fn(&Config, &mut Capabilities) -> Result<(), SetupError>,
    check_grant: fn(&Config, &[String]) -> Option<Finding>,
    preflight: fn(&Config) -> BoxFuture<'_, Vec<Finding>>,
}

impl Registration {
    /// Registers `C`.
    pub const fn of<C: Capability>() -> Self {
        Self {
            section: if C::HAS_SECTION { Some(C::NAME) } else { None },
            description: C::DESCRIPTION,
            provides: C::provides,
            add_to_linker: C::add_to_linker,
            configure: |config, all| C::configure(config).map(|capability| all.insert(capability)),
            check_grant: check_grant::<C>,
            preflight: |config| Box::pin(C::preflight(config)),
        }
    }
}

/// The capabilities that components may import, in the order in which `check` reports them.
#[derive(Clone, Copy)]
pub struct CapabilityRegistry(pub &'static [Registration]);

impl CapabilityRegistry {
    /// What an import allows, or `None` if no capability provides it.
    pub fn describe(self, import: &str) -> Option<&'static str> {
        let found = self.0.iter().find(|entry| (entry.provides)(import));
        found.map(|entry| entry.description)
    }

    /// Checks the names of the `[capabilities.NAME]` sections.
    ///
    /// # Errors
    /// Returns an error for a section that no capability reads.
    pub fn check_sections(self, config: &Config) -> Result<(), ConfigError> {
        for name in config.capability_names() {
            if !self.0.iter().any(|entry| entry.section == Some(name)) {
                let message =
                    Message::new("unknown section").advise("correct its name or remove it");
                return Err(config.wrong(&format!("capabilities.{name}"), message));
            }
        }
        Ok(())
    }

    /// Builds every capability for one sink. Reads secrets.
    ///
    /// # Errors
    /// Returns the first error of [`Self::check_sections`] or [`Capability::configure`].
    pub fn configure(self, config: &Config) -> Result<Capabilities, SetupError> {
        self.check_sections(config)?;
        let mut capabilities = Capabilities::default();
        for entry in self.0 {
            (entry.configure)(config, &mut capabilities)?;
        }
        Ok(capabilities)
    }

    /// Compares a component's imports with what is granted.
    pub fn check_grants(self, config: &Config, imports: &[String]) -> Vec<Finding> {
        let check = |entry: &Registration| (entry.check_grant)(config, imports);
        let mut findings: Vec<_> = self.0.iter().filter_map(check).collect();
        if findings.is_empty() {
            findings.push(Finding::ok("grants", "", "the component requests none"));
        }
        findings
    }

    /// Runs every [`Capability::preflight`].
    pub async fn preflight(self, config: &Config) -> Vec<Finding> {
        let mut findings = Vec::new();
        for entry in self.0 {
            findings.extend((entry.preflight)(config).await);
        }
        findings
    }
}

fn check_grant<C: Capability>(config: &Config, imports: &[String]) -> Option<Finding> {
    let mut provided = imports.iter().filter(|import| C::provides(import));
    let is_imported = provided.clone().next().is_some();
    // Standard toolchains import all of WASI, whether or not the sink uses it.
    let is_deliberate = provided.any(|import| !import.starts_with("wasi:"));
    let granted = C::granted(config);
    Some(match (is_imported, granted.is_empty()) {
        (true, true) if is_deliberate => Finding::new("grants", "", Level::Error, C::not_granted()),
        (true, true) => Finding::new("grants", "", Level::Warning, C::not_granted()),
        (true, false) => Finding::ok("grants", "", format!("{}: {}", C::NAME, granted.join(", "))),
        (false, false) => Finding::new("grants", "", Level::Warning, C::not_imported()),
        (false, true) => return None,
    })
}

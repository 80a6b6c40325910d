//! The interface between the sandbox and a host capability.

use std::any::{Any, TypeId};
use std::collections::BTreeMap;
use std::sync::Arc;

use mz_sink_config::{Config, ConfigError};
use mz_sink_message::{Finding, Message};
use wasmtime::component::Linker;

use crate::host::HostState;

/// Host functions that a component may import, such as a network client.
///
/// A value holds what the operator granted to one sink, and outlives that sink's instances.
/// [`HostState`] provides memory and handle accounting, and the hook for fault injection.
pub trait Capability: Clone + Send + Sync + 'static {
    /// The name of the interface in `materialize:sink`, and of the configuration section.
    const NAME: &'static str;
    /// What an import allows, as `inspect` prints it.
    const DESCRIPTION: &'static str;
    /// The error of `check` if the capability is imported but not granted.
    fn not_granted() -> Message;
    /// The warning of `check` if the capability is granted but not imported.
    fn not_imported() -> Message;
    /// Whether the capability reads `[capabilities.NAME]`. If not, that section is refused.
    const HAS_SECTION: bool = true;

    /// Per-instance state, such as open transactions.
    type State: Send + 'static;

    /// Builds the capability from a configuration. May read secrets, but must not connect.
    ///
    /// # Errors
    /// Returns an error if a setting or a secret is invalid.
    fn configure(config: &Config) -> Result<Self, SetupError>;

    /// The capability with nothing granted.
    fn deny_all() -> Self;

    /// Whether the capability implements an import, given by its full name and version.
    fn provides(import: &str) -> bool {
        import.starts_with(&format!("materialize:sink/{}@", Self::NAME))
    }

    /// Defines the host functions.
    ///
    /// # Errors
    /// Returns an error if one of the functions is already defined.
    fn add_to_linker<T: StoreData>(linker: &mut Linker<T>) -> wasmtime::Result<()>;

    /// Creates the state of an instance.
    fn new_state(&self) -> Self::State;

    /// Closes what the guest left open when one of its exports returns.
    fn end_call(&self, state: &mut Self::State) {
        *state = self.new_state();
    }

    /// The largest payload of one host call, in bytes, if that may exceed 8 MiB.
    fn max_request_bytes(&self) -> usize {
        0
    }

    /// Lists what a configuration grants, for display. Must not contain secrets.
    fn granted(config: &Config) -> Vec<String>;

    /// Further findings for `check`. May connect to the configured servers.
    fn preflight(_config: &Config) -> impl Future<Output = Vec<Finding>> + Send {
        async { Vec::new() }
    }

    /// Findings for `check` about how the sink has used the capability while it was opened.
    fn findings(&self) -> Vec<Finding> {
        Vec::new()
    }
}

/// Why a capability cannot be built.
#[derive(Debug, thiserror::Error)]
pub enum SetupError {
    /// A setting or a secret is invalid.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// Any other failure.
    #[error("{message}")]
    Failed {
        /// The stable error code.
        code: &'static str,
        /// What happened.
        message: Message,
    },
}

impl SetupError {
    /// Returns the problem and its remedy.
    pub fn message(&self) -> Message {
        match self {
            Self::Config(error) => error.message(),
            Self::Failed { message, .. } => message.clone(),
        }
    }
}

/// The data of a store, as host functions see it.
pub trait StoreData: Send + 'static {
    /// Borrows a capability, its state in this instance, and the state that all capabilities share.
    fn capability<C: Capability>(&mut self) -> (&C, &mut C::State, &mut HostState);
}

/// The configured capabilities of one sink. An absent capability denies everything.
#[derive(Clone, Default)]
pub struct Capabilities(BTreeMap<TypeId, Arc<dyn AnyCapability>>);

impl Capabilities {
    /// Adds or replaces a capability.
    pub fn insert<C: Capability>(&mut self, capability: C) {
        self.0.insert(TypeId::of::<C>(), Arc::new(capability));
    }

    /// Modifies a capability. Running instances are not affected.
    pub fn update<C: Capability>(&mut self, change: impl FnOnce(&mut C)) {
        let mut capability = self.get();
        change(&mut capability);
        self.insert(capability);
    }

    /// Collects every [`Capability::findings`].
    pub fn findings(&self) -> Vec<Finding> {
        self.0
            .values()
            .flat_map(|capability| capability.usage_findings())
            .collect()
    }

    fn get<C: Capability>(&self) -> C {
        let found = self.0.get(&TypeId::of::<C>());
        let found = found.and_then(|found| (&**found as &dyn Any).downcast_ref());
        found.cloned().unwrap_or_else(C::deny_all)
    }

    pub(crate) fn max_request_bytes(&self) -> usize {
        self.0
            .values()
            .map(|capability| capability.request_limit())
            .max()
            .unwrap_or(0)
    }
}

trait AnyCapability: Any + Send + Sync {
    fn request_limit(&self) -> usize;
    fn usage_findings(&self) -> Vec<Finding>;
}

impl<C: Capability> AnyCapability for C {
    fn request_limit(&self) -> usize {
        self.max_request_bytes()
    }

    fn usage_findings(&self) -> Vec<Finding> {
        self.findings()
    }
}

/// The state of each capability in one instance, created on first use.
pub(crate) struct CapabilityStates {
    capabilities: Capabilities,
    states: BTreeMap<TypeId, Box<dyn AnyState>>,
}

impl CapabilityStates {
    pub(crate) fn new(capabilities: Capabilities) -> Self {
        Self {
            capabilities,
            states: BTreeMap::new(),
        }
    }

    pub(crate) fn get<C: Capability>(&mut self) -> &mut (C, C::State) {
        let entry = self.states.entry(TypeId::of::<C>()).or_insert_with(|| {
            let capability: C = self.capabilities.get();
            let state = capability.new_state();
            Box::new((capability, state))
        });
        (&mut **entry as &mut dyn Any)
            .downcast_mut()
            .expect("entries are keyed by their type")
    }

    pub(crate) fn end_call(&mut self) {
        self.states.values_mut().for_each(|state| state.reset());
    }
}

trait AnyState: Any + Send {
    fn reset(&mut self);
}

impl<C: Capability> AnyState for (C, C::State) {
    fn reset(&mut self) {
        self.0.end_call(&mut self.1);
    }
}

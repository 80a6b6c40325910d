//! Shares the machine code and linked imports of a component between the sinks that run it.

use std::collections::{HashMap, HashSet};
use std::sync::{Arc, Condvar, Mutex, Weak};

use wasmtime::component::InstancePre;

use crate::error::LoadError;
use crate::mutex::lock;
use crate::recent::RecentFiles;
use crate::registry::CapabilityRegistry;
use crate::state::State;

/// A component that is ready to be instantiated. It has no mutable state.
pub(crate) type Linked = InstancePre<State>;

/// The digest of a component, and the address and length of the capabilities that it is linked with.
type Key = (String, usize, usize);

/// The components in use. An entry does not keep its component in memory.
#[derive(Clone, Default)]
pub(crate) struct LoadedComponents {
    linked: Arc<Mutex<HashMap<Key, Weak<Linked>>>>,
    pub(crate) files: RecentFiles,
}

impl LoadedComponents {
    /// Returns the component with this digest, and calls `link` only if it is not in use.
    pub(crate) fn get_or_link(
        &self,
        digest: &str,
        CapabilityRegistry(offered): CapabilityRegistry,
        link: impl FnOnce() -> Result<Linked, LoadError>,
    ) -> Result<Arc<Linked>, LoadError> {
        let key = (digest.to_owned(), offered.as_ptr().addr(), offered.len());
        if let Some(linked) = lock(&self.linked).get(&key).and_then(Weak::upgrade) {
            return Ok(linked);
        }
        // Link without the lock, because compiling one component must not delay the others.
        let linked = Arc::new(link()?);
        let mut entries = lock(&self.linked);
        entries.retain(|_, entry| entry.strong_count() > 0);
        if let Some(first) = entries.get(&key).and_then(Weak::upgrade) {
            return Ok(first);
        }
        entries.insert(key, Arc::downgrade(&linked));
        Ok(linked)
    }
}

/// The digests that are being compiled, so that sinks with the same code wait for one compiler.
#[derive(Default)]
pub(crate) struct Compilations {
    running: Mutex<HashSet<String>>,
    ended: Condvar,
}

/// Ends a compilation when it is dropped.
pub(crate) struct Compilation<'a>(&'a Compilations, &'a str);

impl Compilations {
    /// Blocks while another thread compiles the same code.
    pub(crate) fn begin<'a>(&'a self, digest: &'a str) -> Compilation<'a> {
        let running = lock(&self.running);
        let is_taken = |running: &mut HashSet<String>| !running.insert(digest.to_owned());
        drop(self.ended.wait_while(running, is_taken));
        Compilation(self, digest)
    }
}

impl Drop for Compilation<'_> {
    fn drop(&mut self) {
        let Self(all, digest) = self;
        let mut running = lock(&all.running);
        running.remove(*digest);
        all.ended.notify_all();
    }
}

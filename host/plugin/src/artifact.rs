//! Serialized compiled components. They are machine code that runs in the host, so each carries a
//! checksum (the *seal*) that ties it to its origin.
//!
//! ```text
//!   seal: XXH3 of origin and code (16 bytes) | code
//! ```

use std::hash::{Hash, Hasher};

use wasmtime::Engine;
use wasmtime::component::Component;
use xxhash_rust::xxh3::xxh3_128;

/// Length of the seal before the code.
const SEAL: usize = 16;

/// Identifies the inputs of a compilation: the component's digest, and the compiler with its
/// settings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Origin(String);

impl Origin {
    /// `digest` is that of the component, as `sha256:` and hex.
    pub(crate) fn new(engine: &Engine, digest: &str) -> Self {
        let mut hasher = std::hash::DefaultHasher::new();
        engine.precompile_compatibility_hash().hash(&mut hasher);
        // Hash the seal's length, so that releases with different seals can share a cache
        // directory.
        SEAL.hash(&mut hasher);
        let digest = digest.trim_start_matches("sha256:");
        Self(format!("{digest}-{:016x}", hasher.finish()))
    }

    /// Returns the origin in a form that can be part of a file name.
    pub(crate) fn name(&self) -> &str {
        &self.0
    }

    fn seal(&self, code: &[u8]) -> [u8; SEAL] {
        (xxh3_128(self.0.as_bytes()) ^ xxh3_128(code)).to_le_bytes()
    }
}

/// The compiled form of one component, with its seal.
pub(crate) struct Artifact(Vec<u8>);

impl Artifact {
    /// Compiles a component in this process.
    pub(crate) fn compile(
        engine: &Engine,
        origin: &Origin,
        component: &[u8],
    ) -> wasmtime::Result<Self> {
        let code = engine.precompile_component(component)?;
        let mut bytes = Vec::with_capacity(SEAL + code.len());
        bytes.extend_from_slice(&origin.seal(&code));
        bytes.extend_from_slice(&code);
        Ok(Self(bytes))
    }

    /// Accepts the bytes of an artifact if they are complete and have this origin.
    ///
    /// The seal detects damage and mistakes, but not forgery: the bytes must come from a place that
    /// only this program can write to.
    pub(crate) fn of_own_bytes(origin: &Origin, bytes: Vec<u8>) -> Option<Self> {
        let (seal, code) = bytes.split_at_checked(SEAL)?;
        (origin.seal(code).as_slice() == seal).then_some(Self(bytes))
    }

    /// Returns the seal and the code, for the cache or for the parent process.
    pub(crate) fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    /// Deserializes the code into a component that is ready to link.
    pub(crate) fn load(&self, engine: &Engine) -> wasmtime::Result<Component> {
        // SAFETY: `deserialize` demands bytes that wasmtime's compiler made. `compile` above is
        // the only maker of artifacts. `of_own_bytes` is called in two places: by the cache, for
        // a file that only our user can write to, and for the output of a compiler process, which
        // is this program. The seal shows that the bytes are those that were written. The engine
        // itself refuses what was made by another version or with other settings.
        #[allow(unsafe_code)]
        unsafe {
            Component::deserialize(engine, &self.0[SEAL..])
        }
    }
}

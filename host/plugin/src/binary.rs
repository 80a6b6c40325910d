//! The file of a component. It is read only once, so that the bytes that are checked are also
//! compiled.

use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use mz_sink_message::Message;

use crate::error::LoadError;
use crate::recent::{Identity, RecentFiles};
use crate::script;
use crate::structure::{self, ComponentLimits, Refusal, Structure};
use crate::text::clean;

/// The bytes of a component's file. `detach_script` removes an engine's script from them.
pub(crate) struct Binary {
    path: PathBuf,
    pub(crate) bytes: Vec<u8>,
    /// `sha256:` and the SHA-256 of the bytes in hex.
    pub(crate) digest: String,
    /// The identity of the whole file, with its script.
    pub(crate) identity: Arc<Identity>,
}

impl Binary {
    /// Reads a file. Refuses a file that is too long, or that does not have the `pinned` digest.
    pub(crate) fn read(
        path: &Path,
        limits: &ComponentLimits,
        recent: Option<&RecentFiles>,
        pinned: Option<&str>,
    ) -> Result<Self, LoadError> {
        let failed = |source| LoadError::Read {
            path: path.to_owned(),
            source,
        };
        // Opening a pipe would block until somebody writes to it, and a device may never end.
        let found = std::fs::metadata(path).map_err(failed)?;
        if !found.is_file() {
            return Err(failed(std::io::Error::other("it is not a regular file")));
        }
        let mut bytes = Vec::with_capacity(found.len().min(limits.size) as usize + 1);
        let file = File::open(path).map_err(failed)?;
        let mut file = file.take(limits.size.saturating_add(1));
        file.read_to_end(&mut bytes).map_err(failed)?;
        Self::new(path, bytes, limits, recent, pinned)
    }

    /// Like `read`, for bytes that are already in memory. `path` only names them in errors.
    pub(crate) fn new(
        path: &Path,
        bytes: Vec<u8>,
        limits: &ComponentLimits,
        recent: Option<&RecentFiles>,
        pinned: Option<&str>,
    ) -> Result<Self, LoadError> {
        let identity =
            recent.map_or_else(|| Identity::of(&bytes), |recent| recent.identify(&bytes));
        let binary = Self {
            path: path.to_owned(),
            digest: identity.digest.clone(),
            identity,
            bytes,
        };
        if binary.bytes.len() as u64 > limits.size {
            let found = format!("is larger than {} bytes", limits.size);
            return Err(binary.over(&found, "size", limits.size));
        }
        match pinned {
            Some(pinned) if pinned != binary.digest => Err(LoadError::Digest {
                path: binary.path,
                pinned: pinned.to_owned(),
                found: binary.digest,
            }),
            _ => Ok(binary),
        }
    }

    /// Checks the component's structure against `limits`, without compiling it.
    pub(crate) fn structure(&self, limits: &ComponentLimits) -> Result<Structure, LoadError> {
        self.check_header()?;
        structure::read(&self.bytes, limits).map_err(|refusal| match refusal {
            Refusal::Invalid(reason) => self.invalid(format!(
                "it is malformed (was it copied completely?): {reason}"
            )),
            Refusal::Over {
                found,
                what,
                setting,
                allowed,
            } => self.over(&format!("has {found} {what}"), setting, allowed),
            Refusal::HandedOn => LoadError::HandedOn {
                path: self.path.clone(),
            },
        })
    }

    /// Removes the script from an engine, so that [`Self::bytes`] and [`Self::digest`] are those of
    /// the code to compile.
    pub(crate) fn detach_script(&mut self) -> Result<Arc<[u8]>, LoadError> {
        let script = script::detach(&mut self.bytes).ok_or_else(|| {
            self.invalid(
                Message::new(format!(
                    "it needs its script in one custom section `{}`",
                    script::SECTION
                ))
                .advise("build it again, and do not strip it"),
            )
        })?;
        self.digest = digest(&self.bytes);
        Ok(script)
    }

    /// Checks the header, to give specific errors for a core module or a file that is not Wasm.
    fn check_header(&self) -> Result<(), LoadError> {
        let path = self.path.clone();
        let Some(header) = self.bytes.strip_prefix(b"\0asm") else {
            return Err(LoadError::NotWasm { path });
        };
        match header.first_chunk::<4>() {
            // Version and layer: layer 0 is a core module, layer 1 a component.
            Some([_, _, 1, 0]) => Ok(()),
            Some([_, _, 0, 0]) => Err(LoadError::CoreModule { path }),
            Some(_) => Err(self.invalid("the header has an unknown layer")),
            None => Err(self.invalid("it ends within its header (was it copied completely?)")),
        }
    }

    /// The error for a file that is not a valid component.
    pub(crate) fn invalid(&self, reason: impl Into<Message>) -> LoadError {
        LoadError::Invalid {
            path: self.path.clone(),
            reason: reason.into().map_text(|text| clean(text, 1024)),
        }
    }

    /// The error for a component that the compiler rejects. `structure` has already parsed the
    /// whole file, so the error does not suggest truncation.
    pub(crate) fn refused(&self, reason: &str) -> LoadError {
        // A compiler process returns only a string, so classify the error by its wording.
        let words = [
            "feature",
            "proposal",
            "enabled",
            "support",
            "disallowed",
            "disabled",
        ];
        if words.iter().any(|word| reason.contains(word)) {
            LoadError::UnsupportedFeature {
                path: self.path.clone(),
                reason: clean(reason, 1024),
            }
        } else {
            self.invalid(reason)
        }
    }

    /// The error for a component that exceeds a setting under `limits.component`.
    pub(crate) fn over(
        &self,
        found: &str,
        setting: &'static str,
        allowed: impl ToString,
    ) -> LoadError {
        LoadError::Limit {
            path: self.path.clone(),
            found: found.to_owned(),
            setting,
            allowed: allowed.to_string(),
        }
    }

    /// The file, for messages.
    pub(crate) fn path(&self) -> &Path {
        &self.path
    }
}

/// `sha256:` and the SHA-256 of some bytes in hex.
pub(crate) fn digest(bytes: &[u8]) -> String {
    // Every start hashes megabytes, and without SHA instructions ring is faster than sha2.
    let hash = ring::digest::digest(&ring::digest::SHA256, bytes);
    format!("sha256:{}", hex::encode(hash))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_complete_component_is_never_called_truncated() {
        let engine = crate::runtime::new(wasmtime::Strategy::Cranelift, None).expect("an engine");
        let limits = ComponentLimits::default();
        for (item, expected) in [
            ("(type (future))", "--backend-qjs-disable-async"),
            ("(core module (memory 1 1 shared))", "turn that feature off"),
            ("(core module (table 1 externref))", "this host lacks"),
            ("(core module (type (struct)))", "this host lacks"),
            ("(core module (tag))", "this host lacks"),
            ("(core module (func (result i32)))", "not a valid component"),
        ] {
            let bytes = wat::parse_str(format!("(component {item})")).expect("valid WAT");
            let binary =
                Binary::new(Path::new("a.wasm"), bytes, &limits, None, None).expect("small");
            binary.structure(&limits).expect("well formed");
            let compiled = wasmtime::component::Component::from_binary(&engine, &binary.bytes);
            let reason = format!("{:#}", compiled.map(drop).expect_err("refused"));
            let error = binary.refused(&reason).to_string();
            assert!(error.contains(expected), "{error}");
            assert!(!error.contains("copied"), "{error}");
        }
    }
}

//! The script of a component in JavaScript or Python, which is attached to its engine as data.
//!
//! ```text
//!   file = engine ─────────────────> compiled, cached and shared by the digest of these bytes
//!        + custom section ─────────> returned by the import `read`, only to this file's instances
//! ```
//!
//! The file's digest covers both. A host that does not know the import refuses the component.

use std::ops::Range;
use std::sync::Arc;

use wasmparser::BinaryReader;
use wasmtime::component::Linker;

use crate::state::{State, Stop};
use crate::text::clean;

/// The interface with which an engine loads its script.
pub(crate) const INTERFACE: &str = "materialize:script/source@0.1.0";

/// The name of the custom section.
pub(crate) const SECTION: &str = "mz-sink-script";

/// The magic bytes, version and layer of a component.
const HEADER: usize = 8;

/// The longest reason for a failed load that is kept, in bytes.
const MAX_REASON: usize = 1024;

/// Removes the script's section from a component, and returns its content. Returns `None` unless the
/// component has exactly one such section at its top level.
pub(crate) fn detach(component: &mut Vec<u8>) -> Option<Arc<[u8]>> {
    let [(section, script)]: [_; 1] = sections(component).ok()?.try_into().ok()?;
    component.drain(section);
    Some(script)
}

type Section = (Range<usize>, Arc<[u8]>);

fn sections(component: &[u8]) -> wasmparser::Result<Vec<Section>> {
    let mut reader = BinaryReader::new(component, 0);
    reader.read_bytes(HEADER)?;
    let mut found = Vec::new();
    while !reader.eof() && found.len() < 2 {
        let start = reader.current_position();
        let is_custom = reader.read_u8()? == 0;
        let mut content = reader.read_reader()?;
        if is_custom && content.read_unlimited_string()? == SECTION {
            let script = content.read_bytes(content.bytes_remaining())?;
            found.push((start..reader.current_position(), script.into()));
        }
    }
    Ok(found)
}

pub(crate) fn add_to_linker(linker: &mut Linker<State>) -> wasmtime::Result<()> {
    let mut source = linker.instance(INTERFACE)?;
    source.func_wrap("read", |store, ()| {
        Ok((store.data().script.clone().unwrap_or_default(),))
    })?;
    source.func_wrap("fail", |_, (reason,): (String,)| -> wasmtime::Result<()> {
        let first_line = reason.lines().next().unwrap_or_default();
        Err(Stop::Script(clean(first_line, MAX_REASON)).into())
    })
}

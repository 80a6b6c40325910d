//! The directory of `mz-wasm-sink serve`: the sinks of many tenants.
//!
//! ```text
//!  serve.toml              the process                            \  the operator writes these
//!  tenants/TENANT.toml     what the sinks of a tenant may do      /
//!  sinks/TENANT/NAME.toml  a sink                                    the tenant writes this
//! ```
//!
//! A tenant's file has a type of its own, without any setting that could widen what the operator has
//! granted. A mistake in the file of a sink concerns this sink alone.

mod documents;
mod files;
mod listing;
mod name;
mod objects;
mod operator;
mod proposal;
mod settings;
mod sink;
#[cfg(test)]
mod tests;
mod tokens;

use std::path::Path;
use std::sync::Arc;

use crate::error::{ConfigError, refused};
use crate::{ComponentPlace, parse};
use files::{File, Folder};
use listing::Tenants;
use mz_sink_message::Message;
use mz_sink_message::plural::counted;
use schemars::{Schema, SchemaGenerator};
use sink::SinkFile;

pub use documents::Documents;
pub use files::LONGEST;
pub use listing::Listing;
pub use name::SinkName;
pub use operator::{DEFAULT_SINKS, Serve, Tenant};
pub use proposal::Proposal;
pub(crate) use settings::collect;
pub use settings::{Origin, Setting};
pub use sink::TenantSink;
pub use tokens::{TenantToken, TokenKind};

/// Files with a mistake that are read in the folder of a tenant beside its sinks.
const MISTAKEN: usize = 100;

/// Reads a directory; `env` gives the content of environment variables. A process that already runs
/// gives its settings, because a change of `serve.toml` needs a new start.
///
/// # Errors
/// When the directory cannot be read, or when nothing runs and `serve.toml` cannot be used. Then
/// nothing is known about any sink.
pub fn read(
    directory: &Path,
    running: Option<&Serve>,
    env: impl Fn(&str) -> Option<String>,
) -> Result<Listing, ConfigError> {
    let root = Folder::open(directory)?;
    let mut listing = Listing::default();
    match (process(&root, directory, &mut listing, &env), running) {
        (Ok(serve), None) => listing.serve = serve,
        (Err(error), None) => return Err(error),
        (Ok(serve), Some(running)) => {
            listing.has_other_serve = serve != *running;
            listing.serve = running.clone();
        }
        (Err(error), Some(running)) => {
            listing.problems.push(error);
            listing.serve = running.clone();
        }
    }
    let problems = &mut listing.problems;
    let mut tenants = Tenants::new();
    let folder = root.folder("tenants")?;
    for name in folder.names(problems)? {
        listing.files.insert(folder.path(&name));
        let read = folder.toml(&name);
        listing
            .tokens
            .extend(read.iter().flat_map(|file| tokens::named_in(file, &env)));
        let read = read.and_then(|file| Ok((Tenant::read(&file, &env)?, Arc::new(file))));
        let tenant = read.map_err(|error| problems.push(error)).ok();
        tenants.insert(name, tenant);
    }
    for (tenant, folder) in root.folder("sinks")?.folders(problems)? {
        let names = folder.and_then(|folder| Ok((folder.names(problems)?, folder)));
        let (names, folder) = match names {
            Ok(names) => names,
            Err(error) => {
                problems.push(error);
                listing.unread.insert(tenant);
                continue;
            }
        };
        let mut usable = 0;
        for (at, sink) in names.into_iter().enumerate() {
            let path = folder.path(&sink);
            let name = SinkName {
                tenant: tenant.clone(),
                sink,
            };
            // Files with mistakes do not push out others, but the time to read them is limited.
            let before = usable.max(at.saturating_sub(MISTAKEN));
            let of = tenants.get(&tenant).and_then(Option::as_ref);
            if of.is_some_and(|(tenant, _)| before >= tenant.sinks) {
                listing.excess.insert(name.clone());
            }
            let described = tenant_of(&tenants, &name, before, &path).and_then(|tenant| {
                let file = Arc::new(folder.toml(&name.sink)?);
                SinkFile::read(&file)?.describe(&name, &file, tenant, &listing.serve, &env)
            });
            usable += usize::from(described.is_ok());
            if let Ok(ComponentPlace::File(path)) = described.as_ref().map(|sink| &sink.component)
                && mz_sink_builtins::Builtin::resolve(path).is_none()
            {
                listing.files.insert(path.clone());
            }
            listing.files.insert(path);
            listing.sinks.insert(name, described);
        }
    }
    listing.tenants = tenants;
    Ok(listing)
}

/// Reads only the `serve.toml` of a directory. Without that file, the defaults apply.
///
/// # Errors
/// Returns an error if the directory cannot be read, or the file is invalid.
pub fn read_serve(
    directory: &Path,
    env: impl Fn(&str) -> Option<String>,
) -> Result<Serve, ConfigError> {
    let root = Folder::open(directory)?;
    process(&root, directory, &mut Listing::default(), &env)
}

/// The JSON Schema of a tenant's file.
pub fn tenant_schema(generator: SchemaGenerator) -> Schema {
    generator.into_root_schema_for::<Tenant>()
}

/// The JSON Schema of a sink's file.
pub fn sink_schema(generator: SchemaGenerator) -> Schema {
    generator.into_root_schema_for::<SinkFile>()
}

/// What `serve.toml` says about the process.
fn process(
    root: &Folder,
    directory: &Path,
    listing: &mut Listing,
    env: &dyn Fn(&str) -> Option<String>,
) -> Result<Serve, ConfigError> {
    let mut serve = Serve::default();
    if let Some(file) = root.file("serve.toml")? {
        listing.files.insert(file.path.clone());
        let notes;
        (serve, notes) = parse::read_trusted(&file.text, &file.path, env)?;
        // This file has only paths and addresses, and paths that exist are not expanded.
        if let Some(unset) = notes.unset.first() {
            return Err(unset.in_file(&file.text, &file.path));
        }
    }
    serve.complete(directory);
    Ok(serve)
}

/// The tenant of a sink, if it may have one more than `before`.
fn tenant_of<'a>(
    tenants: &'a Tenants,
    name: &SinkName,
    before: usize,
    path: &Path,
) -> Result<&'a (Tenant, Arc<File>), ConfigError> {
    let of_tenant = format!("tenants/{}.toml", name.tenant);
    let message = match tenants.get(&name.tenant) {
        None => Message::new(format!("there is no tenant {:?}", name.tenant))
            .advise(format!("the operator can add {of_tenant}")),
        // The error itself is reported for the tenant's file.
        Some(None) => Message::new(format!("{of_tenant} has an error")).advise("fix it first"),
        Some(Some((tenant, _))) if before >= tenant.sinks => Message::new(format!(
            "the tenant is limited to {}",
            counted(tenant.sinks, "sink", "sinks")
        ))
        .advise(format!(
            "remove one, or have the operator raise `sinks` in {of_tenant}"
        )),
        Some(Some(tenant)) => return Ok(tenant),
    };
    Err(refused(path, message))
}

//! Names of namespaces. Each snapshot gets its own namespaces, called incarnations, so that neither
//! rows of an earlier snapshot nor late writes of a paused worker are visible in them.

use mz_sink_guest::convergent::{Names, digest};
use mz_sink_guest::{Error, View};

use crate::config::{Config, invalid};
use crate::tenants::template;

/// The longest name of a namespace, in bytes.
const MAX_NAME_LEN: usize = 128;

/// The longest base of a name, in bytes.
const MAX_BASE_LEN: usize = MAX_NAME_LEN - Names::MAX_SUFFIX_LEN;

/// The longest base that is followed by a tenant's digest. This leaves ten digits each for
/// generation and epoch.
const MAX_ROUTED_BASE_LEN: usize = 47;

/// Whether turbopuffer accepts a namespace with this name.
pub(crate) fn is_name(name: &str) -> bool {
    (1..=MAX_NAME_LEN).contains(&name.len()) && name.bytes().all(allowed)
}

fn allowed(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || b"-_.".contains(&byte)
}

/// The name of a view as a part of other names.
pub(crate) fn sanitize(view: &str) -> String {
    view.replace(|c| !u8::try_from(c).is_ok_and(allowed), "-")
}

/// The prefix of each view's namespaces. With several views, the view's name is part of it.
pub(crate) fn bases(config: &Config, views: &[View]) -> Result<Vec<String>, Error> {
    if config.base().contains(['{', '}']) {
        return Err(invalid(
            "`namespace` can have one column in braces, as in `docs-{tenant_id}`",
        ));
    }
    check_base("namespace", &config.base())?;
    check_base("control_namespace", &config.control_namespace())?;
    if views.len() == 1 {
        return Ok(vec![fitted(config, config.base())]);
    }
    let mut bases = Vec::with_capacity(views.len());
    for view in views {
        let base = format!("{}-{}", config.base(), sanitize(&view.name));
        if base.len() > MAX_BASE_LEN {
            return Err(invalid(format!(
                "`namespace` with the name of view `{}` has more than {MAX_BASE_LEN} bytes",
                view.name
            ))
            .advise("shorten one of them"));
        }
        let base = fitted(config, base);
        if bases.contains(&base) {
            return Err(
                invalid(format!("two views would share the namespace `{base}`"))
                    .advise(format!("rename view `{}`", view.name)),
            );
        }
        bases.push(base);
    }
    Ok(bases)
}

/// Shortens a valid base if a tenant's digest would not fit after it.
fn fitted(config: &Config, base: String) -> String {
    if base.len() <= MAX_ROUTED_BASE_LEN || template::parse(&config.namespace).is_none() {
        return base;
    }
    let suffix = format!(".{:.8}", digest(&base));
    format!("{}{suffix}", &base[..MAX_ROUTED_BASE_LEN - suffix.len()])
}

/// Checks the part of a name that the configuration gives.
fn check_base(field: &str, name: &str) -> Result<(), Error> {
    if name.is_empty() || name.len() > MAX_BASE_LEN || !name.bytes().all(allowed) {
        return Err(invalid(format!(
            "`{field}` must have 1 to {MAX_BASE_LEN} letters, digits, `-`, `_` or `.`"
        )));
    }
    Ok(())
}

//! A namespace for each tenant.
//!
//! If `namespace` is a [template], an incarnation is not a namespace but the prefix of one for
//! each tenant. Checkpoint, switch and retirement are those of any incarnation.
//!
//! ```text
//! control document ─► incarnation ─► registry ─► <incarnation>-<digest of the tenant>
//!   (`active`)                       (a document for the incarnation, and one for each tenant)
//! ```

mod cleanup;
mod provision;
pub(crate) mod registry;
pub(crate) mod template;

use mz_sink_guest::{Clock, Error, Http, Log};

use crate::sink::Turbopuffer;

/// The error for a tenant's namespace that was created and no longer exists.
pub(crate) fn deleted(namespace: &str) -> Error {
    Error::permanent(
        "no-namespace",
        format!("namespace `{namespace}`, which holds the documents of a tenant, was deleted"),
    )
    .advise("Run `mz-wasm-sink resnapshot` to load the view again")
}

impl<H: Http + Clock + Log> Turbopuffer<H> {
    /// The configured `namespace`, if it is a template.
    pub(crate) fn template(&self) -> Option<&str> {
        Some(self.config.namespace.as_str())
            .filter(|namespace| template::parse(namespace).is_some())
    }

    /// Fails if the configured template does not fit a view, or its stored documents. `is_reloaded` selects
    /// the views that get a snapshot. `mz:stored-settings` cannot do this, because a `namespace` that is no
    /// template may change.
    pub(crate) fn check_template(&self, is_reloaded: impl Fn(usize) -> bool) -> Result<(), Error> {
        if let Some(error) = &self.unroutable {
            return Err(error.clone());
        }
        for (view, active) in self.control.incarnations().active.iter().enumerate() {
            if is_reloaded(view) {
                continue;
            }
            let Some(active) = active.as_ref() else {
                continue;
            };
            let stored = self.registry().template_of(active)?;
            if stored.as_deref() == Some("") {
                return Err(Error::permanent(
                    "no-namespace",
                    format!(
                        "an interrupted `retire` may have deleted namespaces of view `{}`",
                        self.tables[view].view
                    ),
                )
                .advise("Run `retire` again, or `mz-wasm-sink resnapshot` to keep the sink"));
            }
            if stored.as_deref() != self.template() {
                // A stale worker may have found no template because its incarnation was deleted.
                self.confirm_active(active)?;
                let layout = stored.map_or("a single namespace".into(), |template| {
                    format!("`{template}`")
                });
                return Err(Error::permanent(
                    "settings-changed",
                    format!(
                        "`namespace` has changed since view `{}` was written to {layout}",
                        self.tables[view].view
                    ),
                )
                .advise(
                    "Run `mz-wasm-sink resnapshot` to move its documents, or restore the previous \
                     setting",
                ));
            }
        }
        Ok(())
    }

    /// Fails if a snapshot has replaced an incarnation. Other commits of a running worker do not matter.
    pub(crate) fn confirm_active(&self, incarnation: &str) -> Result<(), Error> {
        match self.document.read(&self.client)? {
            Some(stored) if stored.incarnations.is_active(incarnation) => Ok(()),
            found => Err(Error::Conflict(found.map(|stored| stored.text))),
        }
    }

    /// Fails if another worker has replaced the checkpoint.
    pub(crate) fn confirm_epoch(&self) -> Result<(), Error> {
        let found = self.document.read(&self.client)?.map(|stored| stored.text);
        if found.as_deref() == self.control.text() {
            Ok(())
        } else {
            Err(Error::Conflict(found))
        }
    }
}

//! Checks the permissions of the API key, and the settings of active namespaces. `open` has already needed
//! the read permission.

use mz_sink_guest::{Clock, Diagnose, Error, Http, Level, Log, StoredView};

use crate::client::Trouble;
use crate::config::NATIVE_ENDPOINT;
use crate::namespace_settings::not_applied;
use crate::sink::Turbopuffer;

impl<H: Http + Clock + Log> Diagnose for Turbopuffer<H> {
    fn diagnose(&mut self) -> Result<Vec<String>, Error> {
        self.check_template(|view| {
            let stored = StoredView::find(self.control.text(), &self.tables[view].view);
            stored.is_some_and(|it| it.needs_snapshot)
        })?;
        let prefix = self.names[0].prefix();
        // No namespace has this name, and the write does not create one.
        match self
            .client
            .declare(&format!("{prefix}check"), &self.tables[0])
        {
            Ok(_) | Err(Trouble::NoNamespace(_)) => {}
            Err(trouble) if trouble.is_forbidden() => {
                return Err(Error::permanent(
                    "forbidden",
                    "the API key lacks the write permission; use a key that can read and write",
                ));
            }
            Err(trouble) => return Err(trouble.of_idempotent()),
        }
        for transform in &self.config.transforms {
            if transform.endpoint != NATIVE_ENDPOINT {
                mz_sink_guest::embeddings::check_service(self.client.host(), transform)?;
            }
        }
        match self.client.list(prefix, None) {
            Ok(_) => Ok(Vec::new()),
            Err(trouble) if trouble.is_forbidden() => Ok(vec![
                "the API key lacks the list permission, so the sink can delete only the namespaces that \
                 its control document names; use a key with the list or admin permission to also clean \
                 up after a deleted control document"
                    .into(),
            ]),
            Err(trouble) => Err(trouble.of_idempotent()),
        }
    }
}

impl<H: Http + Clock + Log> Turbopuffer<H> {
    /// Warns if an active namespace lacks the configured encryption or sharding. The host notices a changed
    /// setting, but not in a checkpoint of a release that did not have it.
    pub(crate) fn warn_of_unapplied_settings(&self) {
        if self.config.encryption.is_none() && self.config.sharding.is_none() {
            return;
        }
        for namespace in self.control.incarnations().active.iter().flatten() {
            let Ok(metadata) = self.client.metadata(namespace) else {
                continue;
            };
            for setting in not_applied(&self.config, &metadata) {
                self.client.host().log(
                    Level::Warn,
                    "the active namespace was created without this setting: run `mz-wasm-sink resnapshot` to apply it",
                    &[("namespace", namespace), ("setting", setting)],
                );
            }
        }
    }
}

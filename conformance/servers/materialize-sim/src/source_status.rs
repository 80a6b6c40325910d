//! The rows of `mz_source_statuses`, as in the recording `paused_source`.

use crate::control::Control;
use crate::error::SimError;

const PAUSED: &str = r#"{"hints":["There is currently no replica running this source"]}"#;

/// What the catalog says about a source.
#[derive(Clone, Debug)]
pub(crate) struct SourceStatus {
    pub(crate) kind: String,
    pub(crate) status: String,
    pub(crate) error: Option<String>,
}

impl SourceStatus {
    pub(crate) fn details(&self) -> Option<&'static str> {
        (self.status == "paused").then_some(PAUSED)
    }
}

impl Control {
    /// Lists an object as a source of a type such as `postgres`, with a status such as `paused`.
    /// [`Self::hold_frontier`] stops its data.
    ///
    /// # Errors
    /// [`SimError::UnknownObject`].
    pub fn set_source_status(
        &self,
        name: &str,
        kind: &str,
        status: &str,
        error: Option<&str>,
    ) -> Result<(), SimError> {
        let id = self.object(name)?.id();
        let status = SourceStatus {
            kind: kind.into(),
            status: status.into(),
            error: error.map(Into::into),
        };
        self.world.inner().source_statuses.insert(id, status);
        Ok(())
    }
}

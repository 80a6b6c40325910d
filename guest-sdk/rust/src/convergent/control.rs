//! A worker's cached copy of the control document, which holds the checkpoint and the names of the
//! incarnations.

use super::incarnations::{Incarnations, Retired};

/// The content of the control document.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Stored {
    /// The checkpoint, as the opaque string that the host passed to the sink.
    pub text: String,
    /// The incarnations that readers use, and the retired ones that they used before.
    pub incarnations: Incarnations,
}

/// The progress information that a commit publishes to readers of the target.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Commit {
    /// The committed frontier, in milliseconds of Materialize time: the target has every change
    /// before this time. `None` before the first batch.
    pub frontier: Option<u64>,
    /// The wall-clock time of the commit, in milliseconds since the Unix epoch.
    pub at_ms: u64,
}

/// The control document as it was last read or written.
#[derive(Debug, Clone)]
pub struct Control {
    views: usize,
    stored: Option<Stored>,
}

impl Control {
    /// Creates an empty cache for a sink with `views` views, before the document has been read.
    #[must_use]
    pub fn new(views: usize) -> Self {
        Control {
            views,
            stored: None,
        }
    }

    /// Caches the document that was just read or written. `None` means that the target has no
    /// control document.
    pub fn set(&mut self, stored: Option<Stored>) {
        self.stored = stored;
    }

    /// Marks each of `names` as retired, unless it is already active or retired. The change reaches
    /// the target with the next write of the control document.
    pub fn retire(&mut self, names: impl IntoIterator<Item = String>, at_ms: u64) {
        let Some(Stored { incarnations, .. }) = &mut self.stored else {
            return;
        };
        for name in names {
            if !incarnations.is_active(&name)
                && incarnations.retired.iter().all(|known| known.name != name)
            {
                incarnations.retired.push(Retired { name, at_ms });
            }
        }
    }

    /// Returns the cached control document, or `None` if there is no document.
    #[must_use]
    pub fn stored(&self) -> Option<&Stored> {
        self.stored.as_ref()
    }

    /// Returns the cached checkpoint, or `None` if there is no control document.
    #[must_use]
    pub fn text(&self) -> Option<&str> {
        self.stored.as_ref().map(|stored| stored.text.as_str())
    }

    /// Returns the incarnations that the control document lists, or an empty set if there is no
    /// document.
    #[must_use]
    pub fn incarnations(&self) -> Incarnations {
        match &self.stored {
            Some(stored) => stored.incarnations.clone(),
            None => Incarnations::none(self.views),
        }
    }
}

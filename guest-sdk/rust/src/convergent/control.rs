//! What a worker knows of the control document.

use super::incarnations::{Incarnations, Retired};

/// The content of the control document.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Stored {
    /// The checkpoint.
    pub text: String,
    /// What readers use, and what they used before.
    pub incarnations: Incarnations,
}

/// What a commit tells readers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Commit {
    /// Every change before it is in the target, in milliseconds of Materialize time. `None` before the
    /// first batch.
    pub frontier: Option<u64>,
    /// In milliseconds since 1970.
    pub at_ms: u64,
}

/// The control document as it was last read or written.
#[derive(Debug, Clone)]
pub struct Control {
    views: usize,
    stored: Option<Stored>,
}

impl Control {
    /// Before the document is read.
    #[must_use]
    pub fn new(views: usize) -> Self {
        Control {
            views,
            stored: None,
        }
    }

    /// Remembers what was read.
    pub fn set(&mut self, stored: Option<Stored>) {
        self.stored = stored;
    }

    /// Retires those of these incarnations that are neither active nor retired. The next write stores
    /// this.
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

    /// The document; `None` when there is none.
    #[must_use]
    pub fn stored(&self) -> Option<&Stored> {
        self.stored.as_ref()
    }

    /// The checkpoint; `None` when there is no document.
    #[must_use]
    pub fn text(&self) -> Option<&str> {
        self.stored.as_ref().map(|stored| stored.text.as_str())
    }

    /// The incarnations. There are none when there is no document.
    #[must_use]
    pub fn incarnations(&self) -> Incarnations {
        match &self.stored {
            Some(stored) => stored.incarnations.clone(),
            None => Incarnations::none(self.views),
        }
    }
}

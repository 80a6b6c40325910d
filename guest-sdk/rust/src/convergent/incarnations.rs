//! Tracks which incarnation (a namespace or index that holds one snapshot and its later changes) is
//! active for each view.

/// The maximum number of retired incarnations that the control document lists. Cleanup recognises
/// older incarnations by their names.
const MAX_RETIRED: usize = 100;

/// The namespaces or indices that hold the views' rows, or held them earlier.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Incarnations {
    /// The name of each view's active incarnation; `None` for a view that was never loaded.
    pub active: Vec<Option<String>>,
    /// The incarnations that were active earlier, oldest first.
    pub retired: Vec<Retired>,
}

/// An incarnation that is no longer active.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Retired {
    /// The name of the namespace or index.
    pub name: String,
    /// When the incarnation was replaced, in milliseconds since the Unix epoch.
    pub at_ms: u64,
}

impl Incarnations {
    /// Returns the initial state, in which none of the `views` views has been loaded.
    #[must_use]
    pub fn none(views: usize) -> Self {
        Incarnations {
            active: vec![None; views],
            retired: Vec::new(),
        }
    }

    /// Returns whether `name` is the active incarnation of any view.
    #[must_use]
    pub fn is_active(&self, name: &str) -> bool {
        self.active.iter().flatten().any(|active| active == name)
    }

    /// Makes `name` the active incarnation of a view, and retires the previous one.
    pub fn switch(&mut self, view: usize, name: String, now_ms: u64) {
        let before = self.active.get_mut(view);
        if let Some(name) = before.and_then(|active| active.replace(name)) {
            self.retired.push(Retired {
                name,
                at_ms: now_ms,
            });
        }
        let too_many = self.retired.len().saturating_sub(MAX_RETIRED);
        self.retired.drain(..too_many);
    }
}

//! The subscriptions of a session.

use std::sync::Arc;

use crate::envelope::Shape;
use crate::feed::Feed;
use crate::object::Object;
use crate::slice::Slice;
use crate::statement::{Subscribe, Target};
use crate::types::Column;
use crate::world::World;

/// A declared subscription. Its dataflow starts at the first FETCH.
pub(crate) struct Cursor {
    pub(crate) subscribe: Subscribe,
    pub(crate) object: Arc<Object>,
    pub(crate) shape: Shape,
    pub(crate) slice: Option<Slice<usize>>,
    pub(crate) columns: Vec<Column>,
    pub(crate) cluster: String,
    /// Whether rows are sent as lines of text, for COPY.
    pub(crate) is_copied: bool,
    pub(crate) running: Option<Running>,
}

impl Cursor {
    pub(crate) fn watches_names(&self) -> bool {
        matches!(self.subscribe.target, Target::Names(..))
    }
}

/// A started dataflow.
pub(crate) struct Running {
    pub(crate) feed: Box<dyn Feed>,
    /// Whether its first row was sent.
    pub(crate) opened: bool,
    /// Failures that a test injected for earlier subscriptions do not affect this one.
    pub(crate) generation: u64,
    pub(crate) _listed: Listed,
}

/// An entry in `mz_subscriptions`. Dropping it removes the entry.
pub(crate) struct Listed {
    pub(crate) world: Arc<World>,
    pub(crate) number: u64,
}

impl Drop for Listed {
    fn drop(&mut self) {
        self.world.inner().subscriptions.remove(&self.number);
    }
}

//! What a sink brings to its target.

use mz_sink_core::batch::BatchInfo;
use mz_sink_core::types::Op;

use crate::world::{Key, Row, Text};

/// A change, as a sink gets it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Change {
    pub(crate) view: usize,
    pub(crate) time: u64,
    pub(crate) idempotency_key: Text,
    pub(crate) op: Op,
    pub(crate) count: u64,
    /// A delete by key has no value.
    pub(crate) row: Row,
    /// Whether the sink rejected it.
    pub(crate) refused: bool,
}

/// A row in the dead-letter log.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Letter {
    pub(crate) view: usize,
    pub(crate) time: u64,
    pub(crate) key: Key,
}

/// A change of the checkpoint, with its batch.
#[derive(Clone, Debug)]
pub(crate) struct Commit {
    pub(crate) info: BatchInfo,
    pub(crate) resync_of: Vec<u32>,
    pub(crate) expected: Option<String>,
    pub(crate) next: String,
}

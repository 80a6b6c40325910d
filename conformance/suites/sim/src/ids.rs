//! Names for the parts of a run.

/// Identifies a worker. It is never used again.
pub(crate) type WorkerId = usize;

/// Identifies a deployment and its target.
pub(crate) type TargetId = usize;

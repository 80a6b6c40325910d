//! The facts that a session needs about its driver and about earlier workers.

/// How far an earlier worker of the sink got. Each level includes those before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum PriorRun {
    /// The earlier worker read the same objects, so a missing object is not a typo.
    ReadObjects,
    /// The earlier worker connected from this process, so a failure to connect is worth retrying.
    Connected,
    /// The earlier worker stored a checkpoint and this restart is automatic, so a missing
    /// checkpoint means that the sink was retired.
    Checkpointed,
}

/// The driver's optional features, and how far an earlier worker got.
#[derive(Clone, Copy, Debug, Default)]
pub struct RunContext {
    /// Whether the driver executes `Command::Catalog`.
    pub shares_catalog: bool,
    /// Whether the driver executes `Command::WatchNames`.
    pub watches_names: bool,
    /// Whether this is a run-once session, which ends when it has caught up and does not wait for a
    /// view or target to recover.
    pub is_once: bool,
    /// How far an earlier worker got, if there was one.
    pub prior: Option<PriorRun>,
}

//! What a session knows about the process around it.

/// How far an earlier worker of the sink got. Each level includes those before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum PriorRun {
    /// It read the same objects, so a missing one is not a typo.
    ReadObjects,
    /// It ran in this process, so a failure to connect is retried.
    Connected,
    /// It left a checkpoint and this restart is automatic, so a missing one means retirement.
    Checkpointed,
}

/// What the driver can do, and what it remembers.
#[derive(Clone, Copy, Debug, Default)]
pub struct RunContext {
    /// Whether it executes `Command::Catalog`.
    pub shares_catalog: bool,
    /// Whether it executes `Command::WatchNames`.
    pub watches_names: bool,
    /// Whether the session ends once it has caught up, and waits for no view or target to recover.
    pub is_once: bool,
    pub prior: Option<PriorRun>,
}

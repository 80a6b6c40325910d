//! The findings of a comparison other than differences.

/// The results of a comparison that its released types have no fields for.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct Notes {
    /// Whether rows were not compared, because the target keeps them in place of rejected changes.
    pub has_older_rows: bool,
    /// The number of rows that other writers have in a shared target.
    pub other_rows: u64,
    /// Whether the target may ignore a repair until the view's next refresh, because its rows already
    /// have the latest timestamp before that.
    pub awaits_refresh: bool,
}

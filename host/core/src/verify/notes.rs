//! The findings of a comparison other than differences.

/// Additional results of a comparison, for which the released result types cannot gain fields.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct Notes {
    /// Whether some rows were not compared, because the target kept them when a change was
    /// rejected.
    pub has_older_rows: bool,
    /// The number of rows that other writers have in a shared target.
    pub other_rows: u64,
    /// Whether the target may ignore a repair until the view's next refresh, because the target's
    /// rows already carry the last timestamp before that refresh.
    pub awaits_refresh: bool,
}

//! The findings of a comparison other than differences.

/// Additional results of a comparison. They are a separate type, because adding fields to the
/// published result types would break the API.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct Notes {
    /// Whether the comparison skipped some outdated target rows. The target keeps such a row when a
    /// newer change to its key is rejected.
    pub has_older_rows: bool,
    /// The number of rows that other writers have in a shared target.
    pub other_rows: u64,
    /// Whether the sink reports the view's table as shared, so that extra rows may be the application's.
    pub is_shared_table: bool,
    /// Whether the target may ignore a repair until the view's next refresh, because the target's
    /// rows already carry the last timestamp before that refresh.
    pub awaits_refresh: bool,
}

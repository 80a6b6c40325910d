//! Document versions, for targets that accept a write only if its version number is higher.

/// The number of document versions reserved for each millisecond of Materialize time. The gap
/// leaves room for manual edits: each edit increments a document's version, and the row's next
/// change must still get a higher version.
const VERSIONS_PER_MS: u64 = 256;

/// Returns the version of a change, for a target that replaces a document only by one with a higher
/// version. `timestamp` is in milliseconds of Materialize time.
///
/// A put has a higher version than a tombstone with the same timestamp. That is because a rejected
/// row leaves a tombstone with the row's timestamp, and must be able to replace it when the row is
/// sent again after a fix. No other tombstone is affected, because a key has at most one change for
/// each timestamp.
#[must_use]
pub fn version(timestamp: u64, is_deleted: bool) -> u64 {
    let first = timestamp.saturating_mul(VERSIONS_PER_MS);
    let version = first.saturating_add(if is_deleted { 1 } else { 2 });
    // Servers store versions as signed 64-bit integers.
    version.min(i64::MAX as u64)
}

#[cfg(test)]
mod tests {
    use super::version;

    #[test]
    fn later_is_newer_and_a_row_is_newer_than_its_own_tombstone() {
        let order = [
            version(0, true),
            version(0, false),
            version(1_700_000_000_000, true),
            version(1_700_000_000_000, false),
            // A document whose version was raised by manual edits.
            version(1_700_000_000_000, false) + 100,
            version(1_700_000_000_001, true),
        ];
        assert!(order.is_sorted_by(|a, b| a < b));
        assert!(order[0] > 0);
        assert_eq!(version(u64::MAX, false), i64::MAX as u64);
    }
}

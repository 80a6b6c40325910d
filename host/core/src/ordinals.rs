//! Ordinals of rows that do not depend on how their timestamp is sliced.

/// The narrowest slices of an event sink. Rows are numbered within them, see [`BucketOrdinals`].
pub(crate) const BUCKETS: u32 = 1 << 12;

/// The extra column in which the server reports a row's bucket.
pub(crate) const BUCKET_COLUMN: &str = "mz_wasm_sink_bucket";

/// Numbers the rows of a sliced timestamp for an event sink.
///
/// A bucket lies within one slice of any slicing, and the server always sends its rows in the same
/// order. So an ordinal made of the bucket and the position in it does not depend on the slicing.
#[derive(Debug, Default)]
pub(crate) struct BucketOrdinals(Vec<u32>);

impl BucketOrdinals {
    /// Above the ordinals of any unsliced timestamp, so that one key never names two changes.
    pub(crate) const FIRST: u32 = 1 << 30;

    /// Returns `None` if there is no such bucket, or it is full.
    pub(crate) fn next(&mut self, bucket: u64) -> Option<u32> {
        if self.0.is_empty() {
            self.0.extend(Self::FIRST..Self::FIRST + BUCKETS);
        }
        let next = self.0.get_mut(usize::try_from(bucket).ok()?)?;
        Some(std::mem::replace(next, next.checked_add(BUCKETS)?))
    }

    pub(crate) fn reset(&mut self) {
        self.0.clear();
    }
}

//! Assigns row ordinals that do not depend on how a timestamp is split into slices for reading.

/// The number of hash buckets, and so the maximum number of slices for an event sink. Rows are
/// numbered within their bucket, see [`BucketOrdinals`].
pub(crate) const BUCKETS: u32 = 1 << 12;

/// The extra column in which the server reports a row's bucket.
pub(crate) const BUCKET_COLUMN: &str = "mz_wasm_sink_bucket";

/// Numbers the rows of a sliced timestamp for an event sink.
///
/// A bucket is never split between slices, and the server always sends a bucket's rows in the same
/// order. An ordinal made of the bucket and the row's position within it is therefore independent
/// of the slicing.
#[derive(Debug, Default)]
pub struct BucketOrdinals(Vec<u32>);

impl BucketOrdinals {
    /// The lowest ordinal that this type assigns. It is above every ordinal of a timestamp that is
    /// read without slicing, so that two different changes never share an idempotency key.
    pub(crate) const FIRST: u32 = 1 << 30;

    /// Returns the next ordinal in `bucket`, or `None` if the bucket is out of range or its
    /// ordinals are exhausted.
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

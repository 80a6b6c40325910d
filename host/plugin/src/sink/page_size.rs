//! Adapts the number of rows in a page of `read-back` to the size of the rows.

/// The page size to aim for, in bytes. It is well below the default limits on responses and memory.
const TARGET_BYTES: u64 = 8 << 20;

/// Successful pages before the size doubles. Growing slowly keeps failures rare under a low limit.
const GROW_AFTER: u32 = 8;

/// The maximum number of rows in the next page of one view.
#[derive(Debug)]
pub(super) struct PageSize {
    max_rows: u32,
    successes: u32,
}

impl Default for PageSize {
    fn default() -> Self {
        Self {
            max_rows: u32::MAX,
            successes: 0,
        }
    }
}

impl PageSize {
    /// The number of rows to request for a caller that accepts up to `max`.
    pub(super) fn rows(&self, max: u32) -> u32 {
        self.max_rows.min(max)
    }

    /// Records that a request for `rows` rows failed.
    pub(super) fn shrink(&mut self, rows: u32) {
        self.max_rows = (rows / 4).max(1);
        self.successes = 0;
    }

    /// Records that a request for `rows` rows returned `bytes` bytes.
    pub(super) fn succeeded(&mut self, rows: u32, bytes: usize) {
        let fitting = u64::from(rows) * TARGET_BYTES / (bytes as u64).max(1);
        let fitting = u32::try_from(fitting).unwrap_or(u32::MAX).max(1);
        self.successes += 1;
        if self.successes == GROW_AFTER {
            self.max_rows = self.max_rows.saturating_mul(2);
            self.successes = 0;
        }
        if fitting < rows.saturating_mul(2) {
            self.max_rows = self.max_rows.min(fitting);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pages_shrink_to_one_row_and_grow_back() {
        let mut size = PageSize::default();
        for expected in [5000, 1250, 312, 78, 19, 4, 1, 1] {
            assert_eq!(size.rows(5000), expected);
            size.shrink(expected);
        }
        for _ in 0..GROW_AFTER * 13 {
            size.succeeded(size.rows(5000), 100);
        }
        assert_eq!(size.rows(5000), 5000);
    }

    #[test]
    fn pages_of_large_rows_stay_at_the_target_size() {
        let mut size = PageSize::default();
        for _ in 0..GROW_AFTER * 3 {
            let rows = size.rows(100);
            size.succeeded(rows, (rows as usize) << 20);
            assert_eq!(size.rows(5000), 8);
        }
    }
}

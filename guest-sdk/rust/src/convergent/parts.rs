//! Splits rows into requests of a limited size.

/// The rows of a chunk that are still to be sent, divided into one part for each request. The
/// caller halves a part if its request turns out to be too large.
///
/// ```
/// use mz_sink_guest::convergent::Parts;
///
/// let rows = [0, 1, 2, 3, 4];
/// let (mut parts, mut requests) = (Parts::new(&rows, 4), Vec::new());
/// while let Some(part) = parts.next() {
///     let body = part.iter().map(|row| "x".repeat(*row as usize)).collect::<String>();
///     if body.len() <= 3 {
///         requests.push(part);
///     } else if let Err(row) = parts.halve(part) {
///         assert_eq!(row, 4, "this row alone is too large");
///     }
/// }
/// assert_eq!(requests, [&rows[..2], &rows[2..3], &rows[3..4]]);
/// ```
#[derive(Debug)]
pub struct Parts<'a> {
    /// A stack of the remaining parts, with the next part to send at the end.
    remaining: Vec<&'a [u32]>,
}

impl<'a> Parts<'a> {
    /// Divides `rows` into as few parts as possible, each with at most `max_rows` rows.
    #[must_use]
    pub fn new(rows: &'a [u32], max_rows: usize) -> Self {
        Parts {
            remaining: rows.chunks(max_rows.max(1)).rev().collect(),
        }
    }

    /// Removes and returns the next part, in row order.
    #[expect(clippy::should_implement_trait, reason = "parts are added meanwhile")]
    pub fn next(&mut self) -> Option<&'a [u32]> {
        self.remaining.pop()
    }

    /// Splits a part that is too large, and queues its two halves to be returned next.
    ///
    /// # Errors
    /// Returns the row if the part has only one row, and so cannot be split.
    pub fn halve(&mut self, part: &'a [u32]) -> Result<(), u32> {
        match part {
            [] => Ok(()),
            &[row] => Err(row),
            _ => {
                let (first, second) = part.split_at(part.len() / 2);
                self.remaining.extend([second, first]);
                Ok(())
            }
        }
    }
}

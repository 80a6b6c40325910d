//! Finds the rows that make a statement fail.

mod on_server;

use mz_sink_guest::postgres::Refusal;

use crate::work::Stop;
pub(crate) use on_server::{Bisector, Cause};

/// The progress of a bisection, which attempts consecutive parts of some rows.
///
/// A part is halved after a failure and doubled after a success. So the number of attempts and the
/// number of rows sent are both linear, however many rows fail.
#[derive(Clone, Copy)]
struct Cursor {
    /// The number of rows that have succeeded or failed alone.
    done: usize,
    /// The most rows in the next part.
    size: usize,
}

impl Cursor {
    fn new<R>(rows: &[R]) -> Self {
        let size = rows.len();
        Self { done: 0, size }
    }

    fn part<R>(self, rows: &[R]) -> &[R] {
        &rows[self.done..rows.len().min(self.done + self.size)]
    }

    /// Takes the outcome of the attempt at `part`. Returns its row if that has failed alone.
    fn advance<R: Copy>(&mut self, part: &[R], outcome: Option<Refusal>) -> Option<(R, Refusal)> {
        match (outcome, part) {
            (None, _) => {
                self.done += part.len();
                self.size = part.len() * 2;
            }
            (Some(refusal), [row]) => {
                self.done += 1;
                return Some((*row, refusal));
            }
            (Some(_), _) => self.size = part.len() / 2,
        }
        None
    }
}

/// Calls `attempt` for consecutive parts of `rows`, and `refused` for each row that fails alone.
pub(crate) fn bisect<W, R: Copy>(
    work: &mut W,
    rows: &[R],
    mut attempt: impl FnMut(&mut W, &[R]) -> Result<Option<Refusal>, Stop>,
    mut refused: impl FnMut(R, Refusal) -> Result<(), Stop>,
) -> Result<(), Stop> {
    let mut cursor = Cursor::new(rows);
    while cursor.done < rows.len() {
        let part = cursor.part(rows);
        if let Some((row, refusal)) = cursor.advance(part, attempt(work, part)?) {
            refused(row, refusal)?;
        }
    }
    Ok(())
}

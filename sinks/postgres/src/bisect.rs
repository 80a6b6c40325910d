//! Finds the rows that make a statement fail.

use mz_sink_guest::postgres::Refusal;

use crate::changes::Change;
use crate::work::Stop;

/// Calls `attempt` for consecutive parts of `rows`, and `refused` for each row that fails alone.
///
/// A part is halved after a failure and doubled after a success. So the number of attempts and the
/// number of rows sent are both linear, however many rows fail.
pub(crate) fn bisect<W>(
    work: &mut W,
    mut rows: &[Change],
    mut attempt: impl FnMut(&mut W, &[Change]) -> Result<Option<Refusal>, Stop>,
    mut refused: impl FnMut(&mut W, Change, Refusal) -> Result<(), Stop>,
) -> Result<(), Stop> {
    let mut size = rows.len();
    while !rows.is_empty() {
        let (part, rest) = rows.split_at(size.min(rows.len()));
        match (attempt(work, part)?, part) {
            (None, _) => (rows, size) = (rest, part.len() * 2),
            (Some(refusal), [row]) => {
                refused(work, *row, refusal)?;
                rows = rest;
            }
            (Some(_), _) => size = part.len() / 2,
        }
    }
    Ok(())
}

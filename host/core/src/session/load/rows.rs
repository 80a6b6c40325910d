//! Decodes and counts the rows of a slice.

use super::{Load, Tally};
use crate::chunk::Chunk;
use crate::decode::{Decoded, Decoder, Fields};
use crate::keys;
use crate::release::{CHUNK_BYTES, StreamError};
use crate::session::connection::SourceError;
use crate::session::reader::{check_violation, key_violations, stream_error};
use crate::session::{Context, SessionError};

impl Load {
    /// Handles rows of the current slice or planning query. Returns the number of changes among
    /// them.
    pub(in crate::session) fn handle_rows<R: Fields>(
        &mut self,
        names: &[String],
        rows: impl IntoIterator<Item = R>,
        cx: &mut Context,
    ) -> Result<u64, SourceError> {
        let mut rows = rows.into_iter().peekable();
        let is_expected = rows.peek().is_some() && self.connection.accepts_row();
        if is_expected && let Some(planning) = self.planning.as_mut() {
            if rows.any(|row| planning.push(&row).is_none()) && planning.is_optional() {
                self.fall_back("a response was malformed".into(), cx);
            }
            return Ok(0);
        }
        if !is_expected {
            return Ok(0);
        }
        let Some((index, _)) = self.current() else {
            return Ok(0);
        };
        let config = &self.config;
        let broken = |error| stream_error(index, error, config);
        let recount =
            || SourceError::Temporary(SessionError::Recount(config.views[index].object.clone()));
        let view = &self.plan.views[index];
        let mut decoder =
            Decoder::new(view, config.envelope, names).map_err(|error| broken(error.into()))?;
        decoder.set_constant_time(self.plan.read_at);
        decoder.marks_violations = self.plan.marks_violations;
        let open = self
            .open
            .get_or_insert_with(|| Chunk::new(index as u32, view.columns.iter().map(|c| &c.ty)));
        let omitted = self.plan.omitted[index]
            .as_ref()
            .filter(|duplicates| !duplicates.0.is_empty());
        let tally = &mut self.tally;
        let before = tally.position;
        let mut violations = None::<Chunk>;
        for row in rows {
            let at = open.rows();
            let decoded = decoder.decode(&row, open);
            let (found, is_violation) = match decoded
                .map_err(|error| broken(StreamError::from(error).at(&decoder, &row)))?
            {
                Decoded::Progress(_) => continue,
                Decoded::Change(time) => (time, false),
                Decoded::KeyViolation(time) => (time, true),
            };
            let expected = self.plan.read_at;
            if found != expected {
                return Err(broken(StreamError::WrongStart { expected, found }));
            }
            open.timestamps[at] = self.plan.as_of;
            tally.multiplicity = tally.multiplicity.saturating_add(open.count(at));
            let is_omitted =
                omitted.is_some_and(|duplicates| duplicates.0.contains(&keys::key(view, open, at)));
            if !self.plan.counts_first && (is_omitted || open.count(at) > 1) {
                return Err(recount());
            }
            if is_omitted {
                tally.has_violations |= is_violation;
                open.pop();
                continue;
            }
            if is_violation {
                check_violation(open, at, view, config)?;
                if !self.plan.counts_first {
                    return Err(recount());
                }
                if self.is_counting {
                    let violations = violations.get_or_insert_with(|| open.empty_like());
                    violations.push_from(open, at);
                }
                tally.has_violations = true;
                if !self.plan.marks_violations {
                    open.pop();
                    continue;
                }
            }
            if (self.is_counting && !self.caches_count)
                || tally.position < self.cache.end + at as u64
            {
                open.pop();
            } else {
                self.furthest = self.furthest.max(tally.position + 1);
            }
            let ordinal = decoder
                .ordinal(&row, tally.rows as u32, &mut self.buckets)
                .map_err(|error| broken(error.into()))?;
            if let Some(slot) = open.ordinals.get_mut(at) {
                *slot = ordinal;
            }
            tally.position += 1;
            tally.rows += 1;
        }
        // Emit dead letters for the key violations. The session makes them durable before the
        // snapshot's write begins.
        if let Some(rows) = violations {
            cx.push(key_violations(rows, &self.plan.views, None));
        }
        let expected = self.rows[index];
        let found = tally.rows;
        if found > expected {
            return Err(broken(StreamError::WrongCount { expected, found }));
        }
        // Withhold a view's last rows until its row count is verified, so that the sink cannot
        // commit an incomplete snapshot.
        let view_end = tally.position + (expected - found);
        let has_last_row = self.cache.end + open.rows() as u64 >= view_end;
        if !has_last_row && open.byte_len() >= CHUNK_BYTES.min(config.memory_bytes / 4) {
            let next = open.successor();
            self.seal();
            self.open = Some(next);
        }
        Ok(self.tally.position - before)
    }

    fn seal(&mut self) {
        if let Some(chunk) = self.open.take().filter(|chunk| chunk.rows() > 0) {
            self.cache.push(chunk);
        }
    }

    pub(super) fn finish_slice(&mut self) -> Result<(), SourceError> {
        let at = self.finished.len();
        let (view, _) = self.slices[at];
        if self
            .slices
            .get(at + 1)
            .is_none_or(|(next, _)| *next != view)
        {
            self.check_count(view)
                .map_err(|error| stream_error(view, error, &self.config))?;
            self.rows[view] = self.tally.rows;
            self.seal();
            self.tally = Tally {
                position: self.tally.position,
                ..Tally::default()
            };
        }
        self.finished.push(self.tally);
        if self.is_counting && self.current().is_none() {
            self.is_counting = false;
            if !self.caches_count {
                self.finished.clear();
            }
        }
        Ok(())
    }

    fn check_count(&self, view: usize) -> Result<(), StreamError> {
        let expected = self.rows[view];
        let found = if self.is_counting {
            self.tally.multiplicity
        } else {
            self.tally.rows
        };
        let is_lower_bound = self.is_counting && self.tally.has_violations;
        if found == expected || (is_lower_bound && found < expected) {
            Ok(())
        } else {
            Err(StreamError::WrongCount { expected, found })
        }
    }
}

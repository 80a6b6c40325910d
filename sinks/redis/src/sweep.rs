//! Finds the sink's keys, and deletes those that belong to no row.

use std::hash::{DefaultHasher, Hash, Hasher};

use mz_sink_guest::Result;
use mz_sink_guest::redis::Redis;
use redis_fence::{
    Action, Cursor, FULL_SCAN_COUNT, Operation, Pattern, Store, StoredLayout, Write,
};

use crate::own_keys::own_keys;

/// The digests of this many keys take 64 MiB. A larger snapshot is swept in several passes.
const KEYS_PER_PASS: u64 = 8 << 20;

pub(crate) fn start() -> Cursor {
    Some("0".into())
}

/// The next keys of a pattern, perhaps none; `None` at the end.
pub(crate) fn scan(
    store: &Store<impl Redis>,
    pattern: &Pattern,
    cursor: &mut Cursor,
    count: usize,
) -> Result<Option<Vec<Vec<u8>>>> {
    let mut keys = store.scan(&pattern.glob(), cursor, count)?;
    if let Some(keys) = &mut keys {
        keys.retain(|key| pattern.matches(key));
    }
    Ok(keys)
}

/// Whether a key of the pattern satisfies `is_wanted`.
pub(crate) fn any_key(
    store: &Store<impl Redis>,
    pattern: &Pattern,
    mut is_wanted: impl FnMut(&[u8]) -> bool,
) -> Result<bool> {
    let mut cursor = start();
    while let Some(keys) = scan(store, pattern, &mut cursor, FULL_SCAN_COUNT)? {
        if keys.iter().any(|key| is_wanted(key)) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Deletes the keys of the patterns that one of the layouts could have written, except those that `is_live` accepts.
pub(crate) fn sweep(
    write: &mut Write<impl Redis>,
    patterns: &[Pattern],
    layouts: &[StoredLayout],
    is_live: impl Fn(&[u8]) -> bool,
) -> Result {
    write.flush()?;
    for pattern in patterns {
        let mut cursor = start();
        while let Some(mut keys) = scan(write.store, pattern, &mut cursor, FULL_SCAN_COUNT)? {
            keys.retain(|key| !is_live(key));
            for key in own_keys(write.store, layouts, keys)? {
                write.push(Operation::new(key, Action::Delete))?;
            }
        }
    }
    Ok(())
}

/// The keys of a snapshot that fall into one pass, as 64-bit digests. A collision can only keep a stale key.
pub(crate) struct WrittenKeys<'a> {
    /// Differs between attempts, so that no row can be made to collide.
    seed: &'a str,
    pass: u64,
    passes: u64,
    digests: Vec<u64>,
}

impl<'a> WrittenKeys<'a> {
    pub fn new(seed: &'a str, rows: u64) -> Self {
        Self::with_passes(seed, rows.div_ceil(KEYS_PER_PASS).max(1))
    }

    fn with_passes(seed: &'a str, passes: u64) -> Self {
        Self {
            seed,
            pass: 0,
            passes,
            digests: Vec::new(),
        }
    }

    /// `None` for a key of another pass.
    fn digest(&self, key: &[u8]) -> Option<u64> {
        let mut hasher = DefaultHasher::new();
        (self.seed, key).hash(&mut hasher);
        Some(hasher.finish()).filter(|digest| digest % self.passes == self.pass)
    }

    pub fn insert(&mut self, key: &[u8]) {
        self.digests.extend(self.digest(key));
    }

    /// Ends the inserts of this pass.
    pub fn seal(&mut self) {
        self.digests.sort_unstable();
    }

    /// Whether this pass must keep a key.
    pub fn keeps(&self, key: &[u8]) -> bool {
        self.digest(key)
            .is_none_or(|digest| self.digests.binary_search(&digest).is_ok())
    }

    /// Begins the next pass, if there is one.
    pub fn next_pass(&mut self) -> bool {
        self.digests.clear();
        self.pass += 1;
        self.pass < self.passes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_passes_together_keep_exactly_the_written_keys() {
        let mut stored: Vec<u8> = (0..200).collect();
        let mut written = WrittenKeys::with_passes("seed", 3);
        loop {
            (0..100).for_each(|key| written.insert(&[key]));
            written.seal();
            assert!(written.digests.len() < 60);
            stored.retain(|key| written.keeps(&[*key]));
            if !written.next_pass() {
                break;
            }
        }
        assert_eq!(stored, Vec::from_iter(0..100));
    }
}

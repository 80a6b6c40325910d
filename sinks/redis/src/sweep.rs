//! Deletes the sink's keys and members that belong to no row.

use std::hash::{DefaultHasher, Hash, Hasher};

use mz_sink_guest::Result;
use mz_sink_guest::redis::Redis;
use redis_fence::{
    Action, FULL_SCAN_COUNT, Operation, Pattern, SetKind, StoredLayout, Write, first_cursor,
};

use crate::layout::Layout;
use crate::own_keys::own_keys;
use crate::sets::{MAX_SCAN_COUNT, Members, SetScan, read_members};

/// The digests of this many keys take 64 MiB. A larger snapshot is swept in several passes.
const KEYS_PER_PASS: u64 = 8 << 20;

/// Deletes the keys of the patterns that one of `layouts` could have written, unless `is_live` accepts them
/// without a member. From the sets of the `reloaded` views, it removes only the members that `is_live` refuses.
pub(crate) fn sweep(
    write: &mut Write<impl Redis>,
    patterns: &[Pattern],
    layouts: &[StoredLayout],
    reloaded: &[&Layout],
    is_live: impl Fn(&[u8], Option<&[u8]>) -> bool,
) -> Result {
    write.flush()?;
    for pattern in patterns {
        let mut cursor = first_cursor();
        while let Some(mut keys) = write.store.scan(pattern, &mut cursor, FULL_SCAN_COUNT)? {
            for layout in reloaded {
                if let Some(set) = layout.format.set() {
                    let sets = keys.extract_if(.., |key| layout.pattern.matches(key));
                    let scans = sets.map(SetScan::start).collect();
                    keys.extend(sweep_members(write, set.kind(), scans, &is_live)?);
                }
            }
            keys.retain(|key| !is_live(key, None));
            for key in own_keys(write.store, layouts, keys)? {
                write.push(Operation::new(key, Action::Delete))?;
            }
        }
    }
    Ok(())
}

/// Removes the members that `is_live` refuses, and returns the keys that have another type than `kind`.
fn sweep_members(
    write: &mut Write<impl Redis>,
    kind: SetKind,
    mut scans: Vec<SetScan>,
    is_live: impl Fn(&[u8], Option<&[u8]>) -> bool,
) -> Result<Vec<Vec<u8>>> {
    let mut other_keys = Vec::new();
    while !scans.is_empty() {
        let pages = read_members(write.store, kind, &mut scans, 10 * MAX_SCAN_COUNT)?;
        for Members { key, entries } in pages {
            let Some(entries) = entries else {
                other_keys.push(key);
                continue;
            };
            for [member, _] in entries {
                if !is_live(&key, Some(&member)) {
                    write.push(Operation::new(key.clone(), Action::Remove(kind, member)))?;
                }
            }
        }
    }
    Ok(other_keys)
}

/// The keys and members of a snapshot that fall into one pass, as 64-bit digests. A collision can only keep a stale key.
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
    fn digest(&self, key: &[u8], member: Option<&[u8]>) -> Option<u64> {
        let mut hasher = DefaultHasher::new();
        (self.seed, key, member).hash(&mut hasher);
        Some(hasher.finish()).filter(|digest| digest % self.passes == self.pass)
    }

    pub fn insert(&mut self, key: &[u8], member: Option<&[u8]>) {
        self.digests.extend(self.digest(key, member));
    }

    /// Ends the inserts of this pass.
    pub fn seal(&mut self) {
        self.digests.sort_unstable();
    }

    /// Whether this pass must keep a key, or a member of a set.
    pub fn keeps(&self, key: &[u8], member: Option<&[u8]>) -> bool {
        self.digest(key, member)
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
            (0..100).for_each(|key| written.insert(&[key], None));
            written.seal();
            assert!(written.digests.len() < 60);
            stored.retain(|key| written.keeps(&[*key], None));
            if !written.next_pass() {
                break;
            }
        }
        assert_eq!(stored, Vec::from_iter(0..100));
    }
}

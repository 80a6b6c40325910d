//! The keys for which a target differs from its view.

use std::borrow::Cow;
use std::collections::{BTreeMap, HashMap};
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};

/// The way in which the target differs from the view for a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fault {
    /// The target lacks the row, or has fewer copies than the view.
    Missing,
    /// The target has a row that the view lacks, or has more copies than the view.
    Extra,
    /// The target's row has different values than the view's row.
    Different,
}

/// A key for which the target differs from the view.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Difference {
    /// The key's values, encoded as in [`Row::key`](crate::Row::key).
    pub key: Vec<u8>,
    /// Whether the target's row is missing, extra or different.
    pub fault: Fault,
    /// The view's latest values, encoded as in [`Row::rest`](crate::Row::rest). `None` if the view lacks
    /// the key.
    pub view: Option<Vec<u8>>,
    /// The target's values, encoded likewise. `None` if the target lacks the key.
    pub target: Option<Vec<u8>>,
    /// Whether `view` and `target` have their values. Otherwise they are empty.
    pub has_values: bool,
}

/// Returns a digest of a row's values, which is valid within this process.
pub(crate) fn digest(values: &[u8]) -> u64 {
    BuildHasherDefault::<DefaultHasher>::new().hash_one(values)
}

/// A difference without its key and its values.
#[derive(Clone, Copy, Debug)]
struct Summary {
    fault: Fault,
    key_bytes: u32,
    /// Whether the view and the target have the key.
    is_present: [bool; 2],
    /// Short digests of the values in the view and in the target.
    digests: [u32; 2],
}

impl Summary {
    fn of(difference: &Difference) -> Self {
        let sides = [&difference.view, &difference.target];
        Self {
            fault: difference.fault,
            key_bytes: difference.key.len() as u32,
            is_present: sides.map(Option::is_some),
            digests: sides.map(|values| values.as_deref().map_or(0, digest) as u32),
        }
    }
}

/// The differences of one view. The first few keys of each fault keep their values, and each other one
/// takes 16 bytes besides its key.
#[derive(Clone, Debug)]
pub struct Differences {
    max_values: usize,
    /// The differences that have their values, by fault and key.
    whole: Vec<Difference>,
    summaries: Vec<Summary>,
    /// The keys of `summaries`, one after the other.
    keys: Vec<u8>,
}

impl Differences {
    /// Creates an empty list, in which `max_values` keys of each fault keep their values.
    pub fn new(max_values: usize) -> Self {
        Self {
            max_values,
            whole: Vec::new(),
            summaries: Vec::new(),
            keys: Vec::new(),
        }
    }

    /// Returns the number of differences.
    pub fn len(&self) -> usize {
        self.whole.len() + self.summaries.len()
    }

    /// Returns whether there is no difference.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Adds differences that have their values.
    pub fn add(&mut self, found: Vec<Difference>) {
        if found.is_empty() {
            return;
        }
        self.whole.extend(found);
        (self.whole).sort_by(|a, b| (a.fault, &a.key).cmp(&(b.fault, &b.key)));
        let mut counts = BTreeMap::new();
        self.whole.retain(|difference| {
            let count = counts.entry(difference.fault).or_insert(0);
            *count += 1;
            if *count > self.max_values {
                self.summaries.push(Summary::of(difference));
                self.keys.extend(&difference.key);
            }
            *count <= self.max_values
        });
    }

    /// Adds the differences of other keys.
    pub fn append(&mut self, other: Self) {
        self.add(other.whole);
        self.summaries.extend(other.summaries);
        self.keys.extend(other.keys);
    }

    /// Returns the differences that have their values, by fault and key.
    pub fn with_values(&self) -> &[Difference] {
        &self.whole
    }

    /// Iterates over all differences, beginning with [`Self::with_values`].
    pub fn iter(&self) -> impl Iterator<Item = Cow<'_, Difference>> {
        let without_values = self.summarized().map(|(key, summary)| {
            let [view, target] = summary.is_present.map(|has_key| has_key.then(Vec::new));
            Cow::Owned(Difference {
                key: key.into(),
                fault: summary.fault,
                view,
                target,
                has_values: false,
            })
        });
        self.whole.iter().map(Cow::Borrowed).chain(without_values)
    }

    /// Iterates over the keys that have `fault`.
    pub fn keys(&self, fault: Fault) -> impl Iterator<Item = &[u8]> {
        self.all_summaries()
            .filter_map(move |(key, summary)| (summary.fault == fault).then_some(key))
    }

    /// Iterates over `len` differences that have as many of each fault as they can.
    pub fn examples(&self, len: usize) -> impl Iterator<Item = Cow<'_, Difference>> {
        let is_chosen = self.choose(len).into_iter().chain(std::iter::repeat(true));
        let all = self.iter().zip(is_chosen);
        all.filter_map(|(difference, is_chosen)| is_chosen.then_some(difference))
            .take(len)
    }

    /// Returns for each difference with values whether it is among `len` that are dealt to the faults in turn.
    fn choose(&self, len: usize) -> Vec<bool> {
        let of_faults = self.whole.chunk_by(|a, b| a.fault == b.fault);
        let ranks = of_faults.flat_map(|of_fault| 0..of_fault.len());
        let mut order = Vec::from_iter(ranks.zip(0..));
        order.sort_unstable();
        let mut is_chosen = vec![false; order.len()];
        for (_, at) in order.into_iter().take(len) {
            is_chosen[at] = true;
        }
        is_chosen
    }

    /// Keeps only the [examples](Self::examples).
    pub fn truncate(&mut self, len: usize) {
        let mut is_chosen = self.choose(len).into_iter();
        self.whole.retain(|_| is_chosen.next() == Some(true));
        self.summaries.truncate(len - self.whole.len());
        let key_bytes = self.summarized().map(|(key, _)| key.len()).sum();
        self.keys.truncate(key_bytes);
    }

    /// Keeps the differences whose keys `keeps` accepts.
    pub fn retain(&mut self, keeps: impl Fn(&[u8]) -> bool) {
        self.retain_by(|key, _| keeps(key));
    }

    /// Keeps the differences that `earlier` has too, with the same values in the view or in the target.
    pub fn retain_unchanged(&mut self, earlier: &Self) {
        let digests = (earlier.all_summaries()).map(|(key, summary)| (key, summary.digests));
        let digests = HashMap::<_, _>::from_iter(digests);
        self.retain_by(|key, now| {
            let then = digests.get(key);
            then.is_some_and(|[view, target]| *view == now.digests[0] || *target == now.digests[1])
        });
    }

    fn retain_by(&mut self, keeps: impl Fn(&[u8], Summary) -> bool) {
        (self.whole).retain(|difference| keeps(&difference.key, Summary::of(difference)));
        let mut summaries = Vec::new();
        let mut keys = Vec::new();
        for (key, summary) in self.summarized() {
            if keeps(key, summary) {
                summaries.push(summary);
                keys.extend(key);
            }
        }
        self.summaries = summaries;
        self.keys = keys;
    }

    fn all_summaries(&self) -> impl Iterator<Item = (&[u8], Summary)> {
        let whole = self.whole.iter();
        let whole = whole.map(|difference| (&difference.key[..], Summary::of(difference)));
        whole.chain(self.summarized())
    }

    /// Iterates over the differences that have lost their values, each with its key.
    fn summarized(&self) -> impl Iterator<Item = (&[u8], Summary)> {
        let mut rest = &self.keys[..];
        self.summaries.iter().map(move |summary| {
            let key;
            (key, rest) = rest.split_at(summary.key_bytes as usize);
            (key, *summary)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn different(key: &str, view: u8, target: u8) -> Difference {
        Difference {
            key: key.into(),
            fault: Fault::Different,
            view: Some(vec![view]),
            target: Some(vec![target]),
            has_values: true,
        }
    }

    fn list(max_values: usize, found: Vec<Difference>) -> Differences {
        let mut differences = Differences::new(max_values);
        differences.add(found);
        differences
    }

    /// The keys, with a `+` after each one that has its values.
    fn shown(differences: &Differences) -> String {
        let keys = differences.iter().map(|difference| {
            let mark = if difference.has_values { "+" } else { "" };
            format!("{}{mark}", String::from_utf8_lossy(&difference.key))
        });
        Vec::from_iter(keys).join(" ")
    }

    #[test]
    fn the_lowest_keys_of_each_fault_keep_their_values_and_come_first() {
        let missing = Difference {
            fault: Fault::Missing,
            target: None,
            ..different("z", 1, 2)
        };
        let mut differences = list(1, vec![different("ccc", 1, 2), different("bb", 1, 2)]);
        let others = vec![different("a", 1, 2), missing, different("dddd", 1, 2)];
        differences.append(list(1, others));
        assert_eq!(shown(&differences), "z+ a+ ccc bb dddd");
        assert_eq!(differences.keys(Fault::Different).count(), 4);
        differences.retain(|key| key != b"ccc");
        differences.truncate(3);
        differences.add(vec![different("e", 1, 2)]);
        assert_eq!(shown(&differences), "z+ a+ bb e");
    }

    #[test]
    fn the_examples_have_every_fault() {
        let missing = |key| Difference {
            fault: Fault::Missing,
            ..different(key, 1, 2)
        };
        let found = vec![
            missing("a"),
            missing("b"),
            missing("c"),
            different("d", 1, 2),
        ];
        let mut differences = list(9, found);
        let keys = differences.examples(3).map(|example| example.key[0]);
        assert_eq!(Vec::from_iter(keys), b"abd");
        differences.truncate(2);
        assert_eq!(shown(&differences), "a+ d+");
    }

    #[test]
    fn a_difference_lasts_if_one_side_is_unchanged_whether_or_not_it_has_its_values() {
        for (then, now) in [(0, 0), (0, 9), (9, 0)] {
            let earlier = ["a", "b", "c"].map(|key| different(key, 1, 2));
            let later = [("a", 1, 3), ("b", 3, 2), ("c", 3, 4), ("d", 1, 2)];
            let later = later.map(|(key, view, target)| different(key, view, target));
            let mut later = list(now, later.into());
            later.retain_unchanged(&list(then, earlier.into()));
            assert_eq!(shown(&later).replace('+', ""), "a b");
        }
    }
}

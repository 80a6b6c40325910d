//! Decides whether two sets of keys intersect. Each is a regular expression without alternatives.

use std::collections::BTreeSet;

/// One element of an expression.
#[derive(Clone, Copy)]
pub(crate) enum Step {
    /// Exactly this byte.
    Byte(u8),
    /// One of these bytes.
    OneOf(&'static [u8]),
    /// Any number of these bytes.
    Many(&'static [u8]),
    /// Any number of bytes other than the separator, if there is one.
    Until(Option<u8>),
}

impl Step {
    pub(crate) fn literal(text: &str) -> impl Iterator<Item = Self> {
        text.bytes().map(Self::Byte)
    }

    fn accepts(self, byte: u8) -> bool {
        match self {
            Self::Byte(only) => byte == only,
            Self::OneOf(bytes) | Self::Many(bytes) => bytes.contains(&byte),
            Self::Until(separator) => Some(byte) != separator,
        }
    }

    fn repeats(self) -> bool {
        matches!(self, Self::Many(_) | Self::Until(_))
    }
}

/// Whether a key matches both expressions. This searches the product of their automata.
pub(crate) fn intersect(a: &[Step], b: &[Step]) -> bool {
    let mut pending = vec![(0, 0)];
    let mut visited = BTreeSet::new();
    while let Some((i, j)) = pending.pop() {
        if !visited.insert((i, j)) {
            continue;
        }
        let x = a.get(i).copied();
        let y = b.get(j).copied();
        pending.extend(x.is_some_and(Step::repeats).then_some((i + 1, j)));
        pending.extend(y.is_some_and(Step::repeats).then_some((i, j + 1)));
        match (x, y) {
            (None, None) => return true,
            (Some(x), Some(y)) if (0..=u8::MAX).any(|byte| x.accepts(byte) && y.accepts(byte)) => {
                pending.push((i + usize::from(!x.repeats()), j + usize::from(!y.repeats())));
            }
            _ => {}
        }
    }
    false
}

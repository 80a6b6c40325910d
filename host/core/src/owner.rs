//! Whose a checkpoint and its state are. Internal to the host; not a stable API.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::checkpoint::Checkpoint;
use crate::evolution::Annotations;
use crate::ledger::Manifest;

/// `N` bytes, stored as hexadecimal digits. A component controls its checkpoint, so nothing else from
/// there may become part of a path.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Hex<const N: usize>(pub [u8; N]);

impl<const N: usize> TryFrom<String> for Hex<N> {
    type Error = hex::FromHexError;

    fn try_from(digits: String) -> Result<Self, Self::Error> {
        let mut bytes = [0; N];
        hex::decode_to_slice(digits, &mut bytes).map(|()| Self(bytes))
    }
}

impl<const N: usize> From<Hex<N>> for String {
    fn from(value: Hex<N>) -> Self {
        hex::encode(value.0)
    }
}

impl<const N: usize> fmt::Display for Hex<N> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex::encode(self.0))
    }
}

/// Names the state of a checkpoint, within its tenant and sink id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Owner {
    /// Drawn at the sink's first claim.
    pub identity: Hex<16>,
    /// A digest of where the checkpoint was last claimed. It tells a clone from its original.
    pub address: Hex<8>,
}

impl Owner {
    /// The owner that a stored checkpoint names. Releases without owners drop it.
    pub fn of(checkpoint: &str) -> Option<Self> {
        Annotations::of_text(checkpoint).owner
    }

    /// Records this owner in a checkpoint.
    pub fn annotate(self, checkpoint: &mut Checkpoint) {
        Annotations::update(checkpoint, |it| it.owner = Some(self));
    }
}

/// Marks state as that of one sink.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stamp {
    /// The sink's id.
    pub sink_id: String,
    /// Its identity and address.
    pub owner: Owner,
    /// A digest of its target, by which it is recognised when its checkpoint is gone.
    pub target: Hex<8>,
}

impl Stamp {
    /// Whether both stamps are of the same sink, at any address.
    pub fn is_same_sink(&self, other: &Self) -> bool {
        self.sink_id == other.sink_id && self.owner.identity == other.owner.identity
    }

    /// Whether this sink, whose checkpoint has `tag`, may continue or replace a ledger.
    pub fn may_use(&self, ledger: &Manifest, tag: Option<&str>) -> bool {
        ledger.stamp.as_ref().is_none_or(|other| {
            let is_replaceable = other.owner == self.owner || ledger.tables.is_empty();
            self.is_same_sink(other) && (is_replaceable || ledger.belongs_to(tag))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_hexadecimal_digits_of_the_right_length_are_accepted() {
        assert_eq!(Hex::try_from("00fF".to_owned()), Ok(Hex([0, 255])));
        for digits in ["", "00f", "00ff00", "../a", "00é"] {
            assert!(Hex::<2>::try_from(digits.to_owned()).is_err(), "{digits}");
        }
    }

    #[test]
    fn a_ledger_is_replaced_only_by_its_sink_at_its_address() {
        let stamp = |sink_id: &str, identity, address| Stamp {
            sink_id: sink_id.into(),
            owner: Owner {
                identity: Hex([identity; 16]),
                address: Hex([address; 8]),
            },
            target: Hex([0; 8]),
        };
        let mut ledger = Manifest::new(0);
        ledger.tags.push("current".into());
        ledger.tables.insert("view".into(), Default::default());
        ledger.stamp = Some(stamp("s", 1, 1));
        for (case, sink, tag, expected) in [
            ("flushed", stamp("s", 1, 1), None, true),
            ("moved", stamp("s", 1, 2), Some("current"), true),
            ("cloned", stamp("s", 1, 2), Some("older"), false),
            ("copied", stamp("s", 2, 2), None, false),
            ("forged", stamp("other", 1, 1), Some("current"), false),
        ] {
            assert_eq!(sink.may_use(&ledger, tag), expected, "{case}");
        }
    }
}

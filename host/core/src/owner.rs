//! Identifies the sink that owns a checkpoint and the state stored with it, such as the ledger and
//! dead letters.

use std::fmt;

use serde::{Deserialize, Serialize};

pub use crate::checkpoint::binding::{
    Binding, Claim, Claimed, Origin, QueryNames, Receiver, Routing, SettingDigests,
};

/// `N` bytes, serialized as hexadecimal digits. Values are read from checkpoints, which an
/// untrusted component controls, and allowing only hex digits makes them safe to use in file paths.
/// `KIND` is only a marker that gives each kind of digest its own type.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Hex<const N: usize, const KIND: char = '_'>(pub [u8; N]);

/// A digest of the location at which a checkpoint is stored.
pub type AddressDigest = Hex<8, 'a'>;
/// A digest of a checkpoint's location relative to the database that stores its dead letters.
pub type RelativeAddressDigest = Hex<8, 'd'>;
/// A digest of a target. If the host stores the checkpoint, the digest also covers the Materialize
/// server that feeds the target.
pub type TargetDigest = Hex<8, 't'>;
/// A digest of a target's location, regardless of the Materialize server that feeds it.
pub type LocationDigest = Hex<8, 'l'>;
/// A digest of the URL of Materialize.
pub type ServerDigest = Hex<8, 's'>;
/// A digest of the destination of an event sink's events.
pub type ReceiverDigest = Hex<8, 'r'>;
/// A digest of the SQL of a query.
pub type QueryDigest = Hex<8, 'q'>;

impl<const N: usize, const KIND: char> TryFrom<String> for Hex<N, KIND> {
    type Error = hex::FromHexError;

    fn try_from(digits: String) -> Result<Self, Self::Error> {
        let mut bytes = [0; N];
        hex::decode_to_slice(digits, &mut bytes).map(|()| Self(bytes))
    }
}

impl<const N: usize, const KIND: char> From<Hex<N, KIND>> for String {
    fn from(value: Hex<N, KIND>) -> Self {
        hex::encode(value.0)
    }
}

impl<const N: usize, const KIND: char> fmt::Display for Hex<N, KIND> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex::encode(self.0))
    }
}

/// The owner of a sink's stored state, such as its ledger and dead letters. It distinguishes sinks
/// that have the same tenant and id but different checkpoints.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Owner {
    /// A random id, generated when the sink first claims its checkpoint.
    pub identity: Hex<16>,
    /// A digest of the location at which the checkpoint was last claimed, which distinguishes a
    /// copied checkpoint from its original.
    pub address: AddressDigest,
}

/// An ownership label that is stored with a sink's state, such as its ledger.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stamp {
    /// The sink's id.
    pub sink_id: String,
    /// The sink's random identity, and the address of its checkpoint.
    pub owner: Owner,
    /// A digest of the sink's target, by which the sink is recognised if its checkpoint is lost.
    pub target: TargetDigest,
    /// The id of the sink's Materialize environment. `None` in stamps of older releases.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub environment: Option<String>,
    /// The name of the sink's component. `None` in stamps of older releases.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub component: Option<String>,
}

impl Stamp {
    /// Returns whether both stamps belong to the same sink, even if its checkpoint has moved.
    pub fn is_same_sink(&self, other: &Self) -> bool {
        self.sink_id == other.sink_id && self.owner.identity == other.owner.identity
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_hexadecimal_digits_of_the_right_length_are_accepted() {
        assert_eq!(Hex::<2>::try_from("00fF".to_owned()), Ok(Hex([0, 255])));
        for digits in ["", "00f", "00ff00", "../a", "00é"] {
            assert!(Hex::<2>::try_from(digits.to_owned()).is_err(), "{digits}");
        }
    }
}

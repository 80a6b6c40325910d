//! Whose a checkpoint and its state are. Internal to the host; not a stable API.

use std::fmt;

use serde::{Deserialize, Serialize};

pub use crate::checkpoint::binding::{Binding, Claim, Claimed, Origin, QueryNames, Receiver};

/// `N` bytes, stored as hexadecimal digits. A component controls its checkpoint, so nothing else from
/// there may become part of a path. `KIND` only makes digests of different things different types.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Hex<const N: usize, const KIND: char = '_'>(pub [u8; N]);

/// A digest of where a checkpoint is.
pub type AddressDigest = Hex<8, 'a'>;
/// A digest of where a checkpoint is, as seen from the database of its dead letters.
pub type RelativeAddressDigest = Hex<8, 'd'>;
/// A digest of a target, and of the Materialize that feeds it if the host stores the checkpoint.
pub type TargetDigest = Hex<8, 't'>;
/// A digest of a target alone.
pub type LocationDigest = Hex<8, 'l'>;
/// A digest of the URL of Materialize.
pub type ServerDigest = Hex<8, 's'>;
/// A digest of where events go.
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

/// Names the state of a checkpoint, within its tenant and sink id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Owner {
    /// Drawn at the sink's first claim.
    pub identity: Hex<16>,
    /// A digest of where the checkpoint was last claimed. It tells a clone from its original.
    pub address: AddressDigest,
}

/// Marks state as that of one sink.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stamp {
    /// The sink's id.
    pub sink_id: String,
    /// Its identity and address.
    pub owner: Owner,
    /// A digest of its target, by which it is recognised when its checkpoint is gone.
    pub target: TargetDigest,
    /// The id of its Materialize environment. Older releases record none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub environment: Option<String>,
    /// The name of its component. Older releases record none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub component: Option<String>,
}

impl Stamp {
    /// Whether both stamps are of the same sink, at any address.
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

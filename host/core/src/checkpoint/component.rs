//! The checkpoint's record of the component that writes the target.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::types::Guarantee;

/// The maximum length of a component's name. The name is limited because components are untrusted.
const MAX_NAME_CHARS: usize = 128;

/// Identifies a component by its declared name and guarantee, which survive a rebuild.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Component {
    pub(crate) name: String,
    pub(crate) guarantee: Guarantee,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) leased: bool,
}

impl Component {
    pub(crate) fn new(name: &str, guarantee: Guarantee, leased: bool) -> Self {
        Self {
            name: name.chars().take(MAX_NAME_CHARS).collect(),
            guarantee,
            leased,
        }
    }

    pub(super) fn has_guarantee_of(&self, other: &Self) -> bool {
        (self.guarantee, self.leased) == (other.guarantee, other.leased)
    }
}

impl fmt::Display for Component {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let guarantee = match self.guarantee {
            _ if self.leased => "leased",
            Guarantee::Transactional => "transactional",
            Guarantee::Convergent => "convergent",
            Guarantee::AtLeastOnce => "at-least-once",
        };
        let name: String = self.name.chars().take(MAX_NAME_CHARS).collect();
        write!(f, "{name:?} ({guarantee})")
    }
}

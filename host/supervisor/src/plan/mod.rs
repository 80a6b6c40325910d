//! Previews and applies changes to a configuration directory.

mod apply;
mod compare;
mod diff;
mod effects;
mod file;

pub use apply::{Applied, apply};
#[doc(hidden)]
pub use compare::warnings;
pub use compare::{Comparison, compare, config_errors};
pub use diff::Change;
pub use file::{Files, Plan};

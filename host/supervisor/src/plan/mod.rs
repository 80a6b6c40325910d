//! Previews and applies changes to a configuration directory.

mod apply;
mod compare;
mod diff;
mod dry_run;
mod effects;
mod file;

pub use apply::{Applied, apply};
pub use compare::{Comparison, compare, config_errors};
pub use diff::Change;
pub use dry_run::review;
pub use file::{Files, Plan};

//! Errors that prevent testing.

/// The kit cannot test this. The text says what to do.
#[derive(Debug, thiserror::Error)]
pub enum Unusable {
    /// No test has this id.
    #[error("{0}")]
    Selection(String),
    /// The target, the configuration or a scenario is wrong.
    #[error("{0}")]
    Target(String),
}

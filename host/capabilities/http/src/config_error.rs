//! Errors in grants, secrets and signing rules.

/// The shortest secret, in bytes.
pub(super) const MIN_SECRET: usize = 8;

/// An entry of the configuration that cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum PolicyError {
    /// An invalid URL prefix.
    #[error(
        "{field}: {entry:?} {reason}; use the form \"https://host\", with a port or a path where \
         needed"
    )]
    Entry {
        /// The path of the setting.
        field: String,
        /// The entry.
        entry: String,
        /// What is wrong.
        reason: String,
    },
    /// A setting that cannot be used.
    #[error("{field}: {reason}")]
    Setting {
        /// The path of the setting.
        field: String,
        /// What is wrong and what to do.
        reason: String,
    },
    /// A secret that is so short that responses may contain it by chance.
    #[error(
        "secrets.{0}: the value has fewer than {MIN_SECRET} bytes, and the host masks it in \
         responses, where a short string could occur by chance; use a longer one"
    )]
    ShortSecret(String),
}

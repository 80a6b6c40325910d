//! Errors in grants, secrets and signing rules.

use mz_sink_message::Message;

/// The shortest secret, in bytes.
pub(super) const MIN_SECRET: usize = 8;

/// An entry of the configuration that cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum PolicyError {
    /// An invalid URL prefix.
    #[error("{}", self.message())]
    Entry {
        /// The path of the setting.
        field: String,
        /// The entry.
        entry: String,
        /// What is wrong.
        reason: Message,
    },
    /// A setting that cannot be used.
    #[error("{}", self.message())]
    Setting {
        /// The path of the setting.
        field: String,
        /// What is wrong and what to do.
        reason: Message,
    },
    /// A secret that is so short that responses may contain it by chance.
    #[error("{}", self.message())]
    ShortSecret(String),
}

impl PolicyError {
    /// Returns the problem and its remedy.
    pub fn message(&self) -> Message {
        match self {
            Self::Entry {
                field,
                entry,
                reason,
            } => reason
                .clone()
                .after(format!("{field}: {entry:?} "))
                .advise("use the form \"https://host\", with a port or a path where needed"),
            Self::Setting { field, reason } => reason.clone().after(format!("{field}: ")),
            Self::ShortSecret(value) => Message::new(format!(
                "secrets.{value}: the value has fewer than {MIN_SECRET} bytes, and the host masks \
                 it in responses, where a short string could occur by chance"
            ))
            .advise("use a longer one"),
        }
    }
}

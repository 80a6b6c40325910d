//! Preview features, which a stock server refuses until a flag enables them.

use crate::error::SqlError;

/// A feature behind a system flag.
#[derive(Clone, Copy)]
pub(crate) struct Feature {
    pub(crate) flag: &'static str,
    name: &'static str,
}

pub(crate) const RETAIN_HISTORY: Feature = Feature {
    flag: "enable_logical_compaction_window",
    name: "RETAIN HISTORY",
};

/// Only the flag is recorded. Nothing may depend on the name.
pub(crate) const REFRESH: Feature = Feature {
    flag: "enable_refresh_every_mvs",
    name: "REFRESH",
};

/// Not recorded.
pub(crate) const ADD_COLUMN: Feature = Feature {
    flag: "enable_alter_table_add_column",
    name: "ALTER TABLE ... ADD COLUMN",
};

/// The features that are disabled.
pub(crate) struct Features(Vec<String>);

impl Features {
    pub(crate) fn new(enabled: bool) -> Self {
        let mut features = Self(Vec::new());
        for feature in [RETAIN_HISTORY, REFRESH, ADD_COLUMN] {
            features.set(feature.flag, enabled);
        }
        features
    }

    pub(crate) fn set(&mut self, flag: &str, enabled: bool) {
        self.0.retain(|disabled| disabled != flag);
        if !enabled {
            self.0.push(flag.to_owned());
        }
    }

    /// Returns the server's error for the first of `features` that is disabled.
    pub(crate) fn require(&self, features: &[Feature]) -> Result<(), SqlError> {
        let disabled = |feature: &&Feature| self.0.iter().any(|flag| flag == feature.flag);
        let Some(Feature { flag, name }) = features.iter().find(disabled) else {
            return Ok(());
        };
        Err(SqlError::new("XX000", format!("{name} is not available"))
            .detail(format!(
                "The requested feature ({flag}) is in private preview."
            ))
            .hint("Contact support to discuss enabling the feature in your Materialize region."))
    }
}

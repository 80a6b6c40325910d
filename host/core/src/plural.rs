//! Counts in messages.

use std::fmt::Display;

/// `1 row`, `2 rows`. `one` and `many` may include a verb.
pub fn counted(count: impl Display, one: &str, many: &str) -> String {
    let count = count.to_string();
    format!("{count} {}", if count == "1" { one } else { many })
}

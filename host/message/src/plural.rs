//! Formats counts for messages, with a singular or plural noun.

use std::fmt::Display;

/// Formats `count` with the matching noun, as in `1 row` or `2 rows`. `one` and `many` may include
/// a verb.
pub fn counted(count: impl Display, one: &str, many: &str) -> String {
    let count = count.to_string();
    format!("{count} {}", if count == "1" { one } else { many })
}

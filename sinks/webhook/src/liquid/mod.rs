//! The Liquid dialect of LiquidJS 10, with strict variables and filters and lenient conditions.
//!
//! The `liquid` crate follows Ruby instead (integer
//! division, other coercions and filters), and cannot return values apart from literal text, which
//! escaping and the URL guards need. For the same reason, tags that write by themselves, such as
//! `echo` and `capture`, do not exist.

mod comparisons;
mod condition;
mod decimal;
mod expression;
mod filters;
mod json;
mod missing;
mod parse;
mod render;
mod time;
mod value;

pub(crate) use comparisons::{Problem, check_comparisons};
pub(crate) use condition::Condition;
pub(crate) use missing::Deletion;
pub(crate) use parse::{Node, parse};
pub(crate) use render::{Rendered, render};
pub(crate) use value::{Meaning, Object, Value, is_json, is_space, quoted};

/// The error of a render never contains row values, because dead letters and logs show it.
pub(crate) type Result<T> = std::result::Result<T, String>;

/// Bounds recursion, so that no template overflows the stack.
const MAX_DEPTH: usize = 100;

const TOO_DEEP: &str = "more than 100 levels of nesting";

fn deeper(depth: usize) -> Result<usize> {
    if depth >= MAX_DEPTH {
        return Err(TOO_DEEP.into());
    }
    Ok(depth + 1)
}

/// The start of `source`, to quote in an error. It ends before the next value, which may be a
/// credential.
fn snippet(source: &str) -> &str {
    let mut characters = source.char_indices().skip(1);
    let end = characters.find(|&(at, character)| at >= 32 || "\"'}&=:,".contains(character));
    &source[..end.map_or(source.len(), |(at, _)| at)]
}

//! Names that depend on a row, such as `orders:{tenant}`.
//!
//! A column stands in braces, and `{{` and `}}` are literal braces. Different values give different
//! names: each value but the last is followed by a separator, and has `%` and that separator
//! percent-encoded. The last value is written as it is.

use std::io::Write as _;

const UNMATCHED_BRACE: &str = "has an unmatched brace; write {{ and }} for literal braces";

/// A parsed template. The errors of its methods continue a sentence that begins with a setting's name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Template {
    /// The texts before, between and after the columns. There is one more of them than of `columns`.
    pub literals: Vec<String>,
    /// The names in braces.
    pub columns: Vec<String>,
}

impl Template {
    /// Returns a template without columns.
    pub fn literal(text: &str) -> Self {
        Self {
            literals: vec![text.into()],
            columns: Vec::new(),
        }
    }

    /// Parses a template in which every name in braces is a column.
    ///
    /// # Errors
    /// Returns an error if a brace is unmatched.
    pub fn parse(text: &str) -> Result<Self, &'static str> {
        Self::split(text, |_| true)
    }

    /// Parses a template in which braces that name none of `columns` are literal. A text without any of
    /// `columns` in braces is literal as a whole.
    ///
    /// # Errors
    /// Returns an error if the text names a column, and has an unmatched brace.
    pub fn parse_among(text: &str, columns: &[&str]) -> Result<Self, &'static str> {
        let is_named = |column: &&str| text.contains(&format!("{{{column}}}"));
        if columns.iter().any(is_named) {
            Self::split(text, |name| columns.contains(&name))
        } else {
            Ok(Self::literal(text))
        }
    }

    fn split(text: &str, is_column: impl Fn(&str) -> bool) -> Result<Self, &'static str> {
        let mut literals = Vec::new();
        let mut literal = String::new();
        let mut columns = Vec::new();
        let mut rest = text;
        while let Some(at) = rest.find(['{', '}']) {
            literal += &rest[..at];
            rest = &rest[at..];
            if rest.starts_with("{{") || rest.starts_with("}}") {
                literal += &rest[..1];
                rest = &rest[2..];
                continue;
            }
            let braced = rest.strip_prefix('{').and_then(|rest| rest.split_once('}'));
            let (name, after) = braced.ok_or(UNMATCHED_BRACE)?;
            if is_column(name) {
                literals.push(std::mem::take(&mut literal));
                columns.push(name.into());
            } else {
                literal.extend(["{", name, "}"]);
            }
            rest = after;
        }
        literals.push(literal + rest);
        Ok(Self { literals, columns })
    }

    /// Checks that a name shows where each value ends.
    ///
    /// # Errors
    /// Returns an error if a column but the last lacks a separator.
    pub fn check_separators(&self) -> Result<(), &'static str> {
        let is_separator = |c: char| c.is_ascii() && !c.is_ascii_alphanumeric() && c != '%';
        let mut between = self.literals.iter().take(self.columns.len()).skip(1);
        if between.all(|literal| literal.starts_with(is_separator)) {
            Ok(())
        } else {
            Err("needs a separator such as `:` directly after every column except the last")
        }
    }

    /// Returns the name for a row. `value` appends the text of the column with the given index in
    /// `columns`, or returns false if that is NULL.
    ///
    /// # Errors
    /// Returns the name of the first column that is NULL.
    pub fn render(
        &self,
        mut value: impl FnMut(usize, &mut Vec<u8>) -> bool,
    ) -> Result<String, &str> {
        let mut name = self.literals[0].clone().into_bytes();
        for (index, suffix) in self.literals[1..].iter().enumerate() {
            let start = name.len();
            if !value(index, &mut name) {
                return Err(&self.columns[index]);
            }
            if index + 1 < self.columns.len()
                && let Some(separator) = suffix.bytes().next()
            {
                escape_separator(&mut name, start, separator);
            }
            name.extend_from_slice(suffix.as_bytes());
        }
        Ok(String::from_utf8_lossy(&name).into_owned())
    }
}

/// Percent-encodes `%` and `separator` in the value that ends `name` and begins at `start`.
pub fn escape_separator(name: &mut Vec<u8>, start: usize, separator: u8) {
    let is_escaped = |byte: &u8| *byte == separator || *byte == b'%';
    if !name[start..].iter().any(is_escaped) {
        return;
    }
    for byte in name.split_off(start) {
        if is_escaped(&byte) {
            // Writing to a vector cannot fail.
            let _ = write!(name, "%{byte:02X}");
        } else {
            name.push(byte);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn render(text: &str, values: &[&str]) -> Result<String, String> {
        let template = Template::parse_among(text, &["a", "b"])?;
        template.check_separators()?;
        let value = |index: usize, out: &mut Vec<u8>| {
            out.extend(values[index].bytes());
            values[index] != "NULL"
        };
        Ok(template.render(value)?)
    }

    #[test]
    fn only_braces_that_name_a_column_take_a_value() {
        for (text, expected) in [
            ("s:{a}", "s:x"),
            ("s:{{{a}}}", "s:{x}"),
            ("s:{{a}}", "s:{a}"),
            ("{tag}:{a}", "{tag}:x"),
            ("{tag}:{{other}}}", "{tag}:{{other}}}"),
        ] {
            assert_eq!(render(text, &["x"]).as_deref(), Ok(expected));
        }
    }

    #[test]
    fn a_value_never_leaves_its_part_of_the_name() {
        assert_eq!(render("{a}:{b}", &["x:%", "y:"]).unwrap(), "x%3A%25:y:");
        assert_eq!(render("{a}:{b}", &["x", "NULL"]).unwrap_err(), "b");
        for text in ["{a}{b}", "{a}x{b}", "{a}%{b}", "{a}:{b", "{a}}"] {
            assert!(render(text, &["x", "y"]).is_err(), "{text}");
        }
    }
}

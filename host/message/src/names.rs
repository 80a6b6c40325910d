//! Names in sentences.

/// Lists names in double quotes, so that a column such as `at` does not read as a word.
pub fn quoted(names: impl IntoIterator<Item = impl AsRef<str>>) -> String {
    let names = names.into_iter().map(|name| format!("{:?}", name.as_ref()));
    names.collect::<Vec<_>>().join(", ")
}

/// Quotes a name unless it is qualified, as `public.orders` and `acme/orders` are, or already quoted.
pub fn quoted_if_bare(name: &str) -> String {
    if name.contains(['.', '/', '"']) {
        name.into()
    } else {
        quoted([name])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_name_that_can_be_read_as_a_word_is_quoted() {
        assert_eq!(quoted_if_bare("at"), r#""at""#);
        for name in ["public.at", "acme/at", r#""At""#] {
            assert_eq!(quoted_if_bare(name), name);
        }
    }
}

//! Names in sentences.

/// Lists names in double quotes, so that a column such as `at` does not read as a word.
pub fn quoted(names: impl IntoIterator<Item = impl AsRef<str>>) -> String {
    let names = names.into_iter().map(|name| format!("{:?}", name.as_ref()));
    names.collect::<Vec<_>>().join(", ")
}

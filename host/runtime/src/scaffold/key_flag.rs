//! Parses `--key COLUMNS`.

/// Splits a comma-separated list of column names. Surrounding spaces and SQL quotes are removed,
/// unless the name exactly matches one of `columns`.
pub fn split_key(list: &str, columns: &[&str]) -> Vec<String> {
    if list.split(',').all(|name| columns.contains(&name)) {
        return list.split(',').map(String::from).collect();
    }
    if columns.contains(&list) {
        return vec![list.into()];
    }
    let mut is_quoted = false;
    let names = list.split(|c| {
        is_quoted ^= c == '"';
        c == ',' && !is_quoted
    });
    let resolve = |name: &str| {
        let mut forms = [name, name.trim()].into_iter();
        let exact = forms.find(|form| columns.contains(form)).map(String::from);
        let quoted = name
            .trim()
            .strip_prefix('"')
            .and_then(|rest| rest.strip_suffix('"'));
        let unquoted = quoted.map(|inner| inner.replace("\"\"", "\""));
        exact.or(unquoted).unwrap_or_else(|| name.trim().into())
    };
    names.map(resolve).collect()
}

#[cfg(test)]
mod tests {
    use super::split_key;

    #[test]
    fn spaces_and_quotes_are_removed_unless_a_column_has_them() {
        let columns = ["id", "line", "Order Id", " n", "n", "\"q\"", "q", "a, b"];
        for (list, expected) in [
            ("id,line", &["id", "line"][..]),
            (" id, line ", &["id", "line"]),
            ("\"Order Id\", id", &["Order Id", "id"]),
            ("id, n", &["id", " n"]),
            ("\"q\"", &["\"q\""]),
            ("a, b", &["a, b"]),
            ("id, \"a, b\"", &["id", "a, b"]),
            ("\"x\"\"y\"", &["x\"y"]),
        ] {
            assert_eq!(split_key(list, &columns), expected, "{list}");
        }
    }
}

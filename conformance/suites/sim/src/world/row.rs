//! The rows of the simulated objects, their columns, and the upsert envelope.

use std::collections::BTreeMap;

pub(crate) use materialize_model::cursor::Text;

/// Every sink rejects values that begin with this.
pub(crate) const REFUSED: &str = "refused";

/// What identifies a row.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Key {
    pub(crate) id: i64,
    /// Used only by layouts with a composite key.
    pub(crate) tag: Option<Text>,
}

/// One row.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Row {
    pub(crate) key: Key,
    pub(crate) value: Option<Text>,
}

impl Row {
    pub(crate) fn is_refused(&self) -> bool {
        is_refused(self.value.as_ref())
    }
}

pub(crate) fn is_refused(value: Option<&Text>) -> bool {
    value.is_some_and(|value| value.starts_with(REFUSED))
}

/// Rows with their multiplicities.
pub(crate) type Bag = BTreeMap<Row, i64>;

/// The columns of an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Layout(pub(crate) usize);

impl Layout {
    /// The name, the SQL type and the nullability of each column, in the object's order.
    pub(crate) fn columns(self) -> &'static [(&'static str, &'static str, bool)] {
        match self.0 {
            0 => &[("id", "bigint", false), ("value", "text", true)],
            1 => &[
                ("value", "text", true),
                ("id", "bigint", false),
                ("tag", "text", false),
            ],
            3 => &[
                ("copy", "text", true),
                ("value", "text", true),
                ("id", "bigint", true),
            ],
            4 | 5 => &[
                ("tag", "text", false),
                ("copy", "text", true),
                ("value", "text", true),
                ("id", "bigint", false),
            ],
            6 => &[
                ("id", "bigint", false),
                ("value", "text", true),
                ("copy", "text", true),
            ],
            7 => &[
                ("value", "text", true),
                ("id", "bigint", false),
                ("tag", "text", false),
                ("copy", "text", true),
            ],
            8 => &[
                ("id", "bigint", false),
                ("tag", "text", false),
                ("value", "text", true),
                ("copy", "text", true),
            ],
            _ => &[
                ("id", "bigint", false),
                ("tag", "text", false),
                ("value", "text", true),
            ],
        }
    }

    /// The key columns. Their order may differ from that of the columns.
    pub(crate) fn key(self) -> &'static [&'static str] {
        match self.0 % 3 {
            0 => &["id"],
            1 => &["tag", "id"],
            _ => &["id", "tag"],
        }
    }

    pub(crate) fn has_tag(self) -> bool {
        self.key().len() > 1
    }

    /// The same with a column at the end, unless it has that already.
    pub(crate) fn widened(self) -> Option<Self> {
        (self.0 < 3).then_some(Self(self.0 + 6))
    }

    /// The other layout with the same key: its columns are reordered, and one is added or dropped.
    pub(crate) fn altered(self) -> Self {
        Self((self.0 + 3) % 6)
    }
}

/// The value of the column `name`.
pub(crate) fn value_of(name: &str, row: &Row) -> Option<Text> {
    match name {
        "id" => Some(row.key.id.to_string().into()),
        "tag" => row.key.tag.clone(),
        _ => row.value.clone(),
    }
}

/// What the envelope reports for one key at one timestamp.
pub(crate) type Upsert = materialize_model::cursor::Upsert<Option<Text>>;

/// The upsert envelope, as the server computes it: from the changes of a single timestamp.
pub(crate) fn upserts<'a>(
    changes: impl IntoIterator<Item = (&'a Row, i64)>,
) -> BTreeMap<Key, Upsert> {
    let mut by_key: BTreeMap<&Key, Vec<_>> = BTreeMap::new();
    for (Row { key, value }, diff) in changes {
        by_key.entry(key).or_default().push((value.clone(), diff));
    }
    by_key
        .into_iter()
        .map(|(key, changes)| (key.clone(), Upsert::of(&changes)))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row(id: i64, value: &str) -> Row {
        Row {
            key: Key { id, tag: None },
            value: Some(value.into()),
        }
    }

    #[test]
    fn the_envelope_sees_one_row_come_go_or_be_replaced_and_else_a_violation() {
        let put = |value: &str| Upsert::Put(Some(value.into()));
        let a = row(1, "a");
        let b = row(1, "b");
        for (changes, must) in [
            (vec![(&a, 1)], put("a")),
            (vec![(&a, -1)], Upsert::Delete),
            (vec![(&a, -1), (&b, 1)], put("b")),
            (vec![(&a, 2)], Upsert::Violation),
            (vec![(&a, 1), (&b, 1)], Upsert::Violation),
            (vec![(&a, -1), (&b, -1)], Upsert::Violation),
        ] {
            let found = upserts(changes.iter().copied());
            assert_eq!(
                found.into_values().collect::<Vec<_>>(),
                [must],
                "{changes:?}"
            );
        }
    }

    #[test]
    fn keys_are_judged_one_by_one() {
        let a = row(1, "a");
        let b = row(2, "b");
        assert_eq!(upserts([(&a, 1), (&b, -1)]).len(), 2);
    }
}

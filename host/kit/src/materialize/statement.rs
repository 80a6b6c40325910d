//! Reads the statements that the core sends.

/// A SUBSCRIBE in a DECLARE.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Subscribe {
    /// The object is `u<id>`.
    pub(super) id: u64,
    /// The key columns of the upsert envelope; `None` for the diff envelope.
    pub(super) key: Option<Vec<String>>,
    pub(super) as_of: Option<u64>,
    pub(super) up_to: Option<u64>,
    pub(super) has_snapshot: bool,
}

impl Subscribe {
    pub(super) fn parse(sql: &str) -> Option<Self> {
        let (_, after) = sql.split_once("SUBSCRIBE [u")?;
        let (id, after) = after.split_once(" AS ")?;
        // Names can contain anything, so they are read first.
        let (_, mut rest) = identifiers(after, '.');
        rest = rest.strip_prefix(']')?;
        let mut key = None;
        if let Some(keys) = rest.strip_prefix(" ENVELOPE UPSERT (KEY (") {
            let (columns, after) = identifiers(keys, ',');
            (key, rest) = (Some(columns), after);
        }
        let number = |word: &str| {
            let (_, number) = rest.split_once(word)?;
            number.split(' ').next()?.parse().ok()
        };
        Some(Self {
            id: id.parse().ok()?,
            key,
            as_of: number("AS OF "),
            up_to: number("UP TO "),
            has_snapshot: !rest.contains("SNAPSHOT = false"),
        })
    }
}

/// Quoted identifiers with a separator between them, and the rest of the text.
pub(super) fn identifiers(text: &str, separator: char) -> (Vec<String>, &str) {
    let mut found = Vec::new();
    let mut rest = text;
    while let Some(mut after) = rest.trim_start().strip_prefix('"') {
        let mut name = String::new();
        while let Some((part, next)) = after.split_once('"') {
            name += part;
            after = next;
            match after.strip_prefix('"') {
                Some(next) => (name, after) = (name + "\"", next),
                None => break,
            }
        }
        found.push(name);
        rest = after;
        match rest.strip_prefix(separator) {
            Some(next) => rest = next,
            None => break,
        }
    }
    (found, rest)
}

/// All string literals of a statement.
pub(super) fn literals(sql: &str) -> Vec<String> {
    let mut found = Vec::new();
    let mut rest = sql;
    while let Some((_, mut after)) = rest.split_once('\'') {
        let mut text = String::new();
        while let Some((part, next)) = after.split_once('\'') {
            text += part;
            after = next;
            match after.strip_prefix('\'') {
                Some(next) => (text, after) = (text + "'", next),
                None => break,
            }
        }
        found.push(text);
        rest = after;
    }
    found
}

#[cfg(test)]
mod tests {
    use mz_sink_protocol::release::Start;
    use mz_sink_protocol::statements;
    use mz_sink_protocol::types::Envelope;

    use super::*;

    #[test]
    fn the_statements_of_the_core_are_understood_whatever_the_names_are() {
        let name = ["db", "AS OF 7", "a\"b] UP TO 3"].map(String::from);
        let key = ["x, \"y\"", "SNAPSHOT = false"].map(String::from);
        for (start, as_of, has_snapshot) in [
            (Start::Snapshot, None, true),
            (Start::SnapshotAt(5), Some(5), true),
            (Start::Resume(6), Some(5), false),
        ] {
            for (envelope, key_read) in [
                (Envelope::Upsert, Some(key.to_vec())),
                (Envelope::Diff, None),
            ] {
                let [_, sql] = statements::subscribe("u12", &name, envelope, &key, start, Some(9));
                let read = Subscribe {
                    id: 12,
                    key: key_read,
                    as_of,
                    up_to: Some(9),
                    has_snapshot,
                };
                assert_eq!(Subscribe::parse(&sql), Some(read), "{sql}");
            }
        }
        assert_eq!(Subscribe::parse("BEGIN"), None);
    }

    #[test]
    fn literals_are_read_with_their_quotes() {
        assert_eq!(literals("a = 'x''y' AND b IN ('', 'z')"), ["x'y", "", "z"]);
    }
}

//! Parses the statements that the core sends.

use std::time::Duration;

/// A SUBSCRIBE in a DECLARE.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Subscribe {
    /// The object is `u<id>`.
    pub id: u64,
    /// The SELECT around the object, without the object itself; `None` if it is read directly.
    pub query: Option<String>,
    /// The key columns of the upsert envelope; `None` for the diff envelope.
    pub key: Option<Vec<String>>,
    /// The time in `AS OF`.
    pub as_of: Option<u64>,
    /// The time in `UP TO`.
    pub up_to: Option<u64>,
    /// Whether the stream begins with a snapshot.
    pub has_snapshot: bool,
}

impl Subscribe {
    /// Returns `None` for any other statement.
    pub fn parse(sql: &str) -> Option<Self> {
        let (_, after) = sql.split_once("SUBSCRIBE ")?;
        // Names can contain anything, so keywords are only searched for outside of them.
        let (relation, options) = after.rsplit_once(" WITH (PROGRESS")?;
        let (select, object) = relation.split_once("[u")?;
        let (id, name) = object.split_once(" AS ")?;
        let rest = identifiers(name, '.').1.strip_prefix(']')?;
        let (clauses, key) = match rest.split_once(" ENVELOPE UPSERT (KEY (") {
            Some((clauses, key)) => (clauses, Some(identifiers(key, ',').0)),
            None => (rest, None),
        };
        Some(Self {
            id: id.parse().ok()?,
            query: (!select.is_empty()).then(|| [select, clauses].concat()),
            key,
            as_of: number_after(options, "AS OF "),
            up_to: number_after(options, "UP TO "),
            has_snapshot: !options.contains("SNAPSHOT = false"),
        })
    }
}

/// The timeout of a FETCH, if it has one.
pub fn fetch_timeout(sql: &str) -> Option<Duration> {
    number_after(sql, "timeout = ").map(Duration::from_millis)
}

/// The number in the first `[u<id> AS` of `sql`.
pub fn object_id(sql: &str) -> Option<u64> {
    number_after(sql, "[u")
}

/// The object that a SELECT reads by name. This is the last part of its quoted name.
pub fn object_name(sql: &str) -> Option<String> {
    identifiers(sql.split_once(" FROM ")?.1, '.').0.pop()
}

/// The number that follows the first `prefix`. It may be quoted.
pub fn number_after(sql: &str, prefix: &str) -> Option<u64> {
    let rest = sql.split_once(prefix)?.1.trim_start_matches('\'');
    let digits = rest.split(|c: char| !c.is_ascii_digit()).next()?;
    digits.parse().ok()
}

/// Quoted identifiers with a separator between them, and the rest of the text.
pub fn identifiers(mut rest: &str, separator: char) -> (Vec<String>, &str) {
    let mut found = Vec::new();
    while let Some(quoted) = rest.trim_start().strip_prefix('"') {
        rest = quoted;
        found.push(unquote(&mut rest, '"'));
        match rest.strip_prefix(separator) {
            Some(next) => rest = next,
            None => break,
        }
    }
    (found, rest)
}

/// All string literals of a statement.
pub(crate) fn literals(mut sql: &str) -> Vec<String> {
    let mut found = Vec::new();
    while let Some((_, quoted)) = sql.split_once('\'') {
        sql = quoted;
        found.push(unquote(&mut sql, '\''));
    }
    found
}

/// Consumes `rest` through the closing quote. A doubled quote stands for itself.
fn unquote(rest: &mut &str, quote: char) -> String {
    let mut text = String::new();
    while let Some((part, after)) = rest.split_once(quote) {
        text += part;
        *rest = after.strip_prefix(quote).unwrap_or(after);
        if !after.starts_with(quote) {
            break;
        }
        text.push(quote);
    }
    text
}

#[cfg(test)]
mod tests {
    use mz_sink_core::release::Start;
    use mz_sink_core::statements;
    use mz_sink_core::types::Envelope;

    use super::*;

    #[test]
    fn the_statements_of_the_core_are_understood_whatever_the_names_are() {
        let name = ["db", "AS OF 7", "a\"b] UP TO 3"].map(String::from);
        let key = ["x, \"y\"", "SNAPSHOT = false"].map(String::from);
        for (start, as_of, has_snapshot, up_to) in [
            (Start::Snapshot, None, true, None),
            (Start::SnapshotAt(5), Some(5), true, Some(9)),
            (Start::Resume(6), Some(5), false, Some(9)),
        ] {
            for (envelope, key_read) in [
                (Envelope::Upsert, Some(key.to_vec())),
                (Envelope::Diff, None),
            ] {
                let [_, sql] = statements::subscribe("u12", &name, envelope, &key, start, up_to);
                let read = Subscribe {
                    id: 12,
                    query: None,
                    key: key_read,
                    as_of,
                    up_to,
                    has_snapshot,
                };
                assert_eq!(Subscribe::parse(&sql), Some(read), "{sql}");
            }
        }
        assert_eq!(Subscribe::parse("BEGIN"), None);
        let fetch = statements::fetch(Duration::from_secs(5));
        assert_eq!(Subscribe::parse(&fetch), None);
        assert_eq!(fetch_timeout(&fetch), Some(Duration::from_secs(5)));
    }

    #[test]
    fn what_holds_objects_readable_is_understood() {
        let name = ["db", "s", "v1"].map(String::from);
        let statements = statements::hold_readable([&name]);
        assert_eq!(object_name(&statements[1]).as_deref(), Some("v1"));
        assert_eq!(object_name(&statements::held_timestamp()), None);
    }

    #[test]
    fn literals_are_read_with_their_quotes() {
        assert_eq!(literals("a = 'x''y' AND b IN ('', 'z')"), ["x'y", "", "z"]);
    }
}

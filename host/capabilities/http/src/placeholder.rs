//! What a guest writes into a header for the host to replace: `{{secret:NAME}}` or `{{sign:NAME}}`.

const CLOSE: &str = "}}";

/// What the host is asked for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// The value of a secret.
    Secret,
    /// A signature of the request.
    Signature,
}

impl Kind {
    const ALL: [Self; 2] = [Self::Secret, Self::Signature];

    fn open(self) -> &'static str {
        match self {
            Self::Secret => "{{secret:",
            Self::Signature => "{{sign:",
        }
    }
}

/// The placeholder for a name.
pub(super) fn of(kind: Kind, name: &str) -> String {
    format!("{}{name}{CLOSE}", kind.open())
}

/// The first placeholder in a text, with its name. If it has no end, the rest is its name.
pub(super) fn first(text: &str) -> Option<(Kind, &str)> {
    // Most headers have no brace, and a search for one character needs no preparation.
    text.contains('{').then_some(())?;
    let found = Kind::ALL.into_iter().filter_map(|kind| {
        let at = text.find(kind.open())?;
        Some((at, kind))
    });
    let (at, kind) = found.min_by_key(|(at, _)| *at)?;
    let behind = &text[at + kind.open().len()..];
    let name = behind.split_once(CLOSE).map_or(behind, |(name, _)| name);
    Some((kind, name))
}

/// Whether `bytes` contain the placeholder of a secret, as it is or percent-encoded.
pub(super) fn is_in(bytes: &[u8]) -> bool {
    let text = percent_encoding::percent_decode(bytes).decode_utf8_lossy();
    text.contains(Kind::Secret.open())
}

/// A name that a guest has written, for a message of one line.
pub(super) fn shown(name: &str) -> String {
    name.chars().take(64).filter(|c| !c.is_control()).collect()
}

/// A name that a guest has written, as a key in advised TOML.
pub(super) fn toml_key(name: &str) -> String {
    let is_bare = |c: char| c.is_ascii_alphanumeric() || "_-".contains(c);
    let name = shown(name);
    if !name.is_empty() && name.chars().all(is_bare) {
        return name;
    }
    format!("\"{}\"", name.replace('\\', "\\\\").replace('"', "\\\""))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_one_is_found_with_its_name() {
        for (text, expected) in [
            ("Bearer {{secret:a}}", Some((Kind::Secret, "a"))),
            ("{{sign:b}}{{secret:a}}", Some((Kind::Signature, "b"))),
            ("{{secret:no end}", Some((Kind::Secret, "no end}"))),
            ("{{secret: }} {{sign:", Some((Kind::Secret, " "))),
            ("{{SECRET:a}} {secret:a} {{ secret:a}}", None),
            ("", None),
        ] {
            assert_eq!(first(text), expected, "{text}");
        }
        let both = Kind::ALL.map(|kind| of(kind, "n"));
        assert_eq!(both, ["{{secret:n}}", "{{sign:n}}"]);
    }
}

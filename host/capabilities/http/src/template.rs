//! Texts with fields in braces, such as `{timestamp}.{body}`.

/// A text of the configuration, split into what is fixed and what is filled in.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Template<Field>(Vec<Part<Field>>);

#[derive(Clone, Debug, PartialEq, Eq)]
enum Part<Field> {
    Text(String),
    Field(Field),
}

impl<Field: Copy + PartialEq> Template<Field> {
    /// Splits a text. `fields` are the names that may be in braces.
    ///
    /// # Errors
    /// What is wrong with it, without the text.
    pub(super) fn parse(text: &str, fields: &[(&str, Field)]) -> Result<Self, String> {
        let known = || {
            let names = fields.iter().map(|(name, _)| format!("{{{name}}}"));
            names.collect::<Vec<_>>().join(", ")
        };
        let mut parts = Vec::new();
        let mut rest = text;
        while let Some(at) = rest.find(['{', '}']) {
            let (before, from) = rest.split_at(at);
            let inner = from.strip_prefix('{').and_then(|from| from.split_once('}'));
            let field = inner.and_then(|(name, _)| fields.iter().find(|(known, _)| *known == name));
            let Some(((_, behind), (_, field))) = inner.zip(field) else {
                return Err(format!("has a placeholder other than {}", known()));
            };
            if !before.is_empty() {
                parts.push(Part::Text(before.to_owned()));
            }
            parts.push(Part::Field(*field));
            rest = behind;
        }
        if !rest.is_empty() {
            parts.push(Part::Text(rest.to_owned()));
        }
        Ok(Self(parts))
    }

    /// How often `field` occurs in the template.
    pub(super) fn count(&self, field: Field) -> usize {
        let is_it = |part: &&Part<Field>| matches!(part, Part::Field(found) if *found == field);
        self.0.iter().filter(is_it).count()
    }

    /// Passes the rendered text to `put` in pieces; `value` gives the text of a field.
    pub(super) fn write<'a>(
        &'a self,
        value: impl Fn(Field) -> &'a [u8],
        mut put: impl FnMut(&'a [u8]),
    ) {
        for part in &self.0 {
            put(match part {
                Part::Text(text) => text.as_bytes(),
                Part::Field(field) => value(*field),
            });
        }
    }

    /// The whole text; `value` gives the text of a field.
    pub(super) fn fill<'a>(&'a self, value: impl Fn(Field) -> &'a [u8]) -> Vec<u8> {
        let mut text = Vec::new();
        self.write(value, |piece| text.extend_from_slice(piece));
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FIELDS: [(&str, char); 2] = [("a", 'a'), ("long name", 'b')];

    fn filled(text: &str) -> Result<String, String> {
        let template = Template::parse(text, &FIELDS)?;
        let filled = template.fill(|field| match field {
            'a' => &b"1"[..],
            _ => b"{a}",
        });
        Ok(String::from_utf8(filled).unwrap())
    }

    #[test]
    fn fields_are_replaced_once_and_the_rest_is_kept() {
        for (text, expected) in [
            ("", ""),
            ("no field", "no field"),
            ("{a}", "1"),
            ("v1,{a}.{long name}{a}é", "v1,1.{a}1é"),
        ] {
            assert_eq!(filled(text).as_deref(), Ok(expected));
        }
        assert_eq!(Template::parse("{a}{a}", &FIELDS).unwrap().count('a'), 2);
    }

    #[test]
    fn other_braces_are_refused_with_the_known_fields() {
        for text in ["{b}", "{a", "a}", "{{a}}", "{}", "{a}}", "{A}"] {
            let error = filled(text).unwrap_err();
            assert!(error.ends_with("than {a}, {long name}"), "{error}");
        }
    }
}

//! The keys that a [`Template`] can give. A key can be parsed back into its values.

use mz_sink_guest::text::{Template, append, escape_separator};
use percent_encoding::percent_decode;
use serde::{Deserialize, Serialize};

use crate::overlap::{Step, intersect};
use crate::shape::Shape;
use crate::store::KEY_PREFIX;

/// The keys of one view. It is stored in Redis, so that they can be removed after the settings have changed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pattern {
    /// The name of the view.
    pub view: String,
    prefix: String,
    /// Empty if the prefix is the only key.
    fields: Vec<Field>,
    /// Whether the keys are streams. By default, they are if there are no `fields`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    streams: Option<bool>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Field {
    shape: Shape,
    /// The text after the value. Only the last may be empty.
    suffix: String,
}

impl Pattern {
    /// The keys that hold the rows of a view. The columns of `template` have these `shapes`.
    pub fn new(view: &str, template: &Template, shapes: &[Shape]) -> Result<Self, &'static str> {
        let mut literals = template.literals.clone();
        let prefix = literals.remove(0);
        if prefix.is_empty() {
            return Err(
                "must begin with a prefix, as in `user:{id}`, so that its keys can be told from all others",
            );
        }
        template.check_separators()?;
        if prefix.starts_with(KEY_PREFIX)
            || KEY_PREFIX.starts_with(&prefix) && shapes.first() == Some(&Shape::Any)
        {
            return Err("could match the checkpoint's key; choose another prefix");
        }
        let fields = shapes
            .iter()
            .zip(literals)
            .map(|(&shape, suffix)| Field { shape, suffix });
        Ok(Self {
            view: view.into(),
            prefix,
            fields: fields.collect(),
            streams: shapes.is_empty().then_some(false),
        })
    }

    /// The one key of a stream.
    pub fn stream(view: &str, key: &str) -> Self {
        Self {
            view: view.into(),
            prefix: key.into(),
            fields: Vec::new(),
            streams: None,
        }
    }

    /// The streams of a view whose `template` has columns, which have these `shapes`.
    pub fn streams(
        view: &str,
        template: &Template,
        shapes: &[Shape],
    ) -> Result<Self, &'static str> {
        Ok(Self {
            streams: Some(true),
            ..Self::new(view, template, shapes)?
        })
    }

    pub(crate) fn is_stream(&self) -> bool {
        self.streams.unwrap_or(self.fields.is_empty())
    }

    /// The only key, if the pattern has no columns.
    pub fn literal(&self) -> Option<&str> {
        self.fields.is_empty().then_some(&self.prefix)
    }

    /// The byte that ends a value, unless it is the last.
    fn separator(&self, index: usize) -> Option<u8> {
        if index + 1 >= self.fields.len() {
            return None;
        }
        self.fields[index].suffix.bytes().next()
    }

    /// Makes a key. `value` appends the text of a field, or returns false if it has none.
    pub fn render(&self, mut value: impl FnMut(usize, &mut Vec<u8>) -> bool) -> Option<Vec<u8>> {
        let mut key = Vec::with_capacity(self.prefix.len() + 24);
        append(self.prefix.as_bytes(), &mut key);
        for (index, field) in self.fields.iter().enumerate() {
            let start = key.len();
            if !value(index, &mut key) {
                return None;
            }
            if let Some(separator) = self.separator(index) {
                escape_separator(&mut key, start, separator);
            }
            append(field.suffix.as_bytes(), &mut key);
        }
        Some(key)
    }

    /// The values in a key, if [`Self::render`] can make it.
    pub fn parse(&self, key: &[u8]) -> Option<Vec<Vec<u8>>> {
        let mut rest = key.strip_prefix(self.prefix.as_bytes())?;
        let mut values = Vec::with_capacity(self.fields.len());
        for (index, field) in self.fields.iter().enumerate() {
            let value: Vec<u8> = if let Some(separator) = self.separator(index) {
                let (value, after) =
                    rest.split_at(rest.iter().position(|byte| *byte == separator)?);
                rest = after.strip_prefix(field.suffix.as_bytes())?;
                percent_decode(value).collect()
            } else {
                rest.strip_suffix(field.suffix.as_bytes())?.into()
            };
            if !field.shape.matches(&value) {
                return None;
            }
            values.push(value);
        }
        let again = self.render(|index, out| {
            out.extend_from_slice(&values[index]);
            true
        });
        (again? == key).then_some(values)
    }

    /// Whether [`Self::render`] can make this key.
    pub fn matches(&self, key: &[u8]) -> bool {
        self.parse(key).is_some()
    }

    /// Whether it is certain that no key matches both.
    pub fn is_disjoint(&self, other: &Self) -> bool {
        match (self.literal(), other.literal()) {
            (Some(key), _) => !other.matches(key.as_bytes()),
            (_, Some(key)) => !self.matches(key.as_bytes()),
            _ => !intersect(&self.steps(), &other.steps()),
        }
    }

    fn steps(&self) -> Vec<Step> {
        let mut steps = Vec::from_iter(Step::literal(&self.prefix));
        for (index, field) in self.fields.iter().enumerate() {
            steps.extend(field.shape.steps(self.separator(index)));
            steps.extend(Step::literal(&field.suffix));
        }
        steps
    }

    /// For SCAN. It matches more than [`Self::matches`].
    pub fn glob(&self) -> String {
        let escape = |c: char| "*?[]\\".contains(c).then_some('\\').into_iter().chain([c]);
        self.join(|literal| literal.chars().flat_map(escape).collect())
    }

    /// The ACL rule that allows its keys.
    pub fn acl_rule(&self) -> String {
        format!("~{}", self.join(acl_pattern))
    }

    fn join(&self, escape: impl Fn(&str) -> String) -> String {
        let literals = [&self.prefix]
            .into_iter()
            .chain(self.fields.iter().map(|field| &field.suffix));
        literals
            .map(|literal| escape(literal))
            .collect::<Vec<_>>()
            .join("*")
    }
}

/// A literal as part of an ACL key pattern, which cannot have spaces.
fn acl_pattern(literal: &str) -> String {
    let is_plain = |byte: &u8| byte.is_ascii_graphic() && !b"*?[]\\'\"".contains(byte);
    let escape = |byte| char::from(Some(byte).filter(is_plain).unwrap_or(b'?'));
    literal.bytes().map(escape).collect()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    /// Columns named `n` are integers, `u` UUIDs and `d` dates. A template without columns is a stream.
    fn pattern(template: &str) -> Result<Pattern, &'static str> {
        let parsed = Template::parse(template)?;
        if parsed.columns.is_empty() {
            return Ok(Pattern::stream("v", template));
        }
        let shapes: Vec<_> = parsed
            .columns
            .iter()
            .map(|name| match name.as_str() {
                "n" => Shape::Integer,
                "u" => Shape::Uuid,
                "d" => Shape::Temporal,
                _ => Shape::Any,
            })
            .collect();
        Pattern::new("v", &parsed, &shapes)
    }

    #[test]
    fn templates_that_could_collide_are_refused() {
        for template in [
            "{a}",
            "u:{a}{b}",
            "u:{a}x{b}",
            "u:{a}%{b}",
            "u:{a",
            "u:a}",
            "m{a}",
            "mz-wasm-sink:{n}",
        ] {
            assert!(pattern(template).is_err(), "{template}");
        }
    }

    #[test]
    fn a_pattern_matches_only_keys_that_it_can_make() {
        for (template, key, matches) in [
            ("user:{n}", "user:-7", true),
            ("user:{n}", "user:7:sessions", false),
            ("user:{n}", "user:07", false),
            ("user:{a}", "user:7:sessions", true),
            ("u:{a}:{b}", "u:x%3Ay:z:%", true),
            ("u:{a}:{b}", "u:x%41:z", false),
            ("u:{{{a}}}:cart", "u:{x}:cart", true),
        ] {
            assert_eq!(
                pattern(template).expect(template).matches(key.as_bytes()),
                matches,
                "{template} {key}"
            );
        }
    }

    #[test]
    fn patterns_are_disjoint_only_if_no_key_can_match_both() {
        for (a, b, is_disjoint) in [
            ("user:{a}", "order:{a}", true),
            ("user:{n}", "user:{n}:profile", true),
            ("user:{n}", "user:email:{a}", true),
            ("user:{a}:x", "user:{a}:y", true),
            ("user:{n}", "user:{u}", true),
            ("user:{n}", "user:{n}:{a}", true),
            ("user:{a}:x:{b}", "user:{a}:y:{b}", true),
            ("day:{d}", "day:top:{a}", true),
            ("user:{n}", "user:events", true),
            ("events", "events:2", true),
            ("events", "events", false),
            ("user:{a}", "user:events", false),
            ("user:{a}", "user:{n}:{u}", false),
            ("user:{n}-{a}", "user:%2D1-{a}", false),
            ("user:{a}", "user:{a}:profile", false),
            ("user:{a}", "user:email:{a}", false),
            ("user:{n}", "user:1{n}", false),
            ("user:{n}", "user:{n}", false),
        ] {
            let first = pattern(a).expect(a);
            let second = pattern(b).expect(b);
            assert_eq!(
                [first.is_disjoint(&second), second.is_disjoint(&first)],
                [is_disjoint; 2],
                "{a} {b}"
            );
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn patterns_that_share_a_key_are_not_disjoint(
            templates in proptest::collection::vec(r"k[-:1]?(\{[nuda]\}[-:]1?){0,2}\{[nuda]\}[-:1]?", 12),
        ) {
            let patterns: Vec<_> = templates.iter().map(|text| pattern(text).expect("valid")).collect();
            for a in &patterns {
                let key = a.render(|index, out| {
                    out.extend(match a.fields[index].shape {
                        Shape::Uuid => "11111111-1111-1111-1111-111111111111",
                        Shape::Integer => "-1",
                        _ => "1-1:1",
                    }.bytes());
                    true
                }).expect("a key");
                for b in patterns.iter().filter(|b| b.matches(&key)) {
                    prop_assert!(!a.is_disjoint(b), "{a:?} {b:?}");
                }
            }
        }

        #[test]
        fn any_values_are_parsed_back(values in proptest::array::uniform3("[-:%3A{}*x]{0,5}"), separator in "[-:][-:x]?") {
            let pattern = pattern(&format!("k{{a}}{separator}{{b}}:{{c}}:")).expect("valid");
            let key = pattern.render(|index, out| { out.extend(values[index].bytes()); true }).expect("a key");
            prop_assert_eq!(pattern.parse(&key), Some(values.map(String::into_bytes).to_vec()));
        }
    }
}

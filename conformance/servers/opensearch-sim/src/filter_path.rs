//! The parameter `filter_path`, which leaves out parts of a response.

use serde_json::Value;

/// Patterns such as `items.*.status`. `*` stands for one name, and `**` for any number of them.
pub(crate) struct FilterPath {
    patterns: Vec<Vec<String>>,
}

impl FilterPath {
    /// `None` when the request has no such parameter.
    pub(crate) fn parse(query: &str) -> Option<Self> {
        let mut pairs = url::form_urlencoded::parse(query.as_bytes());
        let (_, value) = pairs.find(|(name, _)| name == "filter_path")?;
        let split = |pattern: &str| pattern.split('.').map(str::to_owned).collect();
        Some(Self {
            patterns: value.split(',').map(split).collect(),
        })
    }

    /// Whether the response has the value at this path.
    pub(crate) fn keeps(&self, path: &[&str]) -> bool {
        self.patterns.iter().any(|pattern| covers(pattern, path))
    }

    /// Removes what the patterns do not name. Nothing is left of objects and lists that become
    /// empty.
    pub(crate) fn apply(&self, value: &Value) -> Value {
        self.part(value, &mut Vec::new())
            .unwrap_or_else(|| Value::Object(serde_json::Map::new()))
    }

    fn part<'a>(&self, value: &'a Value, path: &mut Vec<&'a str>) -> Option<Value> {
        if self.keeps(path) {
            return Some(value.clone());
        }
        match value {
            Value::Object(fields) => {
                let mut kept = serde_json::Map::new();
                for (name, field) in fields {
                    path.push(name);
                    if let Some(part) = self.part(field, path) {
                        kept.insert(name.clone(), part);
                    }
                    path.pop();
                }
                (!kept.is_empty()).then_some(Value::Object(kept))
            }
            Value::Array(items) => {
                let kept: Vec<_> = items.iter().filter_map(|i| self.part(i, path)).collect();
                (!kept.is_empty()).then_some(Value::Array(kept))
            }
            _ => None,
        }
    }
}

/// Whether the pattern names this path, or something that contains it.
fn covers(pattern: &[String], path: &[&str]) -> bool {
    match (pattern.split_first(), path.split_first()) {
        (None, _) => true,
        (Some((first, rest)), _) if first == "**" => {
            covers(rest, path) && !rest.is_empty()
                || path
                    .split_first()
                    .is_some_and(|(_, left)| covers(pattern, left))
                || rest.is_empty()
        }
        (Some(_), None) => false,
        (Some((first, rest)), Some((name, left))) => {
            (first == "*" || first == name) && covers(rest, left)
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::FilterPath;

    #[test]
    fn only_what_a_pattern_names_is_left() {
        let response = json!({
            "took": 1,
            "errors": true,
            "items": [
                { "index": { "_id": "1", "status": 201 } },
                { "index": { "_id": "2", "status": 400, "error": { "type": "t", "reason": "r" } } },
            ],
        });
        for (patterns, left) in [
            ("errors", json!({ "errors": true })),
            (
                "errors,items.*.status,items.*.error.type",
                json!({
                    "errors": true,
                    "items": [
                        { "index": { "status": 201 } },
                        { "index": { "status": 400, "error": { "type": "t" } } },
                    ],
                }),
            ),
            (
                "items.*.error",
                json!({ "items": [{ "index": { "error": { "type": "t", "reason": "r" } } }] }),
            ),
            (
                "**.type",
                json!({ "items": [{ "index": { "error": { "type": "t" } } }] }),
            ),
            ("nothing", json!({})),
        ] {
            let filter = FilterPath::parse(&format!("filter_path={patterns}")).expect("a filter");
            assert_eq!(filter.apply(&response), left, "{patterns}");
        }
    }
}

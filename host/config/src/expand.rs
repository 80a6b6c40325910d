//! Expands `${VAR}` and `${VAR:-default}` in the strings of an operator's file.
//!
//! Releases read these literally. So unless the file sets `expand_env`, a reference that could have
//! been meant literally is kept and reported: one in free text of `[sink]`, one in the name of a file
//! that exists, and one to an unset variable.

use std::path::Path;

use mz_sink_message::{Message, setting};
use toml::Spanned;
use toml::de::{DeTable, DeValue};

use crate::error::Issue;

const CREDENTIAL_WORDS: [&str; 6] = [
    "token",
    "secret",
    "password",
    "api_key",
    "apikey",
    "authorization",
];

/// What the operator should know about a file that can be used.
#[derive(Clone, Debug, Default)]
pub(crate) struct Notes {
    /// References to unset variables, which were kept as text.
    pub unset: Vec<Issue>,
    pub warnings: Vec<Issue>,
}

/// Works on parsed strings, so that no variable can add settings. `folder` is that of the file.
pub(crate) fn expand(
    table: &mut DeTable,
    folder: &Path,
    env: &dyn Fn(&str) -> Option<String>,
) -> Result<Notes, Issue> {
    let is_strict = match table.remove("expand_env") {
        None => false,
        Some(value) => match value.get_ref() {
            DeValue::Boolean(true) => true,
            DeValue::Boolean(false) => return Ok(Notes::default()),
            _ => {
                return Err(Issue::new(
                    "expand_env",
                    value.span(),
                    "must be true or false",
                ));
            }
        },
    };
    let mut expander = Expander {
        folder,
        env,
        is_strict,
        notes: Notes::default(),
    };
    for (key, value) in table.iter_mut() {
        expander.value(key.get_ref(), value)?;
    }
    Ok(expander.notes)
}

struct Reference<'a> {
    before: &'a str,
    /// From `${` to `}`.
    source: &'a str,
    name: &'a str,
    default: Option<&'a str>,
    after: &'a str,
}

/// The first reference. Anything else after `${`, such as Liquid's `${{ price }}`, is plain text.
fn reference(text: &str) -> Option<Reference<'_>> {
    text.match_indices("${").find_map(|(start, _)| {
        let inner = &text[start + 2..];
        let (name, rest) =
            inner.split_at(inner.find(|c: char| !c.is_ascii_alphanumeric() && c != '_')?);
        let (default, after) = match rest.strip_prefix(":-") {
            Some(rest) => rest
                .split_once('}')
                .map(|(default, after)| (Some(default), after))?,
            None => (None, rest.strip_prefix('}')?),
        };
        name.starts_with(|c: char| !c.is_ascii_digit())
            .then(|| Reference {
                before: &text[..start],
                source: &text[start..text.len() - after.len()],
                name,
                default,
                after,
            })
    })
}

struct Expander<'a> {
    folder: &'a Path,
    env: &'a dyn Fn(&str) -> Option<String>,
    is_strict: bool,
    notes: Notes,
}

impl Expander<'_> {
    fn value(&mut self, field: &str, value: &mut Spanned<DeValue>) -> Result<(), Issue> {
        let span = value.span();
        match value.get_mut() {
            DeValue::String(text) => {
                let issue = |message: Message| Issue::new(field, span.clone(), message);
                if let Some(reason) = self.reason_to_keep(field, text) {
                    self.notes.warnings.push(issue(
                        Message::new(format!("${{...}} is not expanded {reason}")).advise(
                            "add expand_env = true at the top of the file to expand it, or \
                             expand_env = false to keep it",
                        ),
                    ));
                } else {
                    *text = self.string(field, text, issue)?.into();
                }
            }
            // Commands inherit the environment, and their shells have variables of their own.
            DeValue::Array(_) if is_command(field) => {}
            DeValue::Array(items) => {
                for item in items.iter_mut() {
                    self.value(field, item)?;
                }
            }
            DeValue::Table(table) => {
                for (key, item) in table.iter_mut() {
                    self.value(&format!("{field}.{}", key.get_ref()), item)?;
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn reason_to_keep(&self, field: &str, text: &str) -> Option<&'static str> {
        if self.is_strict {
            return None;
        }
        let first = reference(text)?;
        if is_for_sink(field) {
            let is_whole = first.after.is_empty() && matches!(first.before, "" | "$");
            let is_free_text = !is_whole && !field.ends_with("url") && !field.contains(".headers.");
            return is_free_text.then_some("inside a longer string in [sink]");
        }
        let path = self.folder.join(text.strip_prefix("file:").unwrap_or(text));
        path.exists()
            .then_some("because a file of this literal name exists")
    }

    fn string(
        &mut self,
        field: &str,
        text: &str,
        issue: impl Fn(Message) -> Issue,
    ) -> Result<String, Issue> {
        let mut expanded = String::new();
        let mut rest = text;
        while let Some(found) = reference(rest) {
            rest = found.after;
            if let Some(before) = found.before.strip_suffix('$') {
                expanded.extend([before, found.source]);
                continue;
            }
            let name = found.name;
            if !is_for_sink(field) && found.source == text && takes_name(field) {
                // Expanding it would put the credential into errors about an unknown name.
                return Err(issue(
                    Message::new("takes a name, not a value").advise_with(
                        "use {} without ${...} in password_env, or in env under [{}]",
                        [
                            mz_sink_message::text(format!("{name:?}")),
                            setting("secrets.NAME"),
                        ],
                    ),
                ));
            }
            if is_for_sink(field) && (is_credential(name) || is_credential(field)) {
                self.notes.warnings.push(issue(
                    Message::new(format!(
                        "{name} looks like a credential, and the sink can read its settings"
                    ))
                    .advise_with(
                        "add [{}] with env = {} and hosts, and use {{secret:NAME}} in a header",
                        [
                            setting("secrets.NAME"),
                            mz_sink_message::text(format!("{name:?}")),
                        ],
                    ),
                ));
            }
            let value =
                (self.env)(name).filter(|value| !value.is_empty() || found.default.is_none());
            let value = value.as_deref().or(found.default);
            if value.is_none() {
                let unset = issue(
                    Message::new(format!("the environment variable {name} is not set")).advise(
                        format!(
                            "set it, provide a default with ${{{name}:-default}}, or write \
                             $${{{name}}} for the literal text"
                        ),
                    ),
                );
                if self.is_strict || is_in_origin(field, text, found.after) {
                    return Err(unset);
                }
                self.notes.unset.push(unset);
            }
            expanded.extend([found.before, value.unwrap_or(found.source)]);
        }
        Ok(expanded + rest)
    }
}

fn is_for_sink(field: &str) -> bool {
    field.starts_with("sink.") || field.starts_with("test.sink.")
}

fn is_command(field: &str) -> bool {
    !is_for_sink(field) && (field.starts_with("test.") || field.ends_with(".command"))
}

fn takes_name(field: &str) -> bool {
    field.contains('.') && matches!(field.rsplit(['.', '_']).next(), Some("env" | "secret"))
}

fn is_credential(name: &str) -> bool {
    let name = name.to_lowercase().replace('-', "_");
    CREDENTIAL_WORDS.iter().any(|word| name.contains(word))
}

/// Whether the reference before `after` is in the scheme, host or port of a URL, where the literal
/// text cannot work.
fn is_in_origin(field: &str, text: &str, after: &str) -> bool {
    let is_url = (field.ends_with("url") && !field.starts_with("test.")) || field == "grants.http";
    let before = &text[..text.len() - after.len()];
    is_url && before.matches('/').count() <= 2 && !before.contains('=') && !after.contains('@')
}

//! An error's text as data: the problem, and a remedy whose settings and commands are typed.
//!
//! The same remedy reads differently for a sink with a file, a sink with flags, a tenant, a
//! Kubernetes resource and the subscribe library. So an error builds a [`Message`], and the code
//! that prints it passes the [`Audience`]. `Display` renders it for a reader who has a
//! configuration file.
//!
//! A message stays typed in the log ([`Message::logged`]) and in the admin API (its `Serialize`).
//! Nothing searches a problem for advice, so text from a target, from Materialize or from a guest
//! never becomes a remedy. A guest sends its remedy separately: see [`Message::advise_as_guest`].

mod commands;
mod guest;
mod layout;
mod render;
#[cfg(test)]
mod tests;
mod wire;

pub use commands::PROGRAM;
pub use layout::Layout;
pub use render::{Audience, Form};

use crate::excerpt::excerpt;

/// The minimum length, in bytes, to which [`Message::bounded`] may shorten a single text part.
const MIN_EXCERPT: usize = 100;

/// A piece of a [`Message`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Part {
    /// Text that is the same for every audience.
    Text(String),
    /// The setting that a problem is about, rendered as the prefix `NAME: `.
    Subject(&'static str),
    /// A setting, which an audience may know by another name.
    Setting {
        /// The dotted name, such as `source.key`.
        name: String,
        /// The advised value, in TOML.
        value: Option<String>,
        /// The text to show if the user configures the sink with a file.
        text: String,
    },
    /// An `mz-wasm-sink` command that acts on the sink.
    Command {
        /// The subcommand, such as `checkpoint reset`.
        name: &'static str,
        /// The arguments, each quoted for a shell and preceded by a space.
        arguments: String,
        /// Whether to print the command without the leading `mz-wasm-sink`. This applies only if
        /// the command needs no arguments to select the sink.
        is_short: bool,
    },
    /// Advice to restart the sink. It is omitted for a sink that restarts by itself.
    Restart(String),
}

/// Returns a [`Part::Text`], for use as an argument of a message template.
pub fn text(text: impl ToString) -> Part {
    Part::Text(text.to_string())
}

/// Returns a part that names a setting.
pub fn setting(name: &str) -> Part {
    Part::Setting {
        name: name.into(),
        value: None,
        text: name.into(),
    }
}

/// Returns a part that names a setting in backticks.
pub fn quoted_setting(name: &str) -> Part {
    Part::Setting {
        name: name.into(),
        value: None,
        text: format!("`{name}`"),
    }
}

/// Returns a part that reads `name = value`. `value` must be TOML.
pub fn assign(name: &str, value: &str) -> Part {
    Part::Setting {
        name: name.into(),
        value: Some(value.into()),
        text: format!("{name} = {value}"),
    }
}

/// Returns a part that reads `` `key = value` in [table] ``. `value` must be TOML.
pub fn assign_in(table: &str, key: &str, value: &str) -> Part {
    Part::Setting {
        name: format!("{table}.{key}"),
        value: Some(value.into()),
        text: format!("`{key} = {value}` in [{table}]"),
    }
}

/// Returns the parts for several assignments in one table, which read
/// `` `a = 1`, `b = 2` and `c = 3` in [table] ``. Each value must be TOML.
pub fn assign_all_in(table: &str, assignments: &[(&str, &str)]) -> Vec<Part> {
    let mut parts = Vec::new();
    for (index, (key, value)) in assignments.iter().enumerate() {
        match assignments.len() - index {
            1 => parts.push(assign_in(table, key, value)),
            left => {
                parts.push(Part::Setting {
                    name: format!("{table}.{key}"),
                    value: Some((*value).into()),
                    text: format!("`{key} = {value}`"),
                });
                parts.push(text(if left == 2 { " and " } else { ", " }));
            }
        }
    }
    parts
}

/// Returns a part for a command without arguments.
pub fn command(name: &'static str) -> Part {
    command_with(name, [])
}

/// Like [`command`], but the part is rendered without the leading `mz-wasm-sink`, unless the
/// command needs arguments to select the sink.
pub fn short_command(name: &'static str) -> Part {
    Part::Command {
        name,
        arguments: String::new(),
        is_short: true,
    }
}

/// Returns a part for a command with `arguments`. Rendering adds the arguments that select the
/// sink.
pub fn command_with<'a>(name: &'static str, arguments: impl IntoIterator<Item = &'a str>) -> Part {
    let words = arguments.into_iter().map(shell_word);
    Part::Command {
        name,
        arguments: words.flat_map(|word| [" ".into(), word]).collect(),
        is_short: false,
    }
}

/// Quotes a word for a POSIX shell, if necessary.
pub fn shell_word(word: &str) -> String {
    let is_plain = |c: char| c.is_alphanumeric() || "-_./:@=+,".contains(c);
    if !word.is_empty() && word.chars().all(is_plain) {
        word.into()
    } else {
        format!("'{}'", word.replace('\'', r"'\''"))
    }
}

/// An error or a warning: the problem and, if one is known, the remedy.
#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(transparent)]
pub struct Message(Box<Content>);

/// The content of a [`Message`]. It is boxed to keep error types small.
#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
struct Content {
    /// Describes the failed call into the sink, if the message comes from one. A [`Layout`] shows
    /// this as a detail, because the sink's own error text makes a better summary.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    call: Option<String>,
    /// The description of the problem. If there is a remedy, this ends with the separator that
    /// precedes the remedy, such as `; `.
    problem: Vec<Part>,
    remedy: Vec<Part>,
}

/// Replaces each `{}` of a template by a part.
pub fn fill(template: &'static str, parts: impl IntoIterator<Item = Part>) -> Vec<Part> {
    let mut parts = parts.into_iter();
    let mut filled = Vec::new();
    for (index, piece) in template.split("{}").enumerate() {
        if index > 0 {
            let part = parts.next();
            debug_assert!(part.is_some(), "too few parts for {template:?}");
            filled.extend(part);
        }
        filled.extend((!piece.is_empty()).then(|| text(piece)));
    }
    debug_assert!(parts.next().is_none(), "too many parts for {template:?}");
    filled
}

impl Message {
    /// Creates a message whose problem is plain text.
    pub fn new(problem: impl ToString) -> Self {
        Self::with("{}", [text(problem)])
    }

    /// Creates a message from a template in which each `{}` stands for one of `parts`.
    pub fn with(problem: &'static str, parts: impl IntoIterator<Item = Part>) -> Self {
        Self(Box::new(Content {
            problem: fill(problem, parts),
            ..Content::default()
        }))
    }

    /// Prefixes the problem with the setting that it is about.
    #[must_use]
    pub fn about(self, setting: &'static str) -> Self {
        self.after_part(Part::Subject(setting))
    }

    /// Prepends `part` to the problem.
    pub fn after_part(mut self, part: Part) -> Self {
        self.0.problem.insert(0, part);
        self
    }

    /// Prepends `prefix` to the message: to the description of the failed sink call if there is
    /// one, and otherwise to the problem.
    #[must_use]
    pub fn after(mut self, prefix: impl ToString) -> Self {
        match &mut self.0.call {
            Some(call) => call.insert_str(0, &prefix.to_string()),
            None => self.0.problem.insert(0, text(prefix)),
        }
        self
    }

    /// Removes the first word of the problem, such as the name of a setting. Returns that word and
    /// the rest, or `None` if the problem does not begin with a word and a space.
    pub fn split_first_word(mut self) -> Option<(String, Self)> {
        let Some(Part::Text(first)) = self.0.problem.first_mut() else {
            return None;
        };
        let (word, rest) = first.split_once(' ')?;
        let word = word.to_owned();
        *first = rest.to_owned();
        Some((word, self))
    }

    /// Records which call into the sink returned this message.
    #[must_use]
    pub fn in_call(mut self, call: String) -> Self {
        self.0.call = Some(call);
        self
    }

    /// Adds a remedy that names no setting or command.
    #[must_use]
    pub fn advise(self, remedy: impl ToString) -> Self {
        self.advise_with("{}", [text(remedy)])
    }

    /// Adds a remedy from a template in which each `{}` stands for one of `parts`. If the remedy
    /// begins with a capital letter, it becomes a new sentence. Otherwise it follows a semicolon.
    #[must_use]
    pub fn advise_with(self, remedy: &'static str, parts: impl IntoIterator<Item = Part>) -> Self {
        self.advise_parts(fill(remedy, parts))
    }

    /// Like [`Self::advise_with`], for a filled template. An empty `remedy` changes nothing.
    #[must_use]
    pub fn advise_parts(self, remedy: Vec<Part>) -> Self {
        let is_sentence = match remedy.first() {
            Some(Part::Text(first)) => first.starts_with(char::is_uppercase),
            Some(_) => false,
            None => return self,
        };
        let mut message = self.append(if is_sentence { ". " } else { "; " });
        message.0.remedy.extend(remedy);
        message
    }

    /// Adds a remedy after `separator`, instead of a semicolon or a period.
    #[must_use]
    pub fn advise_after(self, separator: &str, remedy: impl ToString) -> Self {
        let mut message = self.append(separator);
        message.0.remedy.push(text(remedy));
        message
    }

    /// Appends `separator`, followed by `advice` to restart the sink. Rendering omits the advice if
    /// the sink restarts by itself.
    #[must_use]
    pub fn advise_restart(self, separator: &str, advice: impl ToString) -> Self {
        let mut message = self.append(separator);
        message.0.remedy.push(Part::Restart(advice.to_string()));
        message
    }

    /// Adds text at the end.
    #[must_use]
    pub fn append(mut self, suffix: impl ToString) -> Self {
        if self.0.remedy.is_empty() {
            self.0.problem.push(text(suffix));
        } else {
            self.0.remedy.push(text(suffix));
        }
        self
    }

    /// Adds a sentence at the end, from a template in which each `{}` stands for one of `parts`.
    #[must_use]
    pub fn append_sentence(
        mut self,
        sentence: &'static str,
        parts: impl IntoIterator<Item = Part>,
    ) -> Self {
        let end = if self.0.remedy.is_empty() {
            &mut self.0.problem
        } else {
            &mut self.0.remedy
        };
        if let Some(Part::Text(last)) = end.last_mut() {
            last.truncate(last.trim_end_matches(['.', ' ']).len());
        }
        end.push(text(". "));
        end.extend(fill(sentence, parts));
        self
    }

    /// Returns the parts of the problem, followed by the parts of the remedy.
    pub fn parts(&self) -> impl Iterator<Item = &Part> {
        self.0.problem.iter().chain(&self.0.remedy)
    }

    /// Returns the parts of the remedy, which are empty if no remedy is known.
    pub fn remedy(&self) -> &[Part] {
        &self.0.remedy
    }

    /// Returns the message as a `tracing` value, as in `warn!(message = message.logged())`. A
    /// subscriber can downcast the value to render it for a specific [`Audience`]. Other
    /// subscribers use `Display`.
    pub fn logged(&self) -> &(dyn std::error::Error + 'static) {
        self
    }

    /// Removes the remedy, for a context in which it would be wrong.
    #[must_use]
    pub fn without_remedy(mut self) -> Self {
        if !std::mem::take(&mut self.0.remedy).is_empty()
            && let Some(Part::Text(last)) = self.0.problem.last_mut()
        {
            last.truncate(layout::without_separator(last).len());
        }
        self
    }

    /// Replaces backticks with single quotes in every text part that mentions `mz-wasm-sink`. This
    /// keeps an untrusted name, such as a column name, from looking like a suggested command.
    pub fn without_commands_in_text(mut self) -> Self {
        for part in self.0.problem.iter_mut().chain(&mut self.0.remedy) {
            if let Part::Text(text) = part
                && text.contains(PROGRAM)
            {
                *text = text.replace('`', "'");
            }
        }
        self
    }

    /// Adds the remedy of `other`, unless this message has one.
    #[must_use]
    pub fn or_remedy_of(self, other: Self) -> Self {
        if self.0.remedy.is_empty() {
            self.advise_parts(other.0.remedy)
        } else {
            self
        }
    }

    /// Adds the problem of `other` after a semicolon. If `other` has a remedy, it becomes the
    /// remedy of the result, and an earlier remedy stays in the text beside its own problem.
    #[must_use]
    pub fn and(mut self, other: Self) -> Self {
        let mut remedy = std::mem::take(&mut self.0.remedy);
        if !other.0.remedy.is_empty() {
            self.0.problem.append(&mut remedy);
        }
        if remedy.is_empty() {
            self.0.problem.push(text("; "));
        }
        self.0.problem.extend(other.0.problem);
        self.0.remedy = other.0.remedy;
        self.advise_parts(remedy)
    }

    /// Applies `edit` to every text part, for example to mask secrets or control characters.
    #[must_use]
    pub fn map_text(mut self, edit: impl Fn(&str) -> String) -> Self {
        for part in self.0.problem.iter_mut().chain(&mut self.0.remedy) {
            if let Part::Text(text) | Part::Restart(text) | Part::Setting { text, .. } = part {
                *text = edit(text);
            }
        }
        self
    }

    /// Prepends `summary` to the message, so that a [`Layout`] begins with it. Any description of a
    /// failed sink call moves into the problem, after `summary`. In contrast, [`Self::after`] adds
    /// its prefix to that description, which a layout shows only as a detail.
    #[must_use]
    pub fn below(mut self, summary: impl ToString) -> Self {
        let call = self.0.call.take().map(|call| call + ": ");
        self.after(call.unwrap_or_default()).after(summary)
    }

    /// Limits the `Display` text to `max` bytes. If possible, only the longest text part is
    /// shortened, so that commands stay intact. Otherwise the whole message is converted to plain
    /// text and shortened.
    #[must_use]
    pub fn bounded(mut self, max: usize) -> Self {
        let whole = self.to_string();
        let excess = whole.len().saturating_sub(max);
        if excess == 0 {
            return self;
        }
        let parts = self.0.problem.iter_mut().chain(&mut self.0.remedy);
        let texts = parts.filter_map(|part| match part {
            Part::Text(text) => Some(text),
            _ => None,
        });
        match texts.max_by_key(|text| text.len()) {
            Some(longest) if longest.len() >= excess + MIN_EXCERPT => {
                *longest = excerpt(longest, longest.len() - excess).into_owned();
                self
            }
            // Shortening the whole message may truncate a command, so replace the backticks that
            // would make it look runnable.
            _ => Self::new(excerpt(&whole, max).replace('`', "'")),
        }
    }
}

impl From<&str> for Message {
    fn from(problem: &str) -> Self {
        Self::new(problem)
    }
}

impl From<String> for Message {
    fn from(problem: String) -> Self {
        Self::new(problem)
    }
}

impl std::fmt::Display for Message {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.text(&Audience::default()))
    }
}

impl std::error::Error for Message {}

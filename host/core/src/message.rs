//! An error's text as data: the problem, and a remedy whose settings and commands are typed.
//!
//! The same remedy reads differently for a sink with a file, a sink with flags, a tenant, a Kubernetes
//! resource and the subscribe library. So an error builds a [`Message`], and whoever prints it passes
//! the [`Audience`]. `Display` renders it for a file.
//!
//! A message stays typed in the log ([`Message::logged`]) and in the admin API (its `Serialize`).
//! Text that arrives as a string is trusted according to its author:
//!
//! | author | constructor | what can become advice |
//! | --- | --- | --- |
//! | a target or Materialize | [`foreign`] | nothing |
//! | a guest | [`Message::from_guest`] | its words, and known commands that delete nothing |
//! | a `serve` that sent no parts | [`Message::from_server`] | the same, with a sink's name |
//! | the host, in a released type that holds only strings | [`Message::parse`] | its words, and known commands |
//!
//! Clippy refuses the three parsers, except in adapters that state their reason.

mod commands;
mod parse;
mod quotation;
mod render;
#[cfg(test)]
mod tests;
mod wire;

pub(crate) use quotation::own_words_start;
pub use quotation::{foreign, quotation, quote_responses};
pub use render::{Audience, Form, Layout};

use crate::excerpt::excerpt;

/// The fewest bytes to which a text is shortened.
const MIN_EXCERPT: usize = 100;

/// A piece of a [`Message`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Part {
    /// The same for every audience.
    Text(String),
    /// The setting that a problem is about, at its start.
    Subject(&'static str),
    /// A setting.
    Setting {
        /// Its dotted name.
        name: String,
        /// The advised value, in TOML.
        value: Option<String>,
        /// How it is written for a file.
        text: String,
    },
    /// A command of this program that acts on the sink.
    Command {
        /// Such as `checkpoint reset`.
        name: &'static str,
        /// Quoted for a shell, each after a space.
        arguments: String,
        /// Whether it was written without the program's name.
        is_short: bool,
    },
    /// Advice to restart, which is wrong for a sink that restarts by itself.
    Restart(String),
}

/// Text that is inserted into a template.
pub fn text(text: impl ToString) -> Part {
    Part::Text(text.to_string())
}

/// A setting without a value.
pub fn setting(name: &str) -> Part {
    Part::Setting {
        name: name.into(),
        value: None,
        text: name.into(),
    }
}

/// A setting without a value, in backticks.
pub fn quoted_setting(name: &str) -> Part {
    Part::Setting {
        name: name.into(),
        value: None,
        text: format!("`{name}`"),
    }
}

/// A setting with a value in TOML.
pub fn assign(name: &str, value: &str) -> Part {
    Part::Setting {
        name: name.into(),
        value: Some(value.into()),
        text: format!("{name} = {value}"),
    }
}

/// A command without arguments.
pub fn command(name: &'static str) -> Part {
    command_with(name, [])
}

/// A command that lacks the program's name unless it needs arguments that select the sink.
pub fn short_command(name: &'static str) -> Part {
    Part::Command {
        name,
        arguments: String::new(),
        is_short: true,
    }
}

/// A command with arguments other than those that select the sink.
pub fn command_with<'a>(name: &'static str, arguments: impl IntoIterator<Item = &'a str>) -> Part {
    let words = arguments.into_iter().map(shell_word);
    Part::Command {
        name,
        arguments: words.flat_map(|word| [" ".into(), word]).collect(),
        is_short: false,
    }
}

/// Quotes a word for a POSIX shell, if it needs that.
pub fn shell_word(word: &str) -> String {
    let is_plain = |c: char| c.is_alphanumeric() || "-_./:@=+,".contains(c);
    if !word.is_empty() && word.chars().all(is_plain) {
        word.into()
    } else {
        format!("'{}'", word.replace('\'', r"'\''"))
    }
}

/// What is wrong, and what to do.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Message {
    /// The call of a sink that failed. It is a detail, because the sink's own words name the problem.
    call: Option<String>,
    /// It ends with a separator if there is a remedy.
    problem: Vec<Part>,
    remedy: Vec<Part>,
}

/// Replaces each `{}` of a template by a part.
fn fill(template: &'static str, parts: impl IntoIterator<Item = Part>) -> Vec<Part> {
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
    /// A problem that names no setting.
    pub fn new(problem: impl ToString) -> Self {
        Self::with("{}", [text(problem)])
    }

    /// A problem in which each `{}` stands for one of `parts`.
    pub fn with(problem: &'static str, parts: impl IntoIterator<Item = Part>) -> Self {
        Self {
            problem: fill(problem, parts),
            ..Self::default()
        }
    }

    /// Puts the setting that the problem is about before it.
    #[must_use]
    pub fn about(self, setting: &'static str) -> Self {
        self.after_part(Part::Subject(setting))
    }

    pub(crate) fn after_part(mut self, part: Part) -> Self {
        self.problem.insert(0, part);
        self
    }

    /// Puts `prefix` before the problem.
    #[must_use]
    pub fn after(mut self, prefix: impl ToString) -> Self {
        match &mut self.call {
            Some(call) => call.insert_str(0, &prefix.to_string()),
            None => self.problem.insert(0, text(prefix)),
        }
        self
    }

    /// Names the call of a sink that has returned this message.
    #[must_use]
    pub fn in_call(mut self, call: String) -> Self {
        self.call = Some(call);
        self
    }

    /// Adds a remedy that names no setting or command.
    #[must_use]
    pub fn advise(self, remedy: impl ToString) -> Self {
        self.advise_with("{}", [text(remedy)])
    }

    /// Adds a remedy in which each `{}` stands for one of `parts`. It becomes a sentence of its own if
    /// it begins with a capital.
    #[must_use]
    pub fn advise_with(self, remedy: &'static str, parts: impl IntoIterator<Item = Part>) -> Self {
        let remedy = fill(remedy, parts);
        let is_sentence =
            matches!(remedy.first(), Some(Part::Text(it)) if it.starts_with(char::is_uppercase));
        let mut message = self.append(if is_sentence { ". " } else { "; " });
        message.remedy.extend(remedy);
        message
    }

    /// Adds a remedy after a separator other than the usual ones.
    #[must_use]
    pub fn advise_after(self, separator: &str, remedy: impl ToString) -> Self {
        let mut message = self.append(separator);
        message.remedy.push(text(remedy));
        message
    }

    /// Adds advice to restart. It brings its own separator.
    #[must_use]
    pub fn advise_restart(self, separator: &str, advice: impl ToString) -> Self {
        let mut message = self.append(separator);
        message.remedy.push(Part::Restart(advice.to_string()));
        message
    }

    /// Adds text at the end.
    #[must_use]
    pub fn append(mut self, suffix: impl ToString) -> Self {
        if self.remedy.is_empty() {
            self.problem.push(text(suffix));
        } else {
            self.remedy.push(text(suffix));
        }
        self
    }

    /// The problem and the remedy.
    pub fn parts(&self) -> impl Iterator<Item = &Part> {
        self.problem.iter().chain(&self.remedy)
    }

    /// Empty if none is known.
    pub fn remedy(&self) -> &[Part] {
        &self.remedy
    }

    /// For `tracing`, as in `warn!(message = it.logged())`. A subscriber that knows its reader can
    /// downcast the value, and any other prints it for a file.
    pub fn logged(&self) -> &(dyn std::error::Error + 'static) {
        self
    }

    /// The problem alone, for a context in which the remedy would be wrong.
    #[must_use]
    pub fn without_remedy(mut self) -> Self {
        if !std::mem::take(&mut self.remedy).is_empty()
            && let Some(Part::Text(last)) = self.problem.last_mut()
        {
            last.truncate(render::without_separator(last).len());
        }
        self
    }

    /// Keeps text that has names from looking like one of our commands, or being parsed into one.
    pub(crate) fn without_commands_in_text(mut self) -> Self {
        for part in self.problem.iter_mut().chain(&mut self.remedy) {
            if let Part::Text(text) = part
                && text.contains(commands::PROGRAM)
            {
                *text = text.replace('`', "'");
            }
        }
        self
    }

    /// Adds the remedy of `other`, unless this message has one.
    #[must_use]
    pub fn or_remedy_of(self, other: Self) -> Self {
        if !self.remedy.is_empty() || other.remedy.is_empty() {
            return self;
        }
        Self {
            remedy: other.remedy,
            ..self.append("; ")
        }
    }

    /// Puts `summary` first in every layout, unlike [`Self::after`], which leaves it with the call.
    #[must_use]
    pub fn below(mut self, summary: impl ToString) -> Self {
        let call = self.call.take().map(|call| call + ": ");
        self.after(call.unwrap_or_default()).after(summary)
    }

    /// Cuts the text for a file to `max` bytes. It shortens the longest text, so commands stay whole.
    #[must_use]
    pub fn bounded(mut self, max: usize) -> Self {
        let whole = self.to_string();
        let excess = whole.len().saturating_sub(max);
        if excess == 0 {
            return self;
        }
        let parts = self.problem.iter_mut().chain(&mut self.remedy);
        let texts = parts.filter_map(|part| match part {
            Part::Text(text) => Some(text),
            _ => None,
        });
        match texts.max_by_key(|text| text.len()) {
            Some(longest) if longest.len() >= excess + MIN_EXCERPT => {
                *longest = excerpt(longest, longest.len() - excess).into_owned();
                self
            }
            // The cut may go through a command, which must then not look like one.
            _ => Self::new(excerpt(&whole, max).replace('`', "'")),
        }
    }
}

impl std::fmt::Display for Message {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.text(&Audience::default()))
    }
}

impl std::error::Error for Message {}

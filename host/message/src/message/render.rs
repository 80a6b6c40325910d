//! Renders a [`Message`] in the terms of its reader, the [`Audience`].

use super::commands::COMMANDS;
use super::layout::without_separator;
use super::{Content, Message, Part};

/// How the user who reads a message configures the sink.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Form {
    /// With the user's own configuration file.
    #[default]
    File,
    /// With `--from` and `--to`.
    Flags,
    /// As a tenant of `serve`.
    Tenant,
    /// With Kubernetes resources.
    Resource,
    /// The user has no sink, and calls `subscribe()` or runs `tail`.
    Library,
}

/// Describes the user who reads a message, so that settings and commands can be shown in that
/// user's terms. In `sink`, `running` and `server`, each argument is shell-quoted and preceded by a
/// space.
#[derive(Clone, Debug, Default)]
pub struct Audience {
    /// How the user configures the sink.
    pub form: Form,
    /// The arguments that select the sink in a command that reads its configuration.
    pub sink: String,
    /// The arguments that select the sink in a command that only contacts the running process.
    pub running: String,
    /// The options that select the server.
    pub server: String,
    /// Whether the sink restarts by itself.
    pub restarts: bool,
}

/// The configuration sections that a tenant may set in its sink file. Only the operator can set
/// other sections.
const TENANT_SECTIONS: [&str; 7] = [
    "commit",
    "component",
    "retry",
    "sink",
    "source",
    "target",
    "verify",
];

/// Alternative names of settings, as `(setting, name for Form::Flags, name for Form::Library)`.
const ALIASES: [(&str, Option<&str>, Option<&str>); 9] = [
    ("capabilities.redis.main.url", Some("--to"), None),
    ("materialize.url", Some("MATERIALIZE_URL"), Some("the URL")),
    ("postgres.main.url", Some("--to"), None),
    ("sink.url", Some("--to"), None),
    ("sink_id", Some("--sink-id"), None),
    ("source.key", Some("--key"), Some("the key")),
    ("source.object", Some("--from"), None),
    ("source.query", Some("--query"), Some("the query")),
    ("source.up_to", None, Some("the end")),
];

fn is_operator_setting(setting: &str) -> bool {
    !TENANT_SECTIONS.contains(&setting.split('.').next().unwrap_or(setting))
}

impl Audience {
    /// Returns the audience for the sink `TENANT/NAME` of a running process.
    pub fn of_named(form: Form, name: &str) -> Self {
        let name = format!(" {}", super::shell_word(name));
        Self {
            form,
            sink: name.clone(),
            running: name,
            ..Self::default()
        }
    }

    /// Returns the audience for `subscribe()` and `tail`.
    pub fn library() -> Self {
        Self {
            form: Form::Library,
            ..Self::default()
        }
    }

    /// Returns this audience's alias for `setting`, such as `--key` for `source.key`. Returns
    /// `None` if the audience has no alias for it.
    pub fn alias(&self, setting: &str) -> Option<&'static str> {
        let (_, flag, noun) = ALIASES.iter().find(|(name, ..)| *name == setting)?;
        match self.form {
            Form::Flags => *flag,
            Form::Library => *noun,
            _ => None,
        }
    }

    /// Returns the full command line for the subcommand `name`, including the arguments that select
    /// this audience's sink and server.
    pub fn command_line(&self, name: &str, arguments: &str) -> String {
        let known = COMMANDS.iter().find(|(known, ..)| *known == name);
        let (sink, server) = known.map_or(("", ""), |&(_, is_configured, is_remote)| {
            let sink = if is_configured {
                self.sink.as_str()
            } else {
                self.running.as_str()
            };
            (sink, if is_remote { self.server.as_str() } else { "" })
        });
        // The arguments may already begin with the sink's name, which must not be repeated.
        let rest = arguments.strip_prefix(sink);
        let rest = rest.filter(|rest| rest.is_empty() || rest.starts_with(' '));
        let arguments = rest.unwrap_or(arguments);
        if arguments.is_empty() || arguments.starts_with(" -") {
            format!("mz-wasm-sink {name}{sink}{arguments}{server}")
        } else {
            format!("mz-wasm-sink {name}{arguments}{server}")
        }
    }

    fn setting(&self, name: &str, value: Option<&str>, text: &str) -> String {
        match (self.form, self.alias(name), value) {
            (_, Some(alias), None) => alias.into(),
            (Form::Resource, ..) if name.contains('.') => {
                let value = value.map(|value| format!(" = {value}")).unwrap_or_default();
                let owner = if is_operator_setting(name) {
                    " of the SinkTenant"
                } else {
                    ""
                };
                format!("spec.{name}{value}{owner}")
            }
            _ => text.into(),
        }
    }

    pub(super) fn render(&self, parts: &[Part]) -> String {
        let rendered = parts.iter().map(|part| match part {
            Part::Text(text) | Part::Restart(text) => text.clone(),
            Part::Subject(_) if self.form == Form::Library => String::new(),
            Part::Subject(name) => self.setting(name, None, name) + ": ",
            Part::Setting { name, value, text } => self.setting(name, value.as_deref(), text),
            Part::Command {
                name,
                arguments,
                is_short,
            } if *is_short && self.sink.is_empty() => format!("`{name}{arguments}`"),
            Part::Command {
                name, arguments, ..
            } => format!("`{}`", self.command_line(name, arguments)),
        });
        rendered.collect()
    }

    /// Returns a note for a tenant that lists the settings in `remedy` that only the operator can
    /// change. Returns `None` if there are no such settings, or if the audience is not a tenant.
    fn operator_note(&self, remedy: &[Part]) -> Option<String> {
        let reserved = remedy.iter().filter_map(|part| match part {
            Part::Setting { name, .. } if is_operator_setting(name) => Some(name.as_str()),
            _ => None,
        });
        let reserved = Vec::from_iter(reserved).join(", ");
        (self.form == Form::Tenant && !reserved.is_empty())
            .then(|| format!(". Only the operator can change {reserved}"))
    }

    /// Returns the part of `remedy` that this audience can act on, which may be empty.
    fn applicable<'a>(&self, remedy: &'a [Part]) -> &'a [Part] {
        let needs_sink = |part: &Part| match part {
            Part::Setting { name, .. } => self.alias(name).is_none(),
            Part::Command { .. } => true,
            _ => false,
        };
        if self.form == Form::Library && remedy.iter().any(needs_sink) {
            return &[];
        }
        let restart = remedy
            .iter()
            .position(|part| matches!(part, Part::Restart(_)));
        let restart = if self.restarts || self.form == Form::Library {
            restart
        } else {
            None
        };
        &remedy[..restart.unwrap_or(remedy.len())]
    }
}

impl Message {
    /// Renders the message's settings as text for `audience`, but keeps its commands as typed
    /// parts. This lets a server render the settings, since it knows how its sinks are configured.
    /// Its client renders the commands, since only the client knows the options for connecting to
    /// the server.
    #[must_use]
    pub fn with_settings_for(&self, audience: &Audience) -> Self {
        let worded = |part: &Part| match part {
            Part::Command { .. } | Part::Restart(_) => part.clone(),
            _ => Part::Text(audience.render(std::slice::from_ref(part))),
        };
        let applicable = audience.applicable(&self.0.remedy);
        let mut message = Content {
            call: self.0.call.clone(),
            problem: self.0.problem.iter().map(worded).collect(),
            remedy: applicable.iter().map(worded).collect(),
        };
        let note = audience.operator_note(applicable);
        let last = message.remedy.last_mut().or(message.problem.last_mut());
        if let Some(Part::Text(last)) = last
            && (note.is_some() || applicable.len() < self.0.remedy.len())
        {
            last.truncate(without_separator(last).trim_end_matches('.').len());
        }
        message.remedy.extend(note.map(Part::Text));
        Self(message.into())
    }

    /// Renders the problem and the remedy as one string.
    pub fn text(&self, audience: &Audience) -> String {
        let worded = self.with_settings_for(audience);
        let call = self.0.call.iter().flat_map(|call| [call.as_str(), ": "]);
        String::from_iter(call)
            + &audience.render(&worded.0.problem)
            + &audience.render(&worded.0.remedy)
    }

    /// Renders the problem and the remedy as two strings.
    pub fn problem_and_remedy(&self, audience: &Audience) -> (String, Option<String>) {
        let worded = self.with_settings_for(audience);
        let remedy = audience.render(worded.remedy());
        let problem = worded.without_remedy().text(audience);
        (problem, (!remedy.is_empty()).then_some(remedy))
    }
}

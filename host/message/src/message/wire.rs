//! The JSON form of a [`Message`](super::Message), in the admin API and in state files.
//!
//! ```json
//! {"problem": ["the table is gone; "], "remedy": ["run ", {"command": "resnapshot", "arguments": ["--view", "a b"]}]}
//! ```
//!
//! Settings are sent as text. Arguments are sent unquoted, and the receiver quotes them.

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::commands::{COMMANDS, shell_words};
use super::{Part, command_with};

#[derive(Serialize, Deserialize)]
#[serde(untagged)]
enum WirePart {
    Text(String),
    Command {
        command: String,
        arguments: Vec<String>,
    },
}

impl From<&Part> for WirePart {
    fn from(part: &Part) -> Self {
        match part {
            Part::Text(text) | Part::Restart(text) | Part::Setting { text, .. } => {
                Self::Text(text.clone())
            }
            Part::Subject(name) => Self::Text(format!("{name}: ")),
            Part::Command {
                name, arguments, ..
            } => match shell_words(arguments) {
                Some(arguments) => Self::Command {
                    command: (*name).into(),
                    arguments,
                },
                None => Self::Text(format!("{name}{arguments}")),
            },
        }
    }
}

impl From<WirePart> for Part {
    fn from(part: WirePart) -> Self {
        let (command, arguments) = match part {
            WirePart::Text(text) => return Self::Text(text),
            WirePart::Command { command, arguments } => (command, arguments),
        };
        match COMMANDS.iter().find(|(name, ..)| *name == command) {
            Some((name, ..)) => command_with(name, arguments.iter().map(String::as_str)),
            // A newer server can advise a command that this program lacks.
            None => Self::Text(format!(
                "“{}”",
                [vec![command], arguments].concat().join(" ")
            )),
        }
    }
}

impl Serialize for Part {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        WirePart::from(self).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Part {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        WirePart::deserialize(deserializer).map(Self::from)
    }
}

//! The JSON form of a [`Message`], in the admin API and in state files.
//!
//! ```json
//! {"problem": ["the table is gone; "], "remedy": ["run ", {"command": "resnapshot", "arguments": ["--view", "a b"]}]}
//! ```
//!
//! Settings are sent as text. Arguments are sent unquoted, and the receiver quotes them.

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::commands::{COMMANDS, shell_words};
use super::{Message, Part, command_with, quotation};

#[derive(Serialize, Deserialize)]
struct WireMessage {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    call: Option<String>,
    problem: Vec<WirePart>,
    remedy: Vec<WirePart>,
}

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
                None => Self::Text(quotation(&format!("{name}{arguments}"))),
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
            None => Self::Text(quotation(&[vec![command], arguments].concat().join(" "))),
        }
    }
}

impl Serialize for Message {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let wire = WireMessage {
            call: self.call.clone(),
            problem: self.problem.iter().map(WirePart::from).collect(),
            remedy: self.remedy.iter().map(WirePart::from).collect(),
        };
        wire.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Message {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let wire = WireMessage::deserialize(deserializer)?;
        Ok(Self {
            call: wire.call,
            problem: wire.problem.into_iter().map(Part::from).collect(),
            remedy: wire.remedy.into_iter().map(Part::from).collect(),
        })
    }
}

//! The nonce of a checkpoint. No other module of the host knows how a nonce is encoded.
//!
//! A nonce is an id, followed by a space and the [`Annotations`] as JSON if there are any. The id
//! is unique to one write:
//!
//! | id | written by |
//! | --- | --- |
//! | `WORKER-ATTEMPT` | a worker |
//! | `held-COMMAND-ATTEMPT` | an operator's command, which makes workers wait |
//! | `released-COMMAND-ATTEMPT` | a command that has finished |
//! | `released-COMMAND-ATTEMPT-repair` | a command that has finished a complete repair |
//!
//! `WORKER` and `COMMAND` are 16 random hexadecimal digits. The holder of a lease appends
//! [marks](LeaseMark) to the id: `-rCOUNT`, `-xSECONDS` and `-closed`.
//!
//! The encoding must not change. Targets compare checkpoints byte for byte, and compiled sinks read
//! `held-`, `-repair` and the annotations.

use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::json;

use super::Annotations;

const HELD: &str = "held-";
const RELEASED: &str = "released-";
const REPAIRED: &str = "-repair";
const RENEWED: &str = "-r";
const EXTENDED: &str = "-x";
const CLOSED: &str = "-closed";

/// The length of a worker's id, in characters.
const WORKER_CHARS: usize = 16;

/// The state in which an operator's command leaves the sink.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CommandState {
    /// The command has taken over the sink, and workers wait.
    Held,
    /// The command has finished, and any worker may continue.
    Released,
    /// Like [`Self::Released`], after a repair that has restored every differing row.
    Repaired,
}

/// A change to a lease, which its holder records in the nonce of the committed checkpoint.
#[derive(Clone, Copy, Debug)]
pub(crate) enum LeaseMark {
    /// The holder is alive. Carries the number of its renewals, which makes the text unique.
    Renewed(u64),
    /// The lease lasts this much longer than usual, in whole seconds.
    Extended(Duration),
    /// The holder has released the lease.
    Closed,
}

/// The part of a checkpoint that makes it unique, so that a delayed write can be recognised. A
/// nonce also tells who wrote the checkpoint, and carries the checkpoint's annotations.
///
/// A nonce is parsed once and keeps its text. It is therefore serialized exactly as it was read,
/// even if it has annotations that this version does not know.
#[derive(Clone, Default, Deserialize)]
#[serde(from = "String")]
pub struct Nonce {
    /// The encoded nonce. All other fields are derived from it.
    text: String,
    /// `None` if a worker wrote the checkpoint.
    command: Option<CommandState>,
    is_lease_closed: bool,
    lease_extension: Duration,
    /// Empty if the annotations are corrupt. Boxed, because checkpoints are moved often.
    annotations: Box<Annotations>,
    has_corrupt_annotations: bool,
}

impl Nonce {
    /// Returns the nonce of one attempt of a worker at a write.
    pub(crate) fn of_worker(worker: &str, attempt: u64, annotations: Annotations) -> Self {
        Self::encode(&format!("{worker}-{attempt}"), annotations)
    }

    /// Returns the nonce with which an operator's command, such as `verify --repair`, replaces this
    /// one. The annotations are carried over. `command` must be unique to the command, and `attempt`
    /// to each of its writes.
    pub fn for_command(&self, state: CommandState, command: u64, attempt: u32) -> Self {
        let write = format!("{command:016x}-{attempt}");
        let id = match state {
            CommandState::Held => format!("{HELD}{write}"),
            CommandState::Released => format!("{RELEASED}{write}"),
            CommandState::Repaired => format!("{RELEASED}{write}{REPAIRED}"),
        };
        Self::encode(&id, self.annotations().clone())
    }

    /// Returns a nonce with the same id and other annotations.
    pub(crate) fn with_annotations(&self, annotations: Annotations) -> Self {
        Self::encode(self.id(), annotations)
    }

    /// Appends `mark` to the id. The text of the annotations stays as it is.
    pub(crate) fn mark_lease(&mut self, mark: LeaseMark) {
        let suffix = match mark {
            LeaseMark::Renewed(count) => format!("{RENEWED}{count}"),
            LeaseMark::Extended(extension) => format!("{EXTENDED}{}", extension.as_secs()),
            LeaseMark::Closed => CLOSED.to_owned(),
        };
        let end_of_id = self.id().len();
        self.text.insert_str(end_of_id, &suffix);
        self.is_lease_closed = is_lease_closed(self.id());
        self.lease_extension = lease_extension(self.id());
    }

    /// Returns the encoded nonce.
    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// Returns the encoded nonce without its annotations.
    pub fn id(&self) -> &str {
        split(&self.text).0
    }

    /// Returns the prefix that identifies the writer. For a worker's nonce, this is the worker's id.
    pub(crate) fn writer(&self) -> &str {
        match self.text.char_indices().nth(WORKER_CHARS) {
            Some((end, _)) => &self.text[..end],
            None => &self.text,
        }
    }

    /// Returns the state in which a command has left the sink, or `None` for a worker's nonce.
    pub fn command(&self) -> Option<CommandState> {
        self.command
    }

    pub(crate) fn is_lease_closed(&self) -> bool {
        self.is_lease_closed
    }

    /// Returns the extension that the last mark asks for. The stored value has no upper bound.
    pub(crate) fn lease_extension(&self) -> Duration {
        self.lease_extension
    }

    pub(super) fn annotations(&self) -> &Annotations {
        &self.annotations
    }

    pub(super) fn into_annotations(self) -> Annotations {
        *self.annotations
    }

    pub(super) fn has_corrupt_annotations(&self) -> bool {
        self.has_corrupt_annotations
    }

    fn encode(id: &str, annotations: Annotations) -> Self {
        let text = if annotations == Annotations::default() {
            id.to_owned()
        } else {
            // The detour through a JSON value sorts the members by name.
            format!("{id} {}", json!(annotations))
        };
        Self::from_parts(text, Ok(annotations))
    }

    /// Parses the id in `text`. `annotations` must be those that `text` encodes.
    fn from_parts(text: String, annotations: serde_json::Result<Annotations>) -> Self {
        let (id, _) = split(&text);
        Self {
            command: command_state(id),
            is_lease_closed: is_lease_closed(id),
            lease_extension: lease_extension(id),
            has_corrupt_annotations: annotations.is_err(),
            annotations: Box::new(annotations.unwrap_or_default()),
            text,
        }
    }
}

/// Splits an encoded nonce into its id and the JSON of its annotations.
fn split(text: &str) -> (&str, Option<&str>) {
    match text.split_once(' ') {
        Some((id, json)) => (id, Some(json)),
        None => (text, None),
    }
}

fn command_state(id: &str) -> Option<CommandState> {
    if id.starts_with(HELD) {
        Some(CommandState::Held)
    } else if !id.starts_with(RELEASED) {
        None
    } else if id.ends_with(REPAIRED) {
        Some(CommandState::Repaired)
    } else {
        Some(CommandState::Released)
    }
}

fn is_lease_closed(id: &str) -> bool {
    id.ends_with(CLOSED)
}

/// An extension counts only as the last mark, so closing a lease ends its extension.
fn lease_extension(id: &str) -> Duration {
    let Some((_, seconds)) = id.rsplit_once(EXTENDED) else {
        return Duration::ZERO;
    };
    Duration::from_secs(seconds.parse().unwrap_or(0))
}

/// Parses an encoded nonce. Any text is accepted here, but
/// [`Checkpoint::parse`](super::Checkpoint::parse) refuses corrupt annotations.
impl From<String> for Nonce {
    fn from(text: String) -> Self {
        let annotations = match split(&text) {
            (_, Some(json)) => serde_json::from_str(json),
            (_, None) => Ok(Annotations::default()),
        };
        Self::from_parts(text, annotations)
    }
}

impl From<&str> for Nonce {
    fn from(text: &str) -> Self {
        Self::from(text.to_owned())
    }
}

impl Serialize for Nonce {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&self.text)
    }
}

impl PartialEq for Nonce {
    fn eq(&self, other: &Self) -> bool {
        self.text == other.text
    }
}

impl Eq for Nonce {}

impl fmt::Display for Nonce {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.text, f)
    }
}

impl fmt::Debug for Nonce {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.text, f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WORKER: &str = "00000000000000aa";

    #[test]
    fn a_worker_writes_its_id_and_its_annotations_sorted_by_name() {
        let plain = Nonce::of_worker(WORKER, 17, Annotations::default());
        assert_eq!(plain.as_str(), "00000000000000aa-17");
        assert_eq!(plain.writer(), WORKER);
        assert_eq!(plain.command(), None);

        let mut annotations = Annotations::default();
        annotations.ledger = Some("t".into());
        annotations.has_put_all_keys = true;
        let annotated = Nonce::of_worker(WORKER, 17, annotations.clone());
        let text = r#"00000000000000aa-17 {"has_put_all_keys":true,"ledger":"t"}"#;
        assert_eq!(annotated.as_str(), text);
        assert_eq!(Nonce::from(text).annotations(), &annotations);
    }

    #[test]
    fn a_command_replaces_the_id_and_keeps_the_annotations_that_it_knows() {
        let stored = Nonce::from(r#"00000000000000aa-17-closed {"future":1,"ledger":"t"}"#);
        for (state, id) in [
            (CommandState::Held, "held-00000000000000bb-2"),
            (CommandState::Released, "released-00000000000000bb-2"),
            (CommandState::Repaired, "released-00000000000000bb-2-repair"),
        ] {
            let next = stored.for_command(state, 0xbb, 2);
            assert_eq!(next.as_str(), format!(r#"{id} {{"ledger":"t"}}"#));
            assert_eq!(next.command(), Some(state));
            assert!(!next.is_lease_closed());
        }
    }

    #[test]
    fn lease_marks_extend_the_id_and_leave_unknown_annotations_alone() {
        let annotations = r#"{"z":"-x9", "future":"-closed"}"#;
        let mut nonce = Nonce::from(format!("a-1 {annotations}"));
        let extended = LeaseMark::Extended(Duration::from_millis(30_900));
        for (mark, id, seconds, is_closed) in [
            (LeaseMark::Renewed(2), "a-1-r2", 0, false),
            (extended, "a-1-r2-x30", 30, false),
            (LeaseMark::Closed, "a-1-r2-x30-closed", 0, true),
        ] {
            nonce.mark_lease(mark);
            assert_eq!(nonce.as_str(), format!("{id} {annotations}"));
            for nonce in [&nonce, &Nonce::from(nonce.as_str())] {
                assert_eq!(nonce.lease_extension(), Duration::from_secs(seconds));
                assert_eq!(nonce.is_lease_closed(), is_closed);
            }
        }
    }

    #[test]
    fn corrupt_annotations_keep_their_text_and_read_as_empty() {
        for text in ["a-1 ", "a-1 {", r#"a-1 {"ledger":"t","settings":1}"#] {
            let nonce = Nonce::from(text);
            assert!(nonce.has_corrupt_annotations());
            assert_eq!(nonce.annotations(), &Annotations::default());
            assert_eq!(json!(nonce), text);
        }
    }
}

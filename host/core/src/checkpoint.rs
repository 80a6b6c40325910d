//! The checkpoint: one string in the target, which a sink stores unchanged and compares as a whole.
//! A sink that follows schema changes may read its `views` member, as `wit/README.md` describes.
//! The other members are internal to the host.
//!
//! Canonical JSON (RFC 8785), so that equal checkpoints are equal texts. All formats are pinned by
//! `conformance/fixtures/vectors/checkpoint.json`.

pub(crate) mod annotations;
#[doc(hidden)]
pub mod binding;
mod component;
mod endpoints;
pub(crate) mod settings;
pub(crate) mod target;

use serde::ser::SerializeMap as _;
use serde::{Deserialize, Serialize};

use crate::message::{Message, command};
pub use crate::view_identity::ViewIdentity;
pub(crate) use annotations::Annotations;
pub(crate) use component::Component;

use crate::catalog::CatalogError;
use crate::owner::Owner;
use crate::typed::ValueForm;
use crate::types::Frontier;

/// The newest format that this version reads. It writes each checkpoint in the oldest format that can
/// hold it, so that an older version can go on from most of them. Format 2 added
/// [`ViewIdentity::needs_snapshot`].
pub const FORMAT: u32 = 2;

/// Nonces of commands start with one of these. Those of workers are hexadecimal digits.
const HELD: &str = "held-";
const RELEASED: &str = "released-";

/// Epochs and generations stay below this, because JSON numbers are exact up to here.
const COUNTER_END: u64 = 1 << 53;

/// The longest text that a target must be able to store, in bytes.
pub const MAX_BYTES: usize = 64 * 1024;

/// The longest part of another sink's id that is shown, in characters.
const SHOWN: usize = 64;

/// How far a sink has got, and with which objects.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Checkpoint {
    /// The format of this text.
    pub format: u32,
    /// The deployment it belongs to.
    pub sink_id: String,
    /// The epoch of the worker that wrote it.
    pub epoch: u64,
    /// Makes each text unique, so that a write that lands late is recognised. Digests of settings
    /// and of accepted schema changes may follow after a space.
    pub nonce: String,
    /// Raised before the first row of each snapshot is written. Before the first commit, a worker
    /// raises it when it claims its epoch.
    pub generation: u64,
    /// Every change below it is committed; `None` before the first commit. A string in the text:
    /// JSON numbers stop being exact at 2^53.
    #[serde(with = "frontier_text")]
    pub frontier: Option<Frontier>,
    /// The digest of the component that wrote it.
    pub component: String,
    /// What was subscribed.
    pub views: Vec<ViewIdentity>,
}

/// Serializes with sorted keys, which makes these types RFC 8785 JSON. A general canonicalizer would
/// allocate and sort every object in each commit.
struct Canonical<'a, T>(&'a T);

impl Serialize for Canonical<'_, Checkpoint> {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let (checkpoint, mut map) = (self.0, serializer.serialize_map(None)?);
        let needs_snapshot = checkpoint.views.iter().any(|view| view.needs_snapshot);
        map.serialize_entry("component", &checkpoint.component)?;
        map.serialize_entry("epoch", &checkpoint.epoch)?;
        map.serialize_entry("format", &if needs_snapshot { 2 } else { 1 })?;
        map.serialize_entry("frontier", &checkpoint.frontier.map(|it| it.to_string()))?;
        map.serialize_entry("generation", &checkpoint.generation)?;
        map.serialize_entry("nonce", &checkpoint.nonce)?;
        map.serialize_entry("sink_id", &checkpoint.sink_id)?;
        let views = Vec::from_iter(checkpoint.views.iter().map(Canonical));
        map.serialize_entry("views", &views)?;
        map.end()
    }
}

impl Serialize for Canonical<'_, ViewIdentity> {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let (view, mut map) = (self.0, serializer.serialize_map(None)?);
        map.serialize_entry("columns", &view.columns)?;
        map.serialize_entry("envelope", &view.envelope)?;
        map.serialize_entry("id", &view.id)?;
        map.serialize_entry("key", &view.key)?;
        map.serialize_entry("name", &view.name)?;
        if view.needs_snapshot {
            map.serialize_entry("needs_snapshot", &true)?;
        }
        map.serialize_entry("object", &view.object)?;
        map.serialize_entry("shard", &view.shard)?;
        map.end()
    }
}

/// Why a stored checkpoint cannot be used. Never contains the text.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}", self.message())]
#[non_exhaustive]
pub enum CheckpointError {
    /// Larger than a checkpoint can be.
    TooLong(usize),
    /// Cut, edited by hand, or written by something else.
    Unreadable(String),
    /// Written by a later version.
    NewerFormat {
        /// In the text.
        found: u32,
    },
    /// Two deployments share one place.
    OtherSink {
        /// In the text.
        found: String,
        /// Configured.
        expected: String,
    },
}

impl CheckpointError {
    /// What is wrong, and what to do. Internal.
    #[doc(hidden)]
    pub fn message(&self) -> Message {
        match self {
            Self::TooLong(bytes) => Message::new(format!(
                "the checkpoint takes {bytes} bytes, but the limit is {MAX_BYTES}"
            ))
            .advise(
                "it names every view and column, so split the views over several sinks, or read views \
                 with fewer columns",
            ),
            Self::Unreadable(why) => {
                Message::new(format!("the stored checkpoint cannot be read ({why})")).advise_with(
                    "restore it with {}, or start over from a snapshot with {}",
                    [command("checkpoint import"), command("checkpoint reset")],
                )
            }
            Self::NewerFormat { found } => Message::new(format!(
                "the stored checkpoint has format {found}, but this version reads only up to {FORMAT}"
            ))
            .advise("run the version that wrote it, or a newer one"),
            Self::OtherSink { found, expected } => Message::new(format!(
                "the stored checkpoint belongs to sink id {found:?}, not {expected:?}"
            ))
            .advise(
                "give this deployment its own location in the target, or restore its previous sink id",
            ),
        }
    }
}

/// Refuses views that alone exceed a checkpoint. One that was added is not in the checkpoint until its
/// snapshot has been read.
pub(crate) fn check_size(views: &[ViewIdentity]) -> Result<(), CheckpointError> {
    to_text(&Vec::from_iter(views.iter().map(Canonical))).map(drop)
}

fn to_text(value: &impl Serialize) -> Result<String, CheckpointError> {
    let text =
        serde_json::to_string(value).map_err(|e| CheckpointError::Unreadable(e.to_string()))?;
    if text.len() > MAX_BYTES {
        return Err(CheckpointError::TooLong(text.len()));
    }
    Ok(text)
}

impl Checkpoint {
    /// The text to store.
    ///
    /// # Errors
    /// [`CheckpointError::TooLong`] when there are more columns than a checkpoint can name.
    pub fn encode(&self) -> Result<String, CheckpointError> {
        to_text(&Canonical(self))
    }

    /// The nonce of a command, such as `verify --repair`, that takes the sink from a running worker.
    /// As long as it `holds` the sink, the worker waits. `command` must differ between commands, and
    /// `attempt` between the writes of one.
    pub fn nonce_of_command(holds: bool, command: u64, attempt: u32) -> String {
        let prefix = if holds { HELD } else { RELEASED };
        format!("{prefix}{command:016x}-{attempt}")
    }

    /// Whether a command has taken the sink, and will give it back.
    pub fn is_held(&self) -> bool {
        self.nonce.starts_with(HELD)
    }

    /// Whether a command has written it as its last one, so that any worker can go on from it.
    pub fn is_released(&self) -> bool {
        self.nonce.starts_with(RELEASED)
    }

    /// Names the history of a view in the checkpoint `text`: its storage shard, which a replacement
    /// keeps, or else its catalog id.
    pub fn origin(text: &str, view: &str) -> Option<String> {
        let checkpoint: Self = serde_json::from_str(text).ok()?;
        let view = checkpoint
            .views
            .into_iter()
            .find(|found| found.name == view)?;
        Some(view.shard.unwrap_or(view.id))
    }

    /// [`Self::parse`] has refused annotations that do not parse.
    pub(crate) fn annotations(&self) -> Annotations {
        Annotations::parse(&self.nonce).unwrap_or_default()
    }

    pub(crate) fn annotations_in(text: &str) -> Annotations {
        serde_json::from_str(text)
            .map_or_else(|_| Annotations::default(), |it: Self| it.annotations())
    }

    pub(crate) fn annotate(&mut self, change: impl FnOnce(&mut Annotations)) {
        let mut annotations = self.annotations();
        change(&mut annotations);
        let nonce = self.nonce.split(' ').next().unwrap_or_default();
        self.nonce = annotations.append_to(nonce.to_owned());
    }

    /// Refuses another environment than the recorded one. Older releases record none. Internal.
    ///
    /// # Errors
    /// Returns an error if both are known and differ.
    #[doc(hidden)]
    pub fn check_environment(&self, now: Option<&str>) -> Result<(), CatalogError> {
        match (self.annotations().environment, now) {
            (Some(then), Some(now)) if then != now => Err(CatalogError::OtherEnvironment {
                then: then
                    .chars()
                    .filter(char::is_ascii_graphic)
                    .take(2 * SHOWN)
                    .collect(),
                now: now.into(),
            }),
            _ => Ok(()),
        }
    }

    /// Records the environment, unless another one is recorded and `replaces` is false. Internal.
    #[doc(hidden)]
    pub fn record_environment(&mut self, now: &str, replaces: bool) {
        self.annotate(|annotations| {
            if replaces || annotations.environment.is_none() {
                annotations.environment = Some(now.into());
            }
        });
    }

    /// Reads a stored text.
    ///
    /// # Errors
    /// When it is not a checkpoint of `sink_id` in a format that this version knows.
    pub fn parse(text: &str, sink_id: &str) -> Result<Self, CheckpointError> {
        /// Only the format is read first, so that the error can name a newer one.
        #[derive(Deserialize)]
        struct Versioned {
            format: u32,
        }
        if text.len() > MAX_BYTES {
            return Err(CheckpointError::TooLong(text.len()));
        }
        // Only the position of a syntax error is shown, because its text could quote the content.
        let unreadable = |e: serde_json::Error| {
            CheckpointError::Unreadable(format!("at line {}, column {}", e.line(), e.column()))
        };
        let Versioned { format } = serde_json::from_str(text).map_err(unreadable)?;
        if format > FORMAT {
            return Err(CheckpointError::NewerFormat { found: format });
        }
        if format == 0 {
            return Err(CheckpointError::Unreadable(
                "format 0 does not exist".into(),
            ));
        }
        let checkpoint: Self = serde_json::from_str(text).map_err(unreadable)?;
        if checkpoint.sink_id != sink_id {
            return Err(CheckpointError::OtherSink {
                found: checkpoint.sink_id.chars().take(SHOWN).collect(),
                expected: sink_id.into(),
            });
        }
        // Counting never gets this far, so the text was edited.
        if checkpoint.epoch >= COUNTER_END || checkpoint.generation >= COUNTER_END {
            return Err(CheckpointError::Unreadable(
                "its epoch or generation is out of range".into(),
            ));
        }
        // Ignoring them would turn off the checks of the environment and of the settings.
        if Annotations::parse(&checkpoint.nonce).is_err() {
            return Err(CheckpointError::Unreadable(
                "the annotations in its nonce are corrupt".into(),
            ));
        }
        if checkpoint.views.is_empty() {
            return Err(CheckpointError::Unreadable("it names no view".into()));
        }
        Ok(checkpoint)
    }
}

#[doc(hidden)]
impl Owner {
    /// The owner that a stored checkpoint names. Releases without owners drop it.
    pub fn of(checkpoint: &str) -> Option<Self> {
        Checkpoint::annotations_in(checkpoint).owner
    }
}

#[doc(hidden)]
impl ValueForm {
    /// The form that a checkpoint records.
    pub fn of(checkpoint: &Checkpoint) -> Self {
        Self::resolve(Some(checkpoint.annotations().has_typed_values()), true)
    }
}

mod frontier_text {
    use serde::{Deserialize, Deserializer, Serializer, de::Error};

    #[allow(
        clippy::ref_option,
        reason = "the signature that serde's `with` asks for"
    )]
    pub fn serialize<S: Serializer>(frontier: &Option<u64>, s: S) -> Result<S::Ok, S::Error> {
        match frontier {
            Some(frontier) => s.collect_str(frontier),
            None => s.serialize_none(),
        }
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(d: D) -> Result<Option<u64>, D::Error> {
        Option::<String>::deserialize(d)?
            .map(|text| text.parse().map_err(|_| D::Error::custom("not a frontier")))
            .transpose()
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use crate::types::Envelope;
    use proptest::prelude::*;

    fn any_checkpoint() -> impl Strategy<Value = Checkpoint> {
        let text = ".{0,12}";
        let view = (
            text,
            text,
            prop::option::of(text),
            any::<bool>(),
            prop::collection::vec((text, text), 0..4),
        )
            .prop_map(|(name, object, shard, is_diff, columns)| ViewIdentity {
                name,
                object,
                id: "u1".into(),
                shard,
                envelope: if is_diff {
                    Envelope::Diff
                } else {
                    Envelope::Upsert
                },
                key: columns.iter().map(|(name, _)| name.clone()).collect(),
                columns,
                needs_snapshot: false,
            });
        let counter = 0..COUNTER_END;
        (
            counter.clone(),
            counter,
            prop::option::of(any::<u64>()),
            "[^ ]{0,12}",
            prop::collection::vec(view, 1..3),
        )
            .prop_map(|(epoch, generation, frontier, nonce, views)| Checkpoint {
                format: 1,
                sink_id: "s".into(),
                epoch,
                nonce,
                generation,
                frontier,
                component: "sha256:0".into(),
                views,
            })
    }

    proptest! {
        #[test]
        fn any_text_is_read_or_refused_without_being_quoted(text in ".{0,400}") {
            if let Err(error) = Checkpoint::parse(&text, "s") {
                prop_assert!(error.to_string().len() < 300);
            }
        }

        #[test]
        fn what_is_written_is_read_and_written_again_as_the_same_text(written in any_checkpoint()) {
            let text = written.encode().unwrap();
            let read = Checkpoint::parse(&text, "s").unwrap();
            prop_assert_eq!(&read, &written);
            prop_assert_eq!(read.encode().unwrap(), text);
        }

        #[test]
        fn the_text_is_canonical_json(mut written in any_checkpoint(), format in 1..=FORMAT) {
            written.format = format;
            written.views[0].needs_snapshot = format == 2;
            written.nonce.extend('\0'..='\u{a0}');
            let canonical = serde_json_canonicalizer::to_string(&written).unwrap();
            prop_assert_eq!(written.encode().unwrap(), canonical);
        }

        /// One character is replaced or removed. The result is refused or has another meaning. It
        /// is never a second text with the same meaning that we could have written.
        #[test]
        fn an_edit_is_noticed(written in any_checkpoint(), at in any::<prop::sample::Index>(), to in prop::option::of(any::<char>())) {
            let text = written.encode().unwrap();
            let mut edited: Vec<char> = text.chars().collect();
            let at = at.index(edited.len());
            match to {
                Some(to) => edited[at] = to,
                None => { edited.remove(at); }
            }
            let edited: String = edited.into_iter().collect();
            if let Ok(read) = Checkpoint::parse(&edited, "s")
                && edited != text
            {
                prop_assert!(read != written || read.encode().unwrap() != edited);
            }
        }
    }
}

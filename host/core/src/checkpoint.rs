//! The checkpoint: one string in the target, which a sink stores unchanged and compares as a whole.
//! A sink that follows schema changes may read its `views` member, as `wit/README.md` describes.
//! The other members are internal to the host.
//!
//! The encoding is canonical JSON (RFC 8785), so that equal checkpoints are equal strings. All
//! formats are pinned by `conformance/fixtures/vectors/checkpoint.json`.

pub(crate) mod annotations;
pub(crate) mod binding;
mod component;
pub(crate) mod digest;
mod endpoints;
mod nonce;
mod pause;
pub(crate) mod settings;
pub(crate) mod target;

pub use crate::view_identity::ViewIdentity;
pub(crate) use annotations::Annotations;
pub(crate) use component::Component;
use mz_sink_message::{Message, command};
pub(crate) use nonce::LeaseMark;
pub use nonce::{CommandState, Nonce};
pub use pause::{PauseClock, StoredPause};
use serde::ser::SerializeMap as _;
use serde::{Deserialize, Serialize};

use crate::catalog::CatalogError;
use crate::owner::Owner;
use crate::typed::ValueForm;
use crate::types::Frontier;

/// The newest checkpoint format that this version reads. Each checkpoint is written in the oldest
/// format that can represent it, so that older versions can resume from most checkpoints. Format 2
/// added [`ViewIdentity::needs_snapshot`].
pub const FORMAT: u32 = 2;

/// The exclusive upper bound of epochs and generations. Larger JSON numbers are not exact.
const COUNTER_END: u64 = 1 << 53;

/// The maximum size of an encoded checkpoint, in bytes. Every target must be able to store this
/// much.
pub const MAX_BYTES: usize = 64 * 1024;

/// The maximum number of characters that an error message quotes from another sink's id.
const MAX_QUOTED_CHARS: usize = 64;

/// A sink's committed frontier, and the objects that it was reading.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Checkpoint {
    /// The version of the checkpoint format.
    pub format: u32,
    /// The id of the sink that owns the checkpoint.
    pub sink_id: String,
    /// The epoch of the worker that wrote the checkpoint.
    pub epoch: u64,
    /// The unique id of the write that stored the checkpoint, and the checkpoint's annotations.
    pub nonce: Nonce,
    /// The snapshot generation, incremented before the first row of each snapshot is written.
    /// Before the first commit, a worker increments it when it claims its epoch.
    pub generation: u64,
    /// The committed frontier: every earlier change is committed. `None` before the first commit.
    /// Encoded as a string, because JSON numbers are not exact beyond 2^53.
    #[serde(with = "frontier_text")]
    pub frontier: Option<Frontier>,
    /// The digest of the component that wrote the checkpoint.
    pub component: String,
    /// The identity of each subscribed view.
    pub views: Vec<ViewIdentity>,
}

/// A wrapper that serializes a checkpoint or its parts with sorted keys, which yields canonical
/// JSON (RFC 8785). A general-purpose canonicalizer would allocate and sort every object on each
/// commit.
struct Canonical<'a, T>(&'a T);

impl Serialize for Canonical<'_, Checkpoint> {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let checkpoint = self.0;
        let mut map = serializer.serialize_map(None)?;
        let needs_snapshot = checkpoint.views.iter().any(|view| view.needs_snapshot);
        map.serialize_entry("component", &checkpoint.component)?;
        map.serialize_entry("epoch", &checkpoint.epoch)?;
        map.serialize_entry("format", &if needs_snapshot { 2 } else { 1 })?;
        map.serialize_entry(
            "frontier",
            &checkpoint.frontier.map(|frontier| frontier.to_string()),
        )?;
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
        let view = self.0;
        let mut map = serializer.serialize_map(None)?;
        map.serialize_entry("columns", &view.columns)?;
        map.serialize_entry("envelope", &view.envelope)?;
        map.serialize_entry("id", &view.id)?;
        if view.joined > 0 {
            map.serialize_entry("joined", &view.joined)?;
        }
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

/// Why a stored checkpoint cannot be used. The error never contains the encoded checkpoint.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}", self.message())]
#[non_exhaustive]
pub enum CheckpointError {
    /// The checkpoint exceeds [`MAX_BYTES`]. Carries its size in bytes.
    TooLong(usize),
    /// The checkpoint is truncated, was edited, or was written by another program.
    Unreadable(String),
    /// The checkpoint was written by a newer version of the host, in an unknown format.
    NewerFormat {
        /// The format of the stored checkpoint.
        found: u32,
    },
    /// The checkpoint belongs to a different sink, so two deployments share one location.
    OtherSink {
        /// The sink id in the stored checkpoint.
        found: String,
        /// The configured sink id.
        expected: String,
    },
}

impl CheckpointError {
    /// Returns the error message with its remedy.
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

/// Fails if the view identities alone would exceed the checkpoint size limit. Without this check,
/// an added view would exceed the limit only after its whole snapshot had been read.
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
    /// Encodes the checkpoint as the canonical JSON string that the target stores.
    ///
    /// # Errors
    /// Returns [`CheckpointError::TooLong`] if the result exceeds [`MAX_BYTES`], as it can with
    /// many columns.
    pub fn encode(&self) -> Result<String, CheckpointError> {
        to_text(&Canonical(self))
    }

    /// Returns whether an operator command has taken over the sink and has not released it yet.
    pub fn is_held(&self) -> bool {
        self.nonce.command() == Some(CommandState::Held)
    }

    /// Returns whether an operator command wrote this checkpoint when it finished. Any worker may
    /// continue from such a checkpoint.
    pub fn is_released(&self) -> bool {
        matches!(
            self.nonce.command(),
            Some(CommandState::Released | CommandState::Repaired)
        )
    }

    /// Returns the id that identifies the history of `view` in the encoded checkpoint `text`. This
    /// is the view's storage shard, which stays the same when its definition is replaced, or its
    /// catalog id if no shard is recorded.
    pub fn origin(text: &str, view: &str) -> Option<String> {
        let checkpoint: Self = serde_json::from_str(text).ok()?;
        let view = checkpoint
            .views
            .into_iter()
            .find(|found| found.name == view)?;
        Some(view.shard.unwrap_or(view.id))
    }

    /// Returns the annotations in the nonce. They are empty if they are corrupt, which is safe
    /// because [`Self::parse`] refuses such a checkpoint.
    pub fn annotations(&self) -> &Annotations {
        self.nonce.annotations()
    }

    /// Returns the annotations of an encoded checkpoint. They are empty if `text` is corrupt.
    pub(crate) fn annotations_in(text: &str) -> Annotations {
        match serde_json::from_str::<Self>(text) {
            Ok(checkpoint) => checkpoint.nonce.into_annotations(),
            Err(_) => Annotations::default(),
        }
    }

    /// Edits the annotations. Any that this version does not know are dropped, because the edit
    /// could make them untrue.
    pub fn annotate(&mut self, change: impl FnOnce(&mut Annotations)) {
        let mut annotations = self.annotations().clone();
        change(&mut annotations);
        self.nonce = self.nonce.with_annotations(annotations);
    }

    /// Checks that `now` is the Materialize environment that the checkpoint records. Checkpoints of
    /// older releases record no environment, and always pass.
    ///
    /// # Errors
    /// Returns an error if both environments are known and differ.
    pub fn check_environment(&self, now: Option<&str>) -> Result<(), CatalogError> {
        match (self.annotations().environment.as_deref(), now) {
            (Some(then), Some(now)) if then != now => Err(CatalogError::OtherEnvironment {
                then: then
                    .chars()
                    .filter(char::is_ascii_graphic)
                    .take(2 * MAX_QUOTED_CHARS)
                    .collect(),
                now: now.into(),
            }),
            _ => Ok(()),
        }
    }

    /// Records the Materialize environment `now`. An already recorded environment is overwritten
    /// only if `replaces` is true.
    pub fn record_environment(&mut self, now: &str, replaces: bool) {
        self.annotate(|annotations| {
            if replaces || annotations.environment.is_none() {
                annotations.environment = Some(now.into());
            }
        });
    }

    /// Parses and validates a stored checkpoint.
    ///
    /// # Errors
    /// Returns an error if `text` is not a valid checkpoint of `sink_id` in a known format.
    pub fn parse(text: &str, sink_id: &str) -> Result<Self, CheckpointError> {
        /// The `format` field alone. It is parsed first, so that a newer format is reported as such
        /// and not as a syntax error.
        #[derive(Deserialize)]
        struct Versioned {
            format: u32,
        }
        if text.len() > MAX_BYTES {
            return Err(CheckpointError::TooLong(text.len()));
        }
        // Report only the position of a syntax error, because serde's message could quote the
        // content.
        let unreadable = |e: serde_json::Error| {
            CheckpointError::Unreadable(format!("at line {}, column {}", e.line(), e.column()))
        };
        let invalid = |why: &str| Err(CheckpointError::Unreadable(why.into()));
        let Versioned { format } = serde_json::from_str(text).map_err(unreadable)?;
        if format > FORMAT {
            return Err(CheckpointError::NewerFormat { found: format });
        }
        if format == 0 {
            return invalid("format 0 does not exist");
        }
        let checkpoint: Self = serde_json::from_str(text).map_err(unreadable)?;
        if checkpoint.sink_id != sink_id {
            return Err(CheckpointError::OtherSink {
                found: checkpoint.sink_id.chars().take(MAX_QUOTED_CHARS).collect(),
                expected: sink_id.into(),
            });
        }
        // The counters never get this high by incrementing, so the checkpoint must have been
        // edited.
        if checkpoint.epoch >= COUNTER_END || checkpoint.generation >= COUNTER_END {
            return invalid("its epoch or generation is out of range");
        }
        // Ignoring corrupt annotations would disable the checks of the environment and the
        // settings.
        if checkpoint.nonce.has_corrupt_annotations() {
            return invalid("the annotations in its nonce are corrupt");
        }
        if checkpoint.views.is_empty() {
            return invalid("it names no view");
        }
        Ok(checkpoint)
    }
}

impl Owner {
    /// Returns the owner recorded in an encoded checkpoint, or `None` if it has none. Older
    /// releases drop the owner when they rewrite a checkpoint.
    pub fn of(checkpoint: &str) -> Option<Self> {
        Checkpoint::annotations_in(checkpoint).owner
    }
}

impl ValueForm {
    /// Returns the value form (text or typed) that a checkpoint records.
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
                joined: columns.len() / 2,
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
                nonce: nonce.into(),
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
        fn encoding_and_parsing_round_trip(written in any_checkpoint()) {
            let text = written.encode().unwrap();
            let read = Checkpoint::parse(&text, "s").unwrap();
            prop_assert_eq!(&read, &written);
            prop_assert_eq!(read.encode().unwrap(), text);
        }

        #[test]
        fn the_text_is_canonical_json(mut written in any_checkpoint(), format in 1..=FORMAT) {
            written.format = format;
            written.views[0].needs_snapshot = format == 2;
            let escaped = String::from_iter('\0'..='\u{a0}');
            written.nonce = format!("{}{escaped}", written.nonce).into();
            let canonical = serde_json_canonicalizer::to_string(&written).unwrap();
            prop_assert_eq!(written.encode().unwrap(), canonical);
        }

        /// Replaces or removes one character of an encoded checkpoint. The result must either be
        /// refused, or be a checkpoint that can be stored and read again.
        #[test]
        fn an_edited_checkpoint_is_refused_or_round_trips(written in any_checkpoint(), at in any::<prop::sample::Index>(), to in prop::option::of(any::<char>())) {
            let text = written.encode().unwrap();
            let mut edited: Vec<char> = text.chars().collect();
            let at = at.index(edited.len());
            match to {
                Some(to) => edited[at] = to,
                None => { edited.remove(at); }
            }
            let edited: String = edited.into_iter().collect();
            if let Ok(read) = Checkpoint::parse(&edited, "s") {
                prop_assert_eq!(Checkpoint::parse(&read.encode().unwrap(), "s").unwrap(), read);
            }
        }
    }
}

//! The error of a comparison.

use std::{fmt, io};

use mz_sink_core::message::{Message, setting};
use mz_sink_core::release::StreamError;
use mz_sink_core::session::SessionError;
use mz_sink_core::types::Frontier;
use mz_sink_core::verify::PageError;

/// Why a target could not be compared. Contains no values.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum VerifyFailure {
    /// Materialize, the object or the sink.
    Session(#[from] SessionError),
    /// The stream of the view broke a rule.
    Stream(#[from] StreamError),
    /// There is nothing to compare.
    NothingCommitted,
    /// Not one of the configuration.
    NoView(String, String),
    /// The component does not export `read-back`.
    NotReadable,
    /// The target is not read back as the contract says.
    Page(#[from] PageError),
    /// The pages would never end.
    Endless,
    /// There is no time that both sides have.
    HistoryLost(Frontier),
    /// See [`super::VerifyLimits::max_view_bytes`]. Internal.
    #[doc(hidden)]
    TooLarge,
    /// The disk.
    Disk(#[from] io::Error),
}

impl VerifyFailure {
    /// The problem and the remedy as data. Internal.
    #[doc(hidden)]
    pub fn message(&self) -> Message {
        match self {
            Self::Session(error) => error.message(),
            Self::Stream(error) => Message::new(error),
            Self::NothingCommitted => Message::new("nothing is committed in the target yet")
                .advise_after(": ", "run the sink first"),
            Self::NoView(name, views) => {
                Message::new(format!("there is no view {name:?}; the views are: {views}"))
                    .advise("pass one of them")
            }
            Self::NotReadable => Message::new(
                "this sink cannot read its target back, so there is nothing to compare",
            )
            .advise("add `list` to the sink, or export `read-back` if it has the full interface"),
            Self::Page(error) => {
                Message::new(format!("the sink read back an invalid page: {error}"))
            }
            Self::Endless => Message::new(
                "the sink keeps reading back the same page, or returns far more rows than the view has",
            ),
            Self::HistoryLost(frontier) => Message::new(format!(
                "the view can no longer be read as of the committed frontier {frontier}, and the \
                 target differs from its current rows"
            ))
            .advise("start the sink, and try again while it runs"),
            Self::TooLarge => Message::new("the views are too large"),
            Self::Disk(error) => {
                Message::new(format!("rows could not be spilled to disk: {error}"))
                    .advise_with("check {}", [setting("buffer.dir")])
            }
        }
    }
}

impl fmt::Display for VerifyFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.message())
    }
}

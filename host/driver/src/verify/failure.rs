//! The error of a comparison.

use std::io;

use mz_sink_compare::PageError;
use mz_sink_core::release::StreamError;
use mz_sink_core::session::SessionError;
use mz_sink_core::types::Frontier;
use mz_sink_message::{Message, setting};

/// Why a target could not be compared with its views. Never contains row values.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
#[error("{}", self.message())]
pub enum VerifyFailure {
    /// The connection to Materialize, the object lookup or a call to the sink failed.
    Session(#[from] SessionError),
    /// The view's change stream violated the protocol.
    Stream(#[from] StreamError),
    /// The sink has not committed anything yet, so there is nothing to compare.
    NothingCommitted,
    /// The requested view is not configured. Holds the requested name and the list of configured
    /// names.
    NoView(String, String),
    /// The arguments of `explain` do not select a row.
    Request(Message),
    /// The component does not export `read-back`.
    NotReadable,
    /// The sink returned an invalid page of rows.
    Page(#[from] PageError),
    /// The sink repeats a page or returns far more rows than the view has, so reading would never
    /// end.
    Endless,
    /// The view is no longer readable at this committed frontier, so it cannot be compared with the
    /// target.
    HistoryLost(Frontier),
    /// The views or a shared target exceed [`super::VerifyLimits::max_view_bytes`].
    TooLarge,
    /// Rows could not be written to or read from temporary files.
    Disk(#[from] io::Error),
}

impl VerifyFailure {
    /// Returns the error message with its remedy.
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
            Self::Request(message) => message.clone(),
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

//! Reads the rows of a view that an operator has selected, with the diff envelope.

use mz_sink_core::chunk::Chunk;
use mz_sink_core::classify::ErrorClass;
use mz_sink_core::decode::{Decoded, Decoder, Fields};
use mz_sink_core::release::StreamError;
use mz_sink_core::session::{SessionConfig, SessionError};
use mz_sink_core::types::{Envelope, Frontier, Timestamp, View};
use mz_sink_message::Message;
use mz_sink_replay::resend::{decode_one, empty_chunk};

use crate::cursor::Consumer;

/// Returns `config` with the envelope that shows every row of a key, and both sides of an update.
pub(crate) fn with_diffs(config: &SessionConfig) -> SessionConfig {
    let mut config = config.clone();
    config.envelope = Envelope::Diff;
    config
}

/// Returns whether the server no longer has the timestamp at which a read starts.
pub(crate) fn is_history_lost(error: &SessionError) -> bool {
    matches!(error, SessionError::Server { class, .. } if *class == ErrorClass::HistoryLost)
}

/// Returns the message for an error that the filter may have caused. The server's own message ends
/// before its first quote, because the error may be logged and a filter has row values.
pub(crate) fn refusal(error: &SessionError) -> Option<Message> {
    let SessionError::Server {
        class: ErrorClass::Fatal | ErrorClass::StreamPoisoned,
        error,
    } = error
    else {
        return None;
    };
    let unquoted = error.message.split(['"', '\'']).next().unwrap_or_default();
    let cause = unquoted.trim_end_matches([' ', ':']);
    let problem = format!("Materialize cannot read these rows: {cause}");
    Some(Message::new(problem).advise("check that each value has the type of its column"))
}

/// Passes each change to a callback, as a chunk of one row.
pub(crate) struct Changes<'a, F> {
    view: &'a View,
    decoder: Option<Decoder>,
    row: Chunk,
    /// The stream's AS OF, once its first row has arrived.
    pub(crate) start: Option<Timestamp>,
    /// Every change below this frontier has arrived.
    pub(crate) progress: Frontier,
    visit: F,
}

impl<'a, F> Changes<'a, F> {
    pub(crate) fn new(view: &'a View, visit: F) -> Self {
        Self {
            view,
            decoder: None,
            row: empty_chunk(view),
            start: None,
            progress: 0,
            visit,
        }
    }

    /// Returns whether the snapshot and all changes below `end` have arrived.
    pub(crate) fn has_reached(&self, end: Frontier) -> bool {
        self.start.is_some_and(|start| start < self.progress) && end <= self.progress
    }
}

impl<E, F> Consumer for Changes<'_, F>
where
    E: From<SessionError> + From<StreamError>,
    F: FnMut(&Chunk) -> Result<(), E>,
{
    type Error = E;

    fn columns(&mut self, names: &[String], constant_time: Timestamp) -> Result<(), E> {
        let decoder = Decoder::new(self.view, Envelope::Diff, names).map_err(StreamError::from)?;
        self.decoder
            .insert(decoder)
            .set_constant_time(constant_time);
        Ok(())
    }

    fn row(&mut self, row: &impl Fields) -> Result<(), E> {
        let decoder = self.decoder.as_ref().ok_or(StreamError::NoStart)?;
        let Decoded::Progress(time) = decode_one(decoder, row, &mut self.row)? else {
            return (self.visit)(&self.row);
        };
        self.start.get_or_insert(time);
        self.progress = time;
        Ok(())
    }
}

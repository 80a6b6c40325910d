//! A running FETCH. Its rows come through the connection's tap if that works, as it does not for a Unix
//! socket. Everything else comes through tokio-postgres.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures::StreamExt as _;
use mz_sink_connect::{Lost, RowTap, not_connected};
use mz_sink_core::server_error::ServerError;
use tokio_postgres::{SimpleQueryMessage, SimpleQueryStream};

use crate::block::RowBlock;

pub(crate) struct Fetch {
    stream: Pin<Box<SimpleQueryStream>>,
    tap: RowTap,
    /// `None` until the columns are described.
    names: Option<Arc<Vec<String>>>,
    /// `DataRow` messages, of which those before `parsed` have been handed out.
    messages: Vec<u8>,
    parsed: usize,
    /// How it ended. It is kept here until the rows before the end have been handed out.
    ended: Option<Result<(), ServerError>>,
}

impl Fetch {
    /// `tap` must have selected the request of `stream` before that was sent.
    pub(crate) fn new(stream: SimpleQueryStream, tap: RowTap) -> Self {
        Self {
            stream: Box::pin(stream),
            tap,
            names: None,
            messages: Vec::new(),
            parsed: 0,
            ended: None,
        }
    }

    /// Replaces the rows of `block`. Returns whether the FETCH is complete.
    pub(crate) fn poll_block(
        &mut self,
        context: &mut Context<'_>,
        block: &mut RowBlock,
        lost: &Lost,
    ) -> Poll<Result<bool, ServerError>> {
        block.clear(self.names.clone().unwrap_or_default());
        // All rows are in the tap before the end is in the stream, so this comes first.
        while self.ended.is_none()
            && !block.is_full()
            && let Poll::Ready(message) = self.stream.poll_next_unpin(context)
        {
            match message {
                None => self.ended = Some(Ok(())),
                Some(Err(error)) => self.ended = Some(Err(lost.explain(&error))),
                Some(Ok(SimpleQueryMessage::RowDescription(columns))) => {
                    let names = columns.iter().map(|column| column.name().to_owned());
                    block.clear(self.names.insert(Arc::new(names.collect())).clone());
                }
                Some(Ok(SimpleQueryMessage::Row(row))) => {
                    self.ended = block
                        .push_row(&row)
                        .err()
                        .map(|error| Err(lost.explain(&error)));
                }
                Some(Ok(_)) => {}
            }
        }
        if self.names.is_some() {
            self.fill(context, block)?;
        }
        match &self.ended {
            _ if block.is_full() => Poll::Ready(Ok(false)),
            Some(Ok(())) => Poll::Ready(Ok(true)),
            _ if !block.is_empty() => Poll::Ready(Ok(false)),
            Some(Err(error)) => Poll::Ready(Err(error.clone())),
            None => Poll::Pending,
        }
    }

    /// Moves the next rows that have arrived into `block`.
    fn fill(&mut self, context: &Context<'_>, block: &mut RowBlock) -> Result<(), ServerError> {
        loop {
            self.parsed = block
                .take_messages(&mut self.messages, self.parsed)
                .ok_or_else(malformed)?;
            if block.is_full() {
                break;
            }
            self.messages.drain(..std::mem::take(&mut self.parsed));
            // Further rows would be copied into this block, whereas the next one can keep their buffer.
            // After the end, all must be taken before the FETCH counts as complete.
            if (self.ended.is_none() && !block.is_empty())
                || self.tap.poll_take(context, &mut self.messages).is_pending()
            {
                break;
            }
        }
        Ok(())
    }
}

impl Drop for Fetch {
    fn drop(&mut self) {
        self.tap.select(None);
    }
}

fn malformed() -> ServerError {
    not_connected("the server sent a malformed row".into())
}

//! Tests fencing with a second instance beside the worker. It must see the stored checkpoint, and
//! must fail to replace it with a wrong `expected`.

use std::sync::Arc;

use mz_sink_core::batch::{BatchInfo, BatchRows, PullError, SinkError};
use mz_sink_core::checkpoint::Checkpoint;
use mz_sink_core::chunk::Chunk;
use mz_sink_core::session::SessionError;
use mz_sink_core::types::Guarantee;
use mz_sink_driver::Sink as _;

use super::{Problem, Run, Target};
use crate::rules::{COMPARE, COMPARE_ALL, READ_AGAIN, Rule};
use crate::watched::{shown, told};

/// A batch without rows.
struct NoRows(BatchInfo);

impl BatchRows for NoRows {
    fn info(&self) -> &BatchInfo {
        &self.0
    }

    fn next(&mut self, _: usize) -> Result<Option<(u64, Arc<Chunk>)>, PullError> {
        Ok(None)
    }

    fn rewind(&mut self) {}

    fn reject(&mut self, _: u64, _: &str, _: &str) -> Result<u64, PullError> {
        Err(PullError::Limit("this batch has no rows".into()))
    }
}

/// A wrong `expected` checkpoint.
struct Forged {
    /// Describes it, to follow "a write with" in a message.
    about: &'static str,
    /// The rule that a sink breaks if it does not refuse this checkpoint.
    rule: &'static Rule,
    text: Option<String>,
}

impl<T: Target> Run<'_, T> {
    /// Whether the sink keeps its checkpoint in the target.
    fn stores(&self) -> bool {
        self.target.facts().guarantee != Guarantee::AtLeastOnce && !self.target.is_leased()
    }

    /// Opens the second instance.
    pub(super) async fn open_bystander(&mut self) -> Result<(), Problem> {
        if self.stores() {
            self.record
                .note("-- another instance opens, and stays open");
            let views = self.views().await?;
            let mut sink = self.instance(None)?;
            let opened = sink.open(&views).await;
            opened.map_err(|error| Problem::Ended(SessionError::of_sink("open", error)))?;
            self.bystander = Some(sink);
        }
        Ok(())
    }

    /// Makes the second instance read the checkpoint, and then write with wrong ones.
    pub(super) async fn intrude(&mut self) -> Result<(), Problem> {
        let (views, stored) = match self.stores() {
            true => (self.views().await?, self.stored().await?),
            false => return Ok(()),
        };
        let Some(mut sink) = self.bystander.take() else {
            return Ok(());
        };
        self.record
            .note("-- the other instance reads the checkpoint, and writes with wrong ones");
        let sink_id = self.config.sink_id.clone();
        let remembered = |call: &str, found: Option<&str>| {
            let found = shown(found, &sink_id);
            let stored = shown(stored.as_deref(), &sink_id);
            let what = format!("another worker stored {stored}, but `{call}` returned {found}");
            Problem::breaks(&READ_AGAIN, &what)
        };
        let failed = |call| move |error| Problem::Ended(SessionError::of_sink(call, error));
        let read = sink.checkpoint().await.map_err(failed("checkpoint"))?;
        if read != stored {
            return Err(remembered("checkpoint", read.as_deref()));
        }
        let read = sink.open(&views).await.map_err(failed("open"))?;
        if read != stored {
            return Err(remembered("open", read.as_deref()));
        }
        let Some(text) = &stored else { return Ok(()) };
        let found = Checkpoint::parse(text, &sink_id);
        let found = found.map_err(|error| Problem::Checkpoint(error.to_string()))?;
        for (attempt, Forged { about, rule, text }) in forged(&found).into_iter().enumerate() {
            let next = Checkpoint {
                nonce: format!("{}{attempt}", found.nonce).into(),
                ..found.clone()
            };
            let rows = Box::new(NoRows(BatchInfo::nothing(&next)));
            let next = next.encode().unwrap_or_default();
            let what = match self.unless_stuck(sink.write(rows, text, next)).await? {
                Err(SinkError::Conflict(read)) if read == stored => continue,
                Err(SinkError::Conflict(read)) => format!(
                    "a write with {about} returned a conflict with {}, but the target stores {}",
                    shown(read.as_deref(), &sink_id),
                    shown(stored.as_deref(), &sink_id)
                ),
                Ok(()) => format!("a write with {about} succeeded"),
                Err(error) => format!(
                    "a write with {about} returned {} instead of `conflict`",
                    told(&error, &sink_id)
                ),
            };
            return Err(Problem::breaks(rule, &what));
        }
        sink.close().await;
        Ok(())
    }
}

/// Wrong checkpoints, starting with those that differ most from `stored`.
fn forged(stored: &Checkpoint) -> Vec<Forged> {
    let text = |checkpoint: Checkpoint| checkpoint.encode().ok();
    let mut last = stored.clone();
    if let Some((name, _)) = last.views.iter_mut().flat_map(|v| &mut v.columns).last() {
        name.push('_');
    }
    vec![
        Forged {
            about: "no checkpoint as `expected`",
            rule: &COMPARE,
            text: None,
        },
        Forged {
            about: "an arbitrary string as `expected`",
            rule: &COMPARE,
            text: Some("another checkpoint".into()),
        },
        Forged {
            about: "the checkpoint of another epoch as `expected`",
            rule: &COMPARE_ALL,
            text: text(Checkpoint {
                epoch: stored.epoch + 1,
                ..stored.clone()
            }),
        },
        Forged {
            about: "an `expected` that differs only in its nonce",
            rule: &COMPARE_ALL,
            text: text(Checkpoint {
                nonce: String::from_iter(stored.nonce.as_str().chars().rev()).into(),
                ..stored.clone()
            }),
        },
        Forged {
            about: "an `expected` that differs only near its end",
            rule: &COMPARE_ALL,
            text: text(last),
        },
    ]
}

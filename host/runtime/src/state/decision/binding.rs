//! Derives the receiver and the query that the next claim records in the checkpoint.

use mz_sink_core::owner::{QueryNames, Receiver};
use serde_json::json;

use crate::state::address::digest;
use crate::state::facts::Facts;
use crate::state::record::Record;

impl Facts {
    pub(super) fn receiver(&self) -> Option<Receiver> {
        let sink = &self.sink;
        if !sink.sends_events {
            return None;
        }
        Some(Receiver {
            digest: sink.receiver?,
            is_from_flag: sink
                .overrides
                .is_some_and(|overrides| overrides.receiver != sink.receiver),
        })
    }

    pub(super) fn overrides_receiver(&self, recorded: Option<Receiver>, record: &Record) -> bool {
        let now = self.receiver().filter(|receiver| receiver.is_from_flag);
        let Some((now, file)) = now.zip(
            self.sink
                .overrides
                .filter(|overrides| !overrides.has_sink_id),
        ) else {
            return false;
        };
        match recorded {
            Some(then) => {
                then.digest != now.digest
                    && (!then.is_from_flag || Some(then.digest) == file.receiver)
            }
            // A checkpoint from an older release records no receiver. Compare the configuration
            // file's target with the one in this machine's record instead.
            None => self.claimed().is_some() && record.target == Some(file.target),
        }
    }

    pub(super) fn query_names(&self, recorded: Option<QueryNames>) -> Option<QueryNames> {
        let text = self.sink.query?;
        // `inputs` is empty while an object that the query reads is missing. Keep the recorded
        // digests in that case.
        if self.origin.inputs.is_empty() {
            return recorded;
        }
        let inputs = digest(&json!(self.origin.inputs).to_string());
        Some(QueryNames { text, inputs })
    }
}

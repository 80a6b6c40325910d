//! Opens the sink, and passes each batch from changes to requests.

use std::collections::BTreeMap;

use mz_sink_guest::event_format::EventFormat;
use mz_sink_guest::{
    Batch, Clock, Context, Description, Envelope, Guarantee, Http, JsonRow, Log, Op, PullError,
    Result, Sink, json_rows,
};

use crate::change::Change;
use crate::config::{Config, DeleteOverrides, RequestPer, Selection};
use crate::delivery::Delivery;
use crate::endpoint::{Endpoint, Event};
use crate::group::{Grouper, WINDOW_BYTES, last_of_each_key};
use crate::progress::Progress;

/// Small, because the host ends a call that pulls no rows for `limits.idle_timeout`, and the changes
/// of one key are sent one after another.
const PULL_BYTES: u32 = 64 << 10;

/// The webhook sink.
pub struct Webhook<H> {
    host: H,
    context: Context<Config>,
    endpoint: Endpoint,
    /// Present if `[sink.delete]` is.
    delete_endpoint: Option<Endpoint>,
    progress: Progress,
}

impl<H: Http + Clock + Log> Sink for Webhook<H> {
    type Host = H;
    type Config = Config;

    fn describe() -> Description {
        Description {
            name: "webhook".into(),
            version: env!("CARGO_PKG_VERSION").into(),
            guarantee: Guarantee::AtLeastOnce,
            envelope: Envelope::Upsert,
            netted: false,
        }
    }

    fn open(host: H, mut context: Context<Config>) -> Result<(Self, Option<String>)> {
        context.views = context.config.event_format.own_views(context.views)?;
        let config = &context.config;
        config.validate(&context.views)?;
        let endpoint = Endpoint::new("sink", config, &DeleteOverrides::default())?;
        let delete_endpoint = config
            .delete
            .as_ref()
            .map(|overrides| Endpoint::new("sink.delete", config, overrides))
            .transpose()?;
        for view in &context.views {
            endpoint.check_templates(view, Op::Put, false, &host)?;
            if config.deletes == Selection::Ignore {
                continue;
            }
            let deletes = delete_endpoint.as_ref().unwrap_or(&endpoint);
            let key_only = !view.key.is_empty()
                && config.source_envelope.as_deref() != Some("diff")
                && config.event_format == EventFormat::Plain;
            if key_only {
                deletes.check_deletion_url(view, &host)?;
            }
            deletes.check_templates(view, Op::Delete, key_only, &host)?;
        }
        let sink = Self {
            host,
            context,
            endpoint,
            delete_endpoint,
            progress: Progress::default(),
        };
        Ok((sink, None))
    }

    fn checkpoint(&mut self) -> Result<Option<String>> {
        Ok(None)
    }

    fn write<B: Batch>(&mut self, batch: &mut B, _: Option<&str>, _: &str) -> Result {
        let Context { config, views, .. } = &self.context;
        let snapshots = batch.info().snapshot_of;
        // A later snapshot stands for changes that were never sent, so it cannot be ignored.
        let ignores_snapshot =
            config.snapshot == Selection::Ignore && batch.info().committed.is_none();
        let resyncs: Vec<_> = (0..views.len()).map(|view| batch.is_resync(view)).collect();
        let change_of = |row: &JsonRow, id| {
            let view = views
                .get(row.view)
                .ok_or_else(|| PullError::Malformed("a row has an unknown view".into()))?;
            let is_snapshot = snapshots.contains(&(row.view as u32));
            Change::new(row, id, &self.context, view, is_snapshot, resyncs[row.view])
        };
        let is_ignored = |change: &Change| {
            (change.is_snapshot && ignores_snapshot)
                || (change.op == Op::Delete && config.deletes == Selection::Ignore)
        };
        let per_key = config.request_per == RequestPer::Key;
        let pull_bytes = if per_key { WINDOW_BYTES } else { PULL_BYTES };
        let mut delivery = Delivery::new(&self.host, config, batch, &resyncs, &mut self.progress);
        let mut grouper = Grouper::default();
        let mut counts = BTreeMap::new();
        while let Some(rows) = delivery.batch.next_json(pull_bytes)? {
            let mut changes = Vec::new();
            for row in json_rows(&rows)? {
                let count = counts.entry(row.view).or_insert(0);
                let id = (row.view, std::mem::replace(count, *count + 1));
                // Settled events still determine which others share a request.
                if config.request_per == RequestPer::Batch || !delivery.progress.is_settled(id) {
                    changes.push(change_of(&row, id)?);
                }
            }
            if per_key {
                changes = last_of_each_key(changes, delivery.progress)?;
            }
            for change in changes {
                if is_ignored(&change) {
                    delivery.batch.acknowledge(change.position, 1);
                    continue;
                }
                let endpoint = match &self.delete_endpoint {
                    Some(endpoint) if change.op == Op::Delete => endpoint,
                    _ => &self.endpoint,
                };
                match endpoint.event_text(&change, &self.host) {
                    Ok(text) => delivery.send(grouper.push(
                        Event {
                            change,
                            endpoint,
                            text,
                        },
                        config,
                    ))?,
                    Err(rejection) => delivery.reject(&change, &rejection)?,
                }
            }
        }
        delivery.send(grouper.take())?;
        delivery.finish()
    }
}

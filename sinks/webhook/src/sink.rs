//! Opens the sink, and passes each batch from changes to requests.

use std::rc::Rc;

use mz_sink_guest::delivery::{Delivery, EventReader, Progress};
use mz_sink_guest::event_format::EventFormat;
use mz_sink_guest::{
    Batch, Clock, Context, Description, Http, Level, Log, Op, Result, Sink, typed_rows,
};

use crate::change::Change;
use crate::config::{Config, DeleteOverrides, RequestPer, Selection};
use crate::endpoint::{Endpoint, Event};
use crate::group::{Grouper, WINDOW_BYTES, last_of_each_key};
use crate::layout::Layout;
use crate::responses;
use crate::transport::WebhookTransport;
use crate::when::When;

/// Small, because the host ends a call that pulls no rows for `limits.idle_timeout`, and the changes
/// of one key are sent one after another.
const PULL_BYTES: u32 = 64 << 10;

/// The webhook sink.
pub struct Webhook<H> {
    host: H,
    context: Context<Config>,
    /// One for each view.
    layouts: Vec<Rc<Layout>>,
    endpoint: Endpoint,
    /// Present if `[sink.delete]` is.
    delete_endpoint: Option<Endpoint>,
    when: Option<When>,
    progress: Progress,
}

impl<H: Http + Clock + Log> Sink for Webhook<H> {
    type Host = H;
    type Config = Config;

    fn describe() -> Description {
        Description::of_events("webhook", env!("CARGO_PKG_VERSION"))
    }

    fn open(host: H, mut context: Context<Config>) -> Result<(Self, Option<String>)> {
        context.views = context.config.event_format.own_views(context.views)?;
        let config = &context.config;
        config.validate(&context.views)?;
        let mut views = context.views.iter();
        let is_typed = views.any(|view| {
            view.columns
                .iter()
                .any(|column| view.value_type(column).is_some())
        });
        let endpoint = Endpoint::new("sink", config, &DeleteOverrides::default(), is_typed)?;
        let delete_endpoint = config
            .delete
            .as_ref()
            .map(|overrides| Endpoint::new("sink.delete", config, overrides, is_typed))
            .transpose()?;
        for endpoint in [&endpoint].into_iter().chain(&delete_endpoint) {
            endpoint.check_comparisons(&context.views, &host)?;
        }
        let when = (config.when.as_ref())
            .map(|source| When::new(source, &context.views, config.event_format, &host))
            .transpose()?;
        for view in &context.views {
            endpoint.check_templates(view, Op::Put, false, &host)?;
            let omits_deletions = when.iter().any(|when| when.omits_deletions(view, &host));
            if config.deletes == Selection::Ignore || omits_deletions {
                continue;
            }
            let deletes = delete_endpoint.as_ref().unwrap_or(&endpoint);
            let key_only = !view.key.is_empty()
                && config.source_envelope.as_deref() != Some("diff")
                && config.event_format == EventFormat::Plain;
            if key_only {
                deletes.check_deletions(view, &host)?;
                (when.iter()).try_for_each(|when| when.check_deletions(view, &host))?;
            }
            deletes.check_templates(view, Op::Delete, key_only, &host)?;
        }
        let requested = responses::requested_rejections(config).join(" ");
        if !requested.is_empty() {
            let fields = [("mz:requested-rejections", requested.as_str())];
            host.log(Level::Debug, "refused events become dead letters", &fields);
        }
        let layout = |view| Rc::new(Layout::new(&context.sink_id, view));
        let sink = Self {
            host,
            layouts: context.views.iter().map(layout).collect(),
            context,
            endpoint,
            delete_endpoint,
            when,
            progress: Progress::default(),
        };
        Ok((sink, None))
    }

    fn checkpoint(&mut self) -> Result<Option<String>> {
        Ok(None)
    }

    fn write<B: Batch>(&mut self, batch: &mut B, expected: Option<&str>, next: &str) -> Result {
        let config = &self.context.config;
        let format = config.event_format;
        let checkpoints = (expected, next);
        let mut reader =
            EventReader::new(&self.context, batch, checkpoints, format, config.snapshot);
        let is_ignored = |change: &Change| {
            change.is_ignored || (change.op == Op::Delete && config.deletes == Selection::Ignore)
        };
        let per_key = config.request_per == RequestPer::Key;
        let pull_bytes = if per_key { WINDOW_BYTES } else { PULL_BYTES };
        let transport = WebhookTransport::new(&self.host, config, batch.info());
        let mut delivery = Delivery::new(&self.host, transport, batch, &reader, &mut self.progress);
        let mut grouper = Grouper::default();
        while let Some(rows) = delivery.batch.next_json(pull_bytes)? {
            let rows = typed_rows(&rows)?;
            let mut changes = Vec::with_capacity(rows.len());
            for row in rows {
                let id = reader.next_id(&row)?;
                // Settled events still determine which others share a request.
                if config.request_per != RequestPer::Batch && delivery.progress.is_settled(id) {
                    continue;
                }
                let mut change = Change::new(&row, id, &self.layouts, &reader)?;
                if let Some(when) = self.when.as_ref()
                    && !is_ignored(&change)
                {
                    match when.holds(&change, &self.host) {
                        Ok(holds) => change.is_ignored = !holds,
                        Err(rejection) => {
                            delivery.reject(id, change.position, &rejection)?;
                            continue;
                        }
                    }
                }
                changes.push(change);
            }
            if per_key {
                changes = last_of_each_key(changes, delivery.progress)?;
            }
            for change in changes {
                if is_ignored(&change) {
                    let key = &change.correlation_key;
                    delivery.omit(key, change.position, grouper.last_of(key));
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
                    Err(rejection) => delivery.reject(change.id, change.position, &rejection)?,
                }
            }
        }
        delivery.send(grouper.take())?;
        delivery.finish()
    }
}

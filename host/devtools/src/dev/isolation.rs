//! Keeps a `dev` session away from the data and state of the deployed sink, by the rules of `test`.

use std::path::Path;
use std::sync::Arc;

use mz_sink_config::{CheckpointStore, Config, LedgerStore};
use mz_sink_core::batch::SinkError;
use mz_sink_core::session::SessionError;
use mz_sink_core::steer::Operator;
use mz_sink_core::types::{Guarantee, View};
use mz_sink_driver::{ReadBack as _, Sink as _, look_up};
use mz_sink_message::Message;
use mz_sink_runtime::{Deployment, Failure, random_seed};

use crate::hooks;
use crate::read_back::{ReadableSink, Reader};

/// Gives the session its own sink id and its own files in `folder`. In a real target, it also gets its own
/// view names, from which sinks derive table names.
pub fn isolate(config: &mut Config, run: &str, folder: &Path) {
    config.sink_id = format!("{:.100}-{run}", config.sink_id);
    if let Some(connection) = config.checkpoint.connection() {
        // Otherwise the sink would gain access to it.
        config.postgres.remove(connection);
    }
    if let Some(store) = config.dead_letter.store.take() {
        config.postgres.remove(&store.connection);
        config.dead_letter.path.get_or_insert_default();
    }
    let ledger = LedgerStore::File(folder.join("ledger"));
    if let Some(LedgerStore::Postgres(connection)) = config.ledger.store.replace(ledger) {
        config.postgres.remove(&connection);
    }
    if let Some(store) = &mut config.checkpoint.store {
        *store = CheckpointStore::File(folder.join("checkpoint"));
    }
    if let Some(path) = &mut config.dead_letter.path {
        *path = folder.join("dead-letters.jsonl");
    }
    config.buffer.dir = Some(folder.to_owned());
    config.provenance.state_directory = Some(folder.join("state"));
    if has_real_target(config) {
        let mut views = config.source.views();
        for view in &mut views {
            let own = view.object.label().rsplit('.').next().unwrap_or_default();
            let name = view.name.as_deref().unwrap_or(own.trim_matches('"'));
            view.name = Some(format!("{run}_{name}"));
        }
        config.source.set_views(views);
    }
}

/// Whether the sink can reach anything but emulators.
pub fn has_real_target(config: &Config) -> bool {
    let has_real_http = !config.emulates_target() && !config.grants.http.is_empty();
    has_real_http || !config.postgres.is_empty() || config.capability_names().next().is_some()
}

/// The views as the sink gets them.
pub async fn views(deployment: &Deployment) -> Result<Vec<View>, SessionError> {
    let mut source = deployment.source();
    let session = deployment.session();
    let names = deployment.spec().object_names()?;
    Ok(look_up::views(&mut source, &names, &session).await?.1)
}

/// Runs `test.prepare`, and refuses a target that has a checkpoint or rows.
pub async fn claim(deployment: &Deployment, views: &[View]) -> Result<(), Failure> {
    let test = &deployment.config.test;
    if let Some(command) = &test.prepare {
        let prepared = hooks::run_with_views(command, views).await;
        prepared.map_err(|error| Failure::usage("target", format!("test.prepare: {error}")))?;
    }
    let mut sink = readable(deployment)?;
    let checked = check_unused(&mut sink, views, deployment.inspection.guarantee).await;
    sink.close().await;
    checked.map_err(|reason| {
        // A sink reports an unknown view only in its own words.
        let said = reason.to_string();
        let setting = per_view_settings(&deployment.config, views)
            .find(|name| said.contains(&format!("sink.{name}")));
        let message = match setting {
            Some(name) => reason
                .append(format!(
                    ". `dev` renames the views to avoid touching deployed data, so sink.{name} \
                     does not apply to them"
                ))
                .advise(format!("Add `{name} = {{}}` to [test.sink]")),
            None => reason.append(". `dev` wrote no rows to it").advise(
                "Give it its own location, with {{run}} in a setting of [test.sink], or use an \
                 emulator with --target",
            ),
        };
        Failure::usage("target", message)
    })
}

/// The tables in `[sink]` that have an entry under the name that a view had before [`isolate`].
fn per_view_settings<'a>(
    config: &'a Config,
    views: &'a [View],
) -> impl Iterator<Item = &'a String> {
    let settings = config.sink.as_object().into_iter().flatten();
    settings.filter_map(|(setting, value)| {
        let mut names = views.iter().filter_map(|view| view.name.split_once('_'));
        names
            .any(|(_, name)| value.get(name).is_some())
            .then_some(setting)
    })
}

/// A new instance of the sink, for reading its target.
pub(super) fn readable(deployment: &Deployment) -> Result<ReadableSink, Failure> {
    let command = deployment.config.test.read.clone();
    // Only the number of rows matters here.
    let reader = command.map_or_else(
        || Reader::Sink(Arc::default()),
        |command| Reader::Command {
            command,
            is_typed: false,
        },
    );
    Ok(ReadableSink::new(deployment.sink()?.sink, reader))
}

async fn check_unused(
    sink: &mut ReadableSink,
    views: &[View],
    guarantee: Guarantee,
) -> Result<(), Message> {
    let failed = |call, error| match error {
        // The sink advises freeing the name, which the deployed sink's readers use.
        SinkError::Permanent(failure) if failure.code.ends_with("-taken") => Message::new(format!(
            "the target is in use by another sink ({})",
            failure.code
        )),
        error => SessionError::of_sink(call, error).message(),
    };
    let stored = sink
        .open(views)
        .await
        .map_err(|error| failed("open", error))?;
    if stored.is_some() {
        return Err(Message::new(
            "the target is in use: it already has a checkpoint",
        ));
    }
    if guarantee == Guarantee::AtLeastOnce {
        return Ok(());
    }
    for (view, index) in views.iter().zip(0..) {
        let page = sink
            .rows(index, None, 1)
            .await
            .map_err(|error| failed("read-back", error))?;
        let page = page.ok_or_else(|| {
            Message::new("the target may be in use, and the sink cannot read it")
                .advise_after(": ", "add `list` or export `read-back`, or set `test.read`")
        })?;
        if mz_sink_compare::count(&page.rows) != Ok(0) {
            return Err(Message::new(format!(
                "the target is in use: it has rows of {:?}",
                view.name
            )));
        }
    }
    Ok(())
}

/// Removes what the session wrote to a claimed target. Returns whether that was possible.
pub async fn release(deployment: &Deployment, views: &[View]) -> Result<bool, Failure> {
    let mut source = deployment.source();
    let mut sink = deployment.sink()?;
    let operator = Operator {
        command: random_seed(),
        beyond: 1 << 32,
    };
    // Events cannot be taken back.
    let is_retired = deployment.inspection.guarantee != Guarantee::AtLeastOnce
        && matches!(
            mz_sink_driver::retire(
                &mut source,
                &mut sink,
                &deployment.session(),
                operator,
                false
            )
            .await,
            Ok(true)
        );
    let is_clean = match &deployment.config.test.clean {
        Some(command) => hooks::run_with_views(command, views).await.is_ok(),
        None => false,
    };
    Ok((is_retired && !deployment.shares_target()) || is_clean)
}

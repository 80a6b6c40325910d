//! Snapshots of indices, which are kept in memory.

use serde_json::{Value, json};

use crate::api::{Reply, Request};
use crate::cluster::{Indices, locked};
use crate::error::{Refusal, Result};
use crate::names::{Wildcards, resolve};

/// Handles the paths below `/_snapshot/{repository}`.
pub(crate) fn handle(request: &mut Request<'_>, repository: &str, path: &[&str]) -> Result<Reply> {
    request.parameters.ignore(&["wait_for_completion"]);
    request.finish()?;
    let body = request.object()?;
    let expression = body
        .get("indices")
        .and_then(Value::as_str)
        .unwrap_or("_all");
    let copy = |indices: &Indices| -> Result<Indices> {
        let targets = resolve(indices, expression, Wildcards::All)?.into_iter();
        Ok(targets
            .map(|target| (target.index.name.clone(), target.index.copy()))
            .collect())
    };
    let missing = |kind| Refusal::new(404, kind, format!("[{repository}] missing"));
    let cluster = &request.service.cluster;
    let mut repositories = locked(&cluster.repositories);
    match (request.call.method, path) {
        ("PUT", []) => {
            repositories.entry(repository.into()).or_default();
        }
        ("PUT", [name]) => {
            let snapshots = repositories.get_mut(repository);
            let snapshots = snapshots.ok_or_else(|| missing("repository_missing_exception"))?;
            snapshots.insert((*name).into(), copy(&cluster.read())?);
        }
        ("POST", [name, "_restore"]) => {
            let snapshot = repositories
                .get(repository)
                .and_then(|snapshots| snapshots.get(*name));
            let snapshot = snapshot.ok_or_else(|| missing("snapshot_missing_exception"))?;
            restore(&mut cluster.write(), copy(snapshot)?)?;
        }
        _ => return Err(Refusal::unsupported("this snapshot request")),
    }
    Ok((200, json!({ "acknowledged": true })))
}

fn restore(indices: &mut Indices, restored: Indices) -> Result<()> {
    let is_open = |name: &&String| indices.get(*name).is_some_and(|index| !index.is_closed);
    if let Some(name) = restored.keys().find(is_open) {
        let reason = format!(
            "cannot restore index [{name}] because an open index with same name already exists in \
             the cluster"
        );
        return Err(Refusal::new(500, "snapshot_restore_exception", reason));
    }
    for (name, mut index) in restored {
        if let Some(closed) = indices.remove(&name) {
            index.history_uuid = Some(std::mem::replace(&mut index.uuid, closed.uuid));
        }
        index.refresh();
        indices.insert(name, index);
    }
    Ok(())
}

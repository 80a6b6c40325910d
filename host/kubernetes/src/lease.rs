//! Renews this pod's Lease.

use std::time::Duration;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::MicroTime;
use k8s_openapi::jiff::Timestamp;
use serde_json::json;
use tokio::sync::watch;

use crate::api::{ApiServer, MEMBER_LABEL};
use crate::membership::renew_interval;

/// Marks the Lease of a pod that is handing over its sinks before it exits.
pub const DRAINING_ANNOTATION: &str = "sink.materialize.com/draining";

/// What this pod tells the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Presence {
    /// It has no Lease yet.
    Starting,
    Active,
    Draining,
}

/// Renews the Lease until the sender of `presence` is dropped, and then deletes it.
pub async fn hold(
    api: ApiServer,
    pod: String,
    duration: Duration,
    mut presence: watch::Receiver<Presence>,
) {
    if presence.changed().await.is_err() {
        return;
    }
    let mut is_failing = false;
    loop {
        let is_draining = *presence.borrow_and_update() == Presence::Draining;
        let lease = json!({
            "apiVersion": "coordination.k8s.io/v1",
            "kind": "Lease",
            "metadata": {
                "name": pod,
                "labels": { MEMBER_LABEL: "true" },
                "annotations": { DRAINING_ANNOTATION: is_draining.to_string() },
            },
            "spec": {
                "holderIdentity": pod,
                "leaseDurationSeconds": duration.as_secs(),
                "renewTime": MicroTime(Timestamp::now()),
            },
        });
        let renewed = api.apply_lease(&pod, lease).await;
        match &renewed {
            Ok(()) if is_failing => tracing::info!("Lease renewal has recovered"),
            Err(error) if !is_failing => {
                tracing::warn!("cannot renew the Lease, but running sinks continue: {error}");
            }
            _ => {}
        }
        is_failing = renewed.is_err();
        let changed = tokio::time::timeout(renew_interval(duration), presence.changed()).await;
        if matches!(changed, Ok(Err(_))) {
            break;
        }
    }
    if let Err(error) = api.delete_lease(&pod, None).await {
        tracing::warn!("cannot delete the Lease, so it is left to expire: {error}");
    }
}

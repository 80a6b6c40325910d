//! What happens to a sink when its only pod is drained, killed or removed.

use e2e::kubernetes::{NAMESPACE, Pod, eventually, ready};
use serde_json::{Value, json};

use super::resources::Fixture;

const WAITING: &str = "for a successor";

impl Fixture<'_> {
    pub async fn a_lone_pod_waits_for_its_successor(&self, first: Pod) -> Pod {
        first.host.terminate().unwrap();
        let waits = async || {
            let log = first.host.output();
            Ok(log.contains(WAITING).then_some(()).ok_or(log))
        };
        eventually(waits).await.unwrap();
        self.delivers(7).await;
        let mut second = self.cluster.start_pod("second").await.unwrap();
        second.ready().await.unwrap();
        let ended = first.host.end(e2e::PATIENCE).await.unwrap();
        assert_eq!(ended.code, Some(0), "{}", ended.output);
        self.delivers(8).await;
        let log = second.host.output();
        assert!(
            log.contains("resuming") && !log.contains("with a snapshot"),
            "{log}"
        );
        self.event("orders", "Normal Moved Moved from pod first to pod second")
            .await;
        second
    }

    /// The manual's check, with a shorter timeout.
    async fn is_renewed(&self, lease: &Value) -> bool {
        let [namespace, name] = ["namespace", "name"].map(|field| lease[field].as_str().unwrap());
        let watch = format!(
            "get lease {name} -n {namespace} --watch-only --request-timeout=1500ms -o name"
        );
        let arguments: Vec<_> = watch.split(' ').collect();
        let output = self.cluster.plane.kubectl(&arguments).await;
        output.is_ok_and(|output| !output.is_empty())
    }

    pub async fn a_stale_status_is_detectable_and_corrected(&self, pod: Pod) -> Pod {
        let found = self.cluster.current(&self.orders).await.unwrap();
        let lease = &found["status"]["lease"];
        assert_eq!(*lease, json!({ "namespace": NAMESPACE, "name": "second" }));
        let renewed = async || {
            Ok(self
                .is_renewed(lease)
                .await
                .then_some(())
                .ok_or("not renewed".into()))
        };
        eventually(renewed).await.unwrap();
        pod.host.kill_9().unwrap();
        assert!(!self.is_renewed(lease).await);
        assert_eq!(
            ready(&self.cluster.current(&self.orders).await.unwrap())["status"],
            "True"
        );

        // The soak waits for Leases to expire.
        self.kubectl("delete lease second").await;
        let third = self.cluster.start_pod_with("third", "--drain-timeout=1s");
        let third = third.await.unwrap();
        self.event("orders", "Warning FailedOver Moved from pod second")
            .await;
        self.delivers(11).await;
        self.event("orders", "Normal Gap Closed a gap (history-lost)")
            .await;
        third
    }

    pub async fn the_last_pod_reports_its_end(&self, impatient: Pod) {
        let log = impatient.terminate().await.unwrap();
        assert!(log.contains("no other pod has taken over"), "{log}");
        self.assert_stopped().await;

        let pod = self.cluster.start_pod("fourth").await.unwrap();
        self.cluster.wait_for(&self.orders, "Ready").await.unwrap();
        self.kubectl("scale deployment mz-wasm-sink --replicas=0")
            .await;
        let log = pod.terminate().await.unwrap();
        assert!(
            log.contains("scaled to zero") && !log.contains(WAITING),
            "{log}"
        );
        self.assert_stopped().await;
    }

    async fn assert_stopped(&self) {
        let found = self
            .cluster
            .wait_for(&self.orders, "Stopped")
            .await
            .unwrap();
        assert_eq!(found["status"]["pod"], Value::Null);
        assert_eq!(found["status"]["lease"], Value::Null);
        assert_eq!(self.health.of(&self.orders).await, "Degraded Failed");
        assert_eq!(self.kubectl("get leases -o name").await, "");
    }
}

//! What the API server says about the chart and the other manifests.

use e2e::kubernetes::{Cluster, NAMESPACE, deploy_file};
use serde_json::{Value, json};

pub async fn check(cluster: &Cluster) {
    pods_pass_restricted_pod_security(cluster).await;
    roles_grant_no_more_than_is_used(cluster).await;
    values_are_checked_and_an_upgrade_keeps_the_token(cluster).await;
    the_example_and_the_sharded_manifest_are_valid(cluster).await;
}

async fn pods_pass_restricted_pod_security(cluster: &Cluster) {
    let spec = cluster.pod_template().await.unwrap()["spec"].take();
    let requests = &spec["containers"][0]["resources"]["requests"];
    assert_eq!(requests["ephemeral-storage"], "20Gi");
    let path = format!("/api/v1/namespaces/{NAMESPACE}/configmaps/mz-wasm-sink");
    let settings = cluster.plane.get(&path).await.unwrap()["data"]["serve.toml"].take();
    let spill_total = format!("spill_total = \"{}B\"", 16_u64 << 30);
    assert!(
        settings.as_str().unwrap().contains(&spill_total),
        "{settings}"
    );
    let mut pod =
        json!({ "apiVersion": "v1", "kind": "Pod", "metadata": { "name": "a" }, "spec": spec });
    cluster.plane.apply(&[pod.clone()]).await.unwrap();
    pod["metadata"]["name"] = "b".into();
    pod["spec"]["containers"][0]["securityContext"] = json!({});
    let refusal = cluster.plane.apply(&[pod]).await.unwrap_err();
    assert!(refusal.to_string().contains("PodSecurity"), "{refusal}");
}

async fn roles_grant_no_more_than_is_used(cluster: &Cluster) {
    let account = format!("--as=system:serviceaccount:{NAMESPACE}:mz-wasm-sink");
    for (request, is_allowed) in [
        ("list secrets", true),
        ("list secrets -n default", false),
        ("delete leases -n kube-system", false),
        ("patch sinktenants", false),
        ("list events -n default", false),
        ("get deployments/other", false),
        ("patch sinks -n default", false),
    ] {
        let words = ["auth", "can-i", &account]
            .into_iter()
            .chain(request.split(' '));
        let answer = cluster.plane.kubectl(&words.collect::<Vec<_>>()).await;
        assert_eq!(answer.is_ok(), is_allowed, "{request}: {answer:?}");
    }
}

async fn values_are_checked_and_an_upgrade_keeps_the_token(cluster: &Cluster) {
    let chart = deploy_file("chart");
    let helm = async |command, values| {
        let values = format!("image.repository=unused,{values}");
        let arguments = [command, "test", &chart, "-n", NAMESPACE, "--set", &values];
        cluster.plane.helm(&arguments).await
    };
    for values in ["replica=3", "leaseDurationSeconds=1"] {
        let refusal = helm("upgrade", values).await.unwrap_err();
        assert!(refusal.to_string().contains("schema"), "{refusal}");
    }
    let token = async || {
        let path = format!("/api/v1/namespaces/{NAMESPACE}/secrets/mz-wasm-sink-admin");
        cluster.plane.get(&path).await.unwrap()["data"]["token"].take()
    };
    let before = token().await;

    // Stand-ins for the Prometheus Operator's definitions.
    let definition = |kind: &str| {
        let plural = format!("{}s", kind.to_lowercase());
        let schema = json!({ "type": "object", "x-kubernetes-preserve-unknown-fields": true });
        json!({
            "apiVersion": "apiextensions.k8s.io/v1",
            "kind": "CustomResourceDefinition",
            "metadata": { "name": format!("{plural}.monitoring.coreos.com") },
            "spec": {
                "group": "monitoring.coreos.com",
                "scope": "Namespaced",
                "names": { "kind": kind, "plural": plural },
                "versions": [{ "name": "v1", "served": true, "storage": true, "schema": { "openAPIV3Schema": schema } }],
            },
        })
    };
    let definitions = ["ServiceMonitor", "PrometheusRule"].map(definition);
    cluster.plane.apply(&definitions).await.unwrap();
    let established = [
        "wait",
        "--for=condition=Established",
        "--timeout=120s",
        "crd",
        "--all",
    ];
    cluster.plane.kubectl(&established).await.unwrap();
    let values = "serviceMonitor.enabled=true,prometheusRule.enabled=true,nodeSelector.a=b,\
                  podLabels.a=b,priorityClassName=system-cluster-critical";
    helm("upgrade", values).await.unwrap();
    assert!(before.is_string() && token().await == before);
    let get = async |plural: &str| -> Value {
        let path =
            format!("/apis/monitoring.coreos.com/v1/namespaces/{NAMESPACE}/{plural}/mz-wasm-sink");
        cluster.plane.get(&path).await.unwrap()["spec"].take()
    };
    assert_eq!(
        get("prometheusrules").await["groups"][0]["rules"][0]["alert"],
        "MzSinkStuck"
    );
    let credentials = &get("servicemonitors").await["endpoints"][0]["authorization"]["credentials"];
    assert_eq!(credentials["name"], "mz-wasm-sink-admin");
}

async fn the_example_and_the_sharded_manifest_are_valid(cluster: &Cluster) {
    let namespace = e2e::kubernetes::namespace("acme");
    cluster.plane.apply(&[namespace]).await.unwrap();
    // Not in the release's namespace, where the chart has a Service of the same name.
    for (option, path) in [("-f", "resources.yaml"), ("-k", "")] {
        let path = deploy_file(path);
        let arguments = [
            "apply",
            "--server-side",
            "--dry-run=server",
            "-n",
            "acme",
            option,
            &path,
        ];
        cluster.plane.kubectl(&arguments).await.unwrap();
    }
}

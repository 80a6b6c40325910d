//! What the API server refuses at apply time, and what it must keep accepting.

use e2e::kubernetes::{Cluster, deploy_file, eventually, sink, tenant};
use serde_json::{Value, json};

const CASES: &str = include_str!("../../../../../fixtures/kubernetes/specs.yaml");

/// Stores resources under the CRDs of release 0.1.2, which had no policies, and then upgrades the
/// CRDs as the manual says. The next `helm upgrade` restores the policies.
pub async fn store_before_upgrade(cluster: &Cluster, resources: &[Value]) {
    let plane = &cluster.plane;
    let install = async |path: &str| {
        let arguments = ["apply", "--server-side", "--force-conflicts", "-f", path];
        plane.kubectl(&arguments).await.unwrap();
    };
    let released = e2e::release::fixtures("fee698d").join("kubernetes");
    for file in ["sinks.yaml", "sinktenants.yaml"] {
        install(released.join(file).to_str().unwrap()).await;
    }
    let delete = ["delete", "validatingadmissionpolicybindings", "--all"];
    plane.kubectl(&delete).await.unwrap();
    let stored = async || {
        Ok(plane
            .apply(resources)
            .await
            .map_err(|error| error.to_string()))
    };
    eventually(stored).await.unwrap();
    install(&deploy_file("chart/crds")).await;
    until_refused(cluster, sink("default", "a.b", "t"), "no dots").await;
}

/// Needs the invalid resources of `resources`.
pub async fn check(cluster: &Cluster) {
    // Indented wrongly, which the API server would otherwise prune.
    let mut misplaced = sink("default", "a", "t");
    misplaced["state"] = "paused".into();
    until_refused(cluster, misplaced, "unknown field state").await;
    let mut misplaced = tenant("a", "postgres://mz", "postgres://db");
    misplaced["spec"]["secrets"]["state"]["file"]["optional"] = true.into();
    until_refused(cluster, misplaced, "file.optional").await;
    invalid_specs_are_refused_however_they_are_sent(cluster).await;
    stored_errors_do_not_block_updates(cluster).await;
    let explained = cluster
        .plane
        .kubectl(&["explain", "sink.spec"])
        .await
        .unwrap();
    assert!(explained.contains("What the sink reads"), "{explained}");
}

/// The API server applies a new CRD or policy after a moment.
async fn until_refused(cluster: &Cluster, resource: Value, expected: &str) {
    let refused = async || {
        let errors = dry_run(cluster, "create", std::slice::from_ref(&resource)).await;
        Ok(errors.contains(expected).then_some(()).ok_or(errors))
    };
    eventually(refused).await.unwrap();
}

/// Returns the errors of a command that does not ask for strict validation.
async fn dry_run(cluster: &Cluster, command: &str, resources: &[Value]) -> String {
    let file = cluster.plane.file("dry-run.json");
    let list = json!({ "apiVersion": "v1", "kind": "List", "items": resources });
    std::fs::write(&file, list.to_string()).unwrap();
    let options = [
        "--dry-run=server",
        "--validate=false",
        "-f",
        file.to_str().unwrap(),
    ];
    let arguments: Vec<_> = command.split(' ').chain(options).collect();
    let outcome = cluster.plane.kubectl(&arguments).await;
    outcome
        .err()
        .map(|error| error.to_string())
        .unwrap_or_default()
}

async fn invalid_specs_are_refused_however_they_are_sent(cluster: &Cluster) {
    let cases: Vec<Value> = serde_saphyr::from_str(CASES).unwrap();
    let resources = cases.iter().enumerate().map(|(index, case)| {
        let name = format!("case-{index}");
        let (mut resource, changes) = match case.get("tenant") {
            Some(changes) => (tenant(&name, "postgres://mz", "postgres://db"), changes),
            None => (sink("default", &name, "t"), &case["sink"]),
        };
        let spec = resource["spec"].as_object_mut().unwrap();
        spec.extend(changes.as_object().unwrap().clone());
        resource
    });
    let resources: Vec<_> = resources.collect();
    for command in ["create", "apply --server-side"] {
        let errors = dry_run(cluster, command, &resources).await;
        for (index, case) in cases.iter().enumerate() {
            let name = format!("\"case-{index}\"");
            let error = errors
                .split("Error from server")
                .find(|error| error.contains(&name));
            let is_as_expected = match case["error"].as_str() {
                Some(expected) => error.is_some_and(|error| error.contains(expected)),
                None => error.is_none(),
            };
            assert!(is_as_expected, "{command} {case}: {error:?}\n{errors}");
        }
        let refused = cases.iter().filter(|case| case["error"].is_string());
        assert_eq!(
            errors.matches("Error from server").count(),
            refused.count(),
            "{errors}"
        );
    }
}

async fn stored_errors_do_not_block_updates(cluster: &Cluster) {
    let patch = async |resources: &str, spec: Value| {
        let patch = json!({ "spec": spec }).to_string();
        let options = [
            "-n",
            "shop",
            "--dry-run=server",
            "--type=merge",
            "-p",
            &patch,
        ];
        let words = ["patch"].into_iter().chain(resources.split(' '));
        cluster
            .plane
            .kubectl(&words.chain(options).collect::<Vec<_>>())
            .await
    };
    let edit = json!({ "state": "paused", "commit": { "max_bytes": "1MiB" }, "source": { "refollow": true } });
    patch("sink invalid typo wide file both dotted.name", edit)
        .await
        .unwrap();
    patch("sinktenant local", json!({ "sinks": 1 }))
        .await
        .unwrap();
    let refusal = patch("sink typo", json!({ "comit": {} }))
        .await
        .unwrap_err();
    assert!(
        refusal
            .to_string()
            .contains("unknown field spec.comit; `kubectl explain"),
        "{refusal}"
    );
}

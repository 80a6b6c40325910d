//! Runs the health checks for Argo CD and Flux on live resources.

use e2e::kubernetes::{Cluster, deploy_file, eventually};
use serde_json::{Value, json};

pub struct HealthChecks<'a> {
    cluster: &'a Cluster,
    /// Its Lua 5.1 is the version that Argo CD implements.
    redis: redis_server::Server,
    argo: Value,
}

fn read(name: &str) -> Value {
    let yaml = std::fs::read_to_string(deploy_file(&format!("gitops/{name}"))).unwrap();
    serde_saphyr::from_str(&yaml).unwrap()
}

impl<'a> HealthChecks<'a> {
    /// The API server evaluates Flux's CEL: a policy refuses the label `flux` with the result.
    pub async fn start(cluster: &'a Cluster) -> Self {
        let flux = &read("flux-kustomization.yaml")["spec"]["healthCheckExprs"][0];
        let [in_progress, failed, current] =
            ["inProgress", "failed", "current"].map(|name| flux[name].as_str().unwrap());
        let result = format!(
            "'flux=' + string([object.status].map(status, [object.metadata].map(metadata, \
             ({in_progress}) ? 'InProgress' : ({failed}) ? 'Failed' : ({current}) ? 'Current' : \
             'InProgress')[0])[0])"
        );
        let resource = |kind: &str, spec: Value| {
            let version = "admissionregistration.k8s.io/v1";
            json!({ "apiVersion": version, "kind": kind, "metadata": { "name": "flux" }, "spec": spec })
        };
        let rule = json!({ "apiGroups": ["*"], "apiVersions": ["*"], "operations": ["UPDATE"], "resources": ["sinks"] });
        let policy = json!({
            "matchConstraints": { "resourceRules": [rule], "objectSelector": { "matchLabels": { "flux": "check" } } },
            "validations": [{ "expression": "false", "messageExpression": result }],
        });
        let binding = json!({ "policyName": "flux", "validationActions": ["Deny"] });
        let resources = [
            resource("ValidatingAdmissionPolicy", policy),
            resource("ValidatingAdmissionPolicyBinding", binding),
        ];
        cluster.plane.apply(&resources).await.unwrap();
        Self {
            cluster,
            redis: redis_server::Server::start(&[]).await.unwrap(),
            argo: read("argocd-cm.yaml"),
        }
    }

    pub async fn argo(&self, resource: &Value) -> String {
        let kind = resource["kind"].as_str().unwrap();
        let key = format!("resource.customizations.health.sink.materialize.com_{kind}");
        let check = self.argo["data"][key].as_str().unwrap();
        let script =
            format!("local obj = cjson.decode(ARGV[1]) return (function() {check} end)().status");
        let current = self.cluster.current(resource).await.unwrap().to_string();
        self.redis
            .query(&["EVAL", &script, "0", &current])
            .await
            .unwrap()
    }

    /// The verdicts of Argo CD and of Flux on a Sink.
    pub async fn of(&self, sink: &Value) -> String {
        let [namespace, name] =
            ["namespace", "name"].map(|field| sink["metadata"][field].as_str().unwrap());
        let label = [
            "label",
            "--dry-run=server",
            "-n",
            namespace,
            "sink",
            name,
            "flux=check",
        ];
        let refused = async || {
            Ok(self
                .cluster
                .plane
                .kubectl(&label)
                .await
                .err()
                .ok_or("no policy".into()))
        };
        let refusal = eventually(refused).await.unwrap().to_string();
        let (_, flux) = refusal.rsplit_once("flux=").unwrap();
        format!("{} {}", self.argo(sink).await, flux.trim())
    }
}

//! What tenants and operators do with resources, and what they see.

use e2e::World;
use e2e::kubernetes::{Cluster, Pod, eventually, namespace, ready, secret, sink, tenant};
use serde_json::{Value, json};
use tokio_postgres::Client;

use super::admission;
use super::gitops::HealthChecks;

pub struct Fixture<'a> {
    pub cluster: &'a Cluster,
    pub health: HealthChecks<'a>,
    world: World,
    target: Client,
    state_url: String,
    tenant: Value,
    /// The sink `shop/orders`, which reads a table without `RETAIN HISTORY`.
    pub orders: Value,
}

/// A resource, with the reason and a part of the message that its status must get.
type Case = (Value, &'static str, &'static str);

fn bad(name: &str, field: &str, value: Value) -> Value {
    let mut sink = sink("shop", name, "t");
    sink["spec"][field] = value;
    sink
}

fn other_tenant(tenant: &Value, name: &str, field: &str, value: Value) -> Value {
    let mut tenant = tenant.clone();
    tenant["metadata"]["name"] = name.into();
    tenant["spec"]["namespaces"] = json!([]);
    tenant["spec"][field] = value;
    tenant
}

/// Invalid resources that only the CRDs of release 0.1.2 accept.
fn stored_earlier(tenant: &Value) -> Vec<Case> {
    let both = json!({ "object": "materialize.public.t", "views": [{ "object": "a" }] });
    let sinks = [
        (
            bad("invalid", "commit", json!({ "interval": "soon" })),
            "spec.commit.interval",
        ),
        (bad("typo", "sorce", json!({})), "unknown field `sorce`"),
        (
            bad("wide", "grants", json!({ "http": ["https://a.test"] })),
            "only the operator",
        ),
        (
            bad("thief", "secrets", tenant["spec"]["secrets"].clone()),
            "only the operator",
        ),
        (
            bad("file", "component", json!({ "file": "/etc/passwd" })),
            "cannot name a file",
        ),
        (bad("both", "source", both), "conflicts"),
        (sink("shop", "dotted.name", "t"), "the name must be"),
    ];
    let mut cases = sinks
        .map(|(sink, message)| (sink, "InvalidSpec", message))
        .to_vec();
    let local = other_tenant(tenant, "local", "checkpoint", json!({}));
    cases.push((local, "StateNotShared", "lost with the pod"));
    cases
}

impl<'a> Fixture<'a> {
    pub async fn new(cluster: &'a Cluster) -> Self {
        let world = World::simulated(materialize_sim::Options::default())
            .await
            .unwrap();
        let create = [
            "CREATE TABLE t (k int, v text)",
            "INSERT INTO t VALUES (0, 'a')",
        ];
        world.sql(&create).await.unwrap();
        let target = postgres_server::database().await.unwrap();
        let state_url = postgres_server::database().await.unwrap().url();
        let mut tenant = tenant("shop", world.url(), &target.url());
        tenant["spec"]["namespaces"] = json!(["shop", "shop-staging"]);
        tenant["spec"]["grants"] =
            json!({ "http": ["https://a.test", { "url": "https://b.test" }] });
        let mut orders = sink("shop", "orders", "t");
        orders["spec"]["sink"] = json!({ "on_violation": "reject" });
        let mut resources = ["shop", "shop-staging", "blog", "nobody"]
            .map(namespace)
            .to_vec();
        resources.extend([secret("shop", &state_url), tenant.clone(), orders.clone()]);
        resources.extend(stored_earlier(&tenant).into_iter().map(|case| case.0));
        admission::store_before_upgrade(cluster, &resources).await;
        Self {
            cluster,
            health: HealthChecks::start(cluster).await,
            world,
            target: target.connect().await.unwrap(),
            state_url,
            tenant,
            orders,
        }
    }

    /// Returns the only pod.
    pub async fn check(&self) -> Pod {
        let unseen = self.cluster.current(&self.orders).await.unwrap();
        assert_eq!(unseen["status"], json!({ "observedGeneration": -1 }));
        assert_eq!(self.health.of(&self.orders).await, "Progressing InProgress");
        let mut pod = self.cluster.start_pod("first").await.unwrap();
        pod.ready().await.unwrap();
        self.kubectl_shows_the_sink_and_metrics_need_the_token(&pod)
            .await;
        self.bad_resources_disturb_nothing_else().await;
        self.a_bad_update_leaves_the_previous_version_running()
            .await;
        self.pause_and_restart_are_declared(&pod).await;
        let pod = self.dead_letters_and_history_outlast_the_pod(pod).await;
        self.deletion_keeps_the_data(&pod).await;
        pod
    }

    /// Waits for an Event of a Sink whose type, reason and message begin with `expected`.
    pub async fn event(&self, sink: &str, expected: &str) {
        let path =
            format!("/api/v1/namespaces/shop/events?fieldSelector=involvedObject.name={sink}");
        let found = async || {
            let list = self.cluster.plane.get(&path).await?;
            let events = list["items"].as_array().unwrap().iter();
            let fields = |event: &Value| {
                ["type", "reason", "message"]
                    .map(|field| event[field].as_str().unwrap())
                    .join(" ")
            };
            let events: Vec<_> = events.map(fields).collect();
            let is_found = events.iter().any(|event| event.starts_with(expected));
            Ok(is_found
                .then_some(())
                .ok_or(format!("no {expected} in {events:#?}")))
        };
        eventually(found).await.unwrap();
    }

    async fn shows_dead_letters(&self, count: u32) {
        let counted = async || {
            let status = self.cluster.current(&self.orders).await?["status"].take();
            Ok((status["deadLetters"] == count)
                .then_some(())
                .ok_or(status.to_string()))
        };
        eventually(counted).await.unwrap();
    }

    async fn apply(&self, resource: &Value, reason: &str) -> Value {
        let resources = std::slice::from_ref(resource);
        self.cluster.plane.apply(resources).await.unwrap();
        self.cluster.wait_for(resource, reason).await.unwrap()
    }

    pub async fn kubectl(&self, arguments: &str) -> String {
        let arguments: Vec<_> = arguments.split(' ').collect();
        self.cluster.plane.kubectl(&arguments).await.unwrap()
    }

    async fn until(&self, query: &str) {
        let check = async || {
            let rows = self.target.query(query, &[]).await?;
            Ok(rows.first().map(drop).ok_or(query.to_owned()))
        };
        eventually(check).await.unwrap();
    }

    /// Inserts a row, and waits for it in the target.
    pub async fn delivers(&self, key: u32) {
        let insert = format!("INSERT INTO t VALUES ({key}, 'a')");
        self.world.sql(&[&insert]).await.unwrap();
        self.until(&format!("SELECT FROM orders WHERE k = {key}"))
            .await;
    }

    async fn epoch(&self) -> String {
        let query =
            "SELECT checkpoint::json->>'epoch' FROM mz_wasm_sink WHERE sink_id = 'shop.orders'";
        self.target.query_one(query, &[]).await.unwrap().get(0)
    }

    async fn kubectl_shows_the_sink_and_metrics_need_the_token(&self, pod: &Pod) {
        self.kubectl("wait -n shop sink/orders --for=condition=Ready --timeout=120s")
            .await;
        self.delivers(1).await;
        self.kubectl("wait -n shop sink/orders --for=condition=Healthy --timeout=120s")
            .await;
        self.shows_dead_letters(0).await;
        let table = self.kubectl("get sink orders -n shop").await;
        let words: Vec<_> = table.split_whitespace().take(16).collect();
        assert_eq!(
            words.join(" "),
            "NAME READY STATE REASON POD SOURCE DEAD LETTERS AGE \
             orders True Running Ready first materialize.public.t 0"
        );
        assert_eq!(self.health.of(&self.orders).await, "Healthy Current");
        assert_eq!(self.health.argo(&self.tenant).await, "Healthy");
        self.event("orders", "Normal Snapshot Began a snapshot")
            .await;
        let described = self.kubectl("describe sink orders -n shop").await;
        assert!(described.contains("Began a snapshot"), "{described}");

        let volume = json!({ "secret": { "secretName": "mz-wasm-sink-admin" } });
        let (_, token) = self.cluster.volume_files(&volume).await.unwrap().remove(0);
        let http = reqwest::Client::builder().no_proxy().build().unwrap();
        let request = || http.get(format!("{}/metrics", pod.url));
        assert_eq!(request().send().await.unwrap().status(), 401);
        let metrics = request().bearer_auth(token).send().await.unwrap();
        assert!(metrics.text().await.unwrap().contains("sink=\"orders\""));
    }

    async fn bad_resources_disturb_nothing_else(&self) {
        let before = self.cluster.current(&self.orders).await.unwrap();
        let epoch = self.epoch().await;
        let mut blog = self.tenant.clone();
        blog["metadata"]["name"] = "blog".into();
        blog["spec"]["namespaces"] = json!(["blog"]);
        blog["spec"]["secrets"]["state"]["file"]["secretKeyRef"]["name"] = "blog".into();
        let posts = sink("blog", "posts", "t");
        // Deeper than a JSON parser accepts, so it could break the watch for everybody.
        let deep = (0..200).fold(json!(1), |inner, _| json!({ "a": inner }));
        let cases = [
            (
                bad("settings", "sink", json!({ "on_nul": 1 })),
                "InvalidSpec",
                "sink.on_nul",
            ),
            (
                bad(
                    "keyless",
                    "source",
                    json!({ "object": "materialize.public.t", "key": "none" }),
                ),
                "StartFailed",
                "none",
            ),
            (
                sink("nobody", "orders", "t"),
                "NoTenant",
                "no SinkTenant has the namespace \"nobody\"",
            ),
            (
                sink("shop-staging", "orders", "t"),
                "DuplicateId",
                "shop/orders already has the id",
            ),
            (
                blog.clone(),
                "SecretNotFound",
                "no Secret blog with the key state",
            ),
            (posts.clone(), "TenantNotReady", "SecretNotFound"),
            (
                other_tenant(&self.tenant, "rival", "namespaces", json!(["shop"])),
                "NamespaceConflict",
                "SinkTenant \"shop\"",
            ),
        ];
        let mut resources: Vec<_> = cases
            .iter()
            .map(|(resource, ..)| resource.clone())
            .collect();
        resources.push(bad("deep", "sink", deep));
        self.cluster.plane.apply(&resources).await.unwrap();
        for (resource, reason, expected) in cases.iter().chain(&stored_earlier(&self.tenant)) {
            let found = self.cluster.wait_for(resource, reason).await.unwrap();
            let message = ready(&found)["message"].as_str().unwrap();
            assert!(
                message.contains(expected) && !message.contains(".toml"),
                "{message}"
            );
            assert!(!found["status"].to_string().contains(&self.state_url));
            assert_eq!(self.health.argo(resource).await, "Degraded");
        }
        self.event("keyless", "Warning Stalled StartFailed").await;
        self.event("keyless", "Warning Failed Failed (no-key)")
            .await;
        let rejected = self.cluster.current(&cases[0].0).await.unwrap();
        assert_eq!(rejected["status"]["grants"]["postgres"], json!(["main"]));
        self.kubectl("wait -n shop sink/deep --for=condition=Accepted=False --timeout=120s")
            .await;
        self.kubectl("delete -n shop sink/deep").await;
        self.delivers(2).await;
        assert_eq!(self.epoch().await, epoch);
        let after = self.cluster.current(&self.orders).await.unwrap();
        assert_eq!(after, before, "a healthy sink's status is not written");

        let created = secret("blog", &self.state_url);
        self.cluster.plane.apply(&[created]).await.unwrap();
        self.cluster.wait_for(&posts, "Ready").await.unwrap();
        blog["spec"]["sinks"] = 0.into();
        self.apply(&blog, "Ready").await;
        self.cluster
            .wait_for(&posts, "QuotaExceeded")
            .await
            .unwrap();
    }

    async fn a_bad_update_leaves_the_previous_version_running(&self) {
        for (key, field, value, reason) in [
            (3, "commit", json!({ "max_bytes": "1TiB" }), "InvalidSpec"),
            (4, "sink", json!({ "on_nul": 1 }), "UpdateFailed"),
        ] {
            let mut changed = self.orders.clone();
            changed["spec"][field] = value;
            let found = self.apply(&changed, reason).await;
            assert_eq!(found["status"]["state"], "running");
            self.delivers(key).await;
        }
        self.apply(&self.orders, "Ready").await;
    }

    async fn pause_and_restart_are_declared(&self, pod: &Pod) {
        let refusal = pod.exec("pause shop/orders").await.unwrap();
        assert!(
            refusal.output.contains("set its spec.state"),
            "{}",
            refusal.output
        );
        let mut paused = self.orders.clone();
        paused["spec"]["state"] = "paused".into();
        self.apply(&paused, "Paused").await;
        assert_eq!(self.health.of(&paused).await, "Suspended Current");
        self.world
            .sql(&["INSERT INTO t VALUES (5, 'a')"])
            .await
            .unwrap();
        self.apply(&self.orders, "Ready").await;
        self.until("SELECT FROM orders WHERE k = 5").await;

        let epoch = self.epoch().await;
        self.kubectl("annotate -n shop sink/orders sink.materialize.com/restart=1")
            .await;
        self.until(&format!(
            "SELECT FROM mz_wasm_sink WHERE sink_id = 'shop.orders' AND checkpoint::json->>'epoch' <> '{epoch}'"
        ))
        .await;
    }

    async fn dead_letters_and_history_outlast_the_pod(&self, first: Pod) -> Pod {
        let rule = "ALTER TABLE orders ADD CONSTRAINT rule CHECK (v <> 'bad')";
        self.target.batch_execute(rule).await.unwrap();
        self.world
            .sql(&["INSERT INTO t VALUES (6, 'bad')"])
            .await
            .unwrap();
        let second = self.a_lone_pod_waits_for_its_successor(first).await;
        self.shows_dead_letters(1).await;

        let listed = second.exec("dlq list shop/orders").await.unwrap().output;
        assert!(listed.contains("1 dead letter:"), "{listed}");
        self.target
            .batch_execute("ALTER TABLE orders DROP CONSTRAINT rule")
            .await
            .unwrap();
        let replayed = second
            .exec("dlq replay shop/orders --all --yes")
            .await
            .unwrap();
        assert_eq!(replayed.code, Some(0), "{}", replayed.output);
        self.until("SELECT FROM orders WHERE k = 6").await;
        self.delivers(9).await;
        self.shows_dead_letters(0).await;
        second
    }

    async fn deletion_keeps_the_data(&self, pod: &Pod) {
        self.kubectl("delete -n shop-staging sink/orders").await;
        self.kubectl("delete -n shop sink/orders").await;
        let stopped = async || {
            let sinks = pod.exec("sinks").await?.output;
            Ok((!sinks.contains("shop/orders")).then_some(()).ok_or(sinks))
        };
        eventually(stopped).await.unwrap();
        let rows = self.target.query("TABLE orders", &[]).await.unwrap();
        assert_eq!(rows.len(), 10);

        self.apply(&self.orders, "Ready").await;
        self.delivers(10).await;
    }
}

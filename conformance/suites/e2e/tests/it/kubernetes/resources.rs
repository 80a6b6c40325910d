//! What tenants and operators do with resources, and what they see.

use e2e::World;
use e2e::kubernetes::{Cluster, Pod, eventually, namespace, ready, secret, sink, tenant};
use serde_json::{Value, json};
use tokio_postgres::Client;

struct Fixture<'a> {
    cluster: &'a Cluster,
    world: World,
    target: Client,
    state_url: String,
    tenant: Value,
    /// The sink `shop/orders`, which reads a table without `RETAIN HISTORY`.
    orders: Value,
}

pub async fn check(cluster: &Cluster) {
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
    tenant["spec"]["grants"] = json!({ "http": ["https://a.test", { "url": "https://b.test" }] });
    let mut orders = sink("shop", "orders", "t");
    orders["spec"]["sink"] = json!({ "on_violation": "reject" });
    let mut resources = ["shop", "shop-staging", "blog", "nobody"]
        .map(namespace)
        .to_vec();
    resources.extend([secret("shop", &state_url), tenant.clone(), orders.clone()]);
    cluster.plane.apply(&resources).await.unwrap();
    let fixture = Fixture {
        cluster,
        world,
        target: target.connect().await.unwrap(),
        state_url,
        tenant,
        orders,
    };
    let mut pod = cluster.start_pod("first").await.unwrap();
    pod.ready().await.unwrap();
    fixture
        .kubectl_shows_the_sink_and_metrics_need_the_token(&pod)
        .await;
    fixture.bad_resources_disturb_nothing_else().await;
    fixture
        .a_bad_update_leaves_the_previous_version_running()
        .await;
    fixture.pause_and_restart_are_declared(&pod).await;
    let pod = fixture.dead_letters_and_history_outlast_the_pod(pod).await;
    fixture
        .deletion_keeps_the_data_and_the_last_pod_reports_its_end(pod)
        .await;
}

impl Fixture<'_> {
    async fn apply(&self, resource: &Value, reason: &str) -> Value {
        let resources = std::slice::from_ref(resource);
        self.cluster.plane.apply(resources).await.unwrap();
        self.cluster.wait_for(resource, reason).await.unwrap()
    }

    async fn kubectl(&self, arguments: &str) -> String {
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
    async fn delivers(&self, key: u32) {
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
        let table = self.kubectl("get sinks -n shop").await;
        let words: Vec<_> = table.split_whitespace().take(11).collect();
        assert_eq!(
            words.join(" "),
            "NAME READY STATE REASON POD AGE orders True running Ready first"
        );

        let volume = json!({ "secret": { "secretName": "mz-wasm-sink-admin" } });
        let (_, token) = self.cluster.volume_files(&volume).await.unwrap().remove(0);
        let http = reqwest::Client::builder().no_proxy().build().unwrap();
        let request = || http.get(format!("{}/metrics", pod.url));
        assert_eq!(request().send().await.unwrap().status(), 401);
        let metrics = request().bearer_auth(token).send().await.unwrap();
        assert!(metrics.text().await.unwrap().contains("sink=\"orders\""));
    }

    async fn bad_resources_disturb_nothing_else(&self) {
        let (before, epoch) = (
            self.cluster.current(&self.orders).await.unwrap(),
            self.epoch().await,
        );
        let bad = |name: &str, field: &str, value: Value| {
            let mut sink = sink("shop", name, "t");
            sink["spec"][field] = value;
            sink
        };
        let mut blog = self.tenant.clone();
        blog["metadata"]["name"] = "blog".into();
        blog["spec"]["namespaces"] = json!(["blog"]);
        blog["spec"]["secrets"]["state"]["file"]["secretKeyRef"]["name"] = "blog".into();
        let other_tenant = |name: &str, field: &str, value: Value| {
            let mut tenant = self.tenant.clone();
            tenant["metadata"]["name"] = name.into();
            tenant["spec"]["namespaces"] = json!([]);
            tenant["spec"][field] = value;
            tenant
        };
        let posts = sink("blog", "posts", "t");
        // Deeper than a JSON parser accepts, so it could break the watch for everybody.
        let deep = (0..200).fold(json!(1), |inner, _| json!({ "a": inner }));
        let cases = [
            (
                bad("invalid", "commit", json!({ "interval": "soon" })),
                "InvalidSpec",
                "spec.commit.interval",
            ),
            (
                bad("typo", "sorce", json!({})),
                "InvalidSpec",
                "unknown field `sorce`",
            ),
            (
                bad("settings", "sink", json!({ "on_nul": 1 })),
                "InvalidSpec",
                "sink.on_nul",
            ),
            (
                bad("wide", "grants", json!({ "http": ["https://a.test"] })),
                "InvalidSpec",
                "only the operator",
            ),
            (
                bad("thief", "secrets", self.tenant["spec"]["secrets"].clone()),
                "InvalidSpec",
                "only the operator",
            ),
            (
                bad("file", "component", json!({ "file": "/etc/passwd" })),
                "InvalidSpec",
                "cannot name a file",
            ),
            (
                sink("shop", "dotted.name", "t"),
                "InvalidSpec",
                "the name must be",
            ),
            (
                sink("nobody", "orders", "t"),
                "NoTenant",
                "no SinkTenant has the namespace nobody",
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
                other_tenant("local", "checkpoint", json!({})),
                "StateNotShared",
                "lost with the pod",
            ),
            (
                other_tenant("rival", "namespaces", json!(["shop"])),
                "NamespaceConflict",
                "SinkTenant shop",
            ),
        ];
        let mut resources: Vec<_> = cases
            .iter()
            .map(|(resource, ..)| resource.clone())
            .collect();
        resources.push(bad("deep", "sink", deep));
        self.cluster.plane.apply(&resources).await.unwrap();
        for (resource, reason, expected) in &cases {
            let found = self.cluster.wait_for(resource, reason).await.unwrap();
            let message = ready(&found)["message"].as_str().unwrap();
            assert!(
                message.contains(expected) && !message.contains(".toml"),
                "{message}"
            );
            assert!(!found["status"].to_string().contains(&self.state_url));
        }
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
            (3, "commit", json!({ "interval": "soon" }), "InvalidSpec"),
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
        self.delivers(7).await;
        let mut second = self.cluster.start_pod("second").await.unwrap();
        second.ready().await.unwrap();
        first.terminate().await.unwrap();
        self.delivers(8).await;
        let log = second.host.output();
        assert!(
            log.contains("resuming") && !log.contains("with a snapshot"),
            "{log}"
        );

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
        second
    }

    async fn deletion_keeps_the_data_and_the_last_pod_reports_its_end(&self, pod: Pod) {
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
        pod.terminate().await.unwrap();
        let found = self
            .cluster
            .wait_for(&self.orders, "Stopped")
            .await
            .unwrap();
        assert_eq!(found["status"]["pod"], Value::Null);
        assert_eq!(self.kubectl("get leases -o name").await, "");
    }
}

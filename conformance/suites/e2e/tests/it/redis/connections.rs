//! Logins, TLS, and what `check` says about a server.

use e2e::{CANARY, Host, PATIENCE, Redis, edited};
use redis_server::Server;

use super::{contains, filled, sql};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Redis"]
async fn the_printed_acl_is_enough_for_every_command_on_each_topology() {
    let topologies = [
        (vec![Server::start(&[]).await.unwrap()], "format = 'hash'"),
        (Server::cluster().await.unwrap(), ""),
    ];
    for (nodes, settings) in topologies {
        let redis = Redis::with(nodes).await.unwrap();
        let table = filled(&redis, 3).await;
        let config = redis.config(&[&table]) + settings;
        let report = redis.ends("check", &config, 0).await.unwrap();
        contains(&report, "default user");
        let acl = &report[report.find("ACL SETUSER").expect(&report)..];
        let acl = acl.lines().next().unwrap().replace("PASSWORD", CANARY);
        for node in &redis.nodes {
            assert_eq!(
                node.cli(&acl.split(' ').collect::<Vec<_>>()).await.unwrap(),
                "OK"
            );
        }
        let config = edited(&config, "redis://", &format!("redis://mz_sink:{CANARY}@"));
        let mut host = redis.spawn("run", &config).unwrap();
        redis.committed(&table, &mut host).await.unwrap();
        sql(&redis, &table, "DELETE FROM $t WHERE k = 1").await;
        redis.committed(&table, &mut host).await.unwrap();
        let mut output = host.kill_9().unwrap().output;
        for command in ["check", "verify", "retire --yes"] {
            output += &redis.ends(command, &config, 0).await.unwrap();
        }
        assert!(
            !output.contains(CANARY) && !output.contains("default user"),
            "{output}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Redis"]
async fn tls_with_a_private_authority_and_a_client_certificate() {
    let mut redis = Redis::start().await.unwrap();
    let identity = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    let certificate = redis.world.file("tls.crt");
    let key = redis.world.file("tls.key");
    std::fs::write(&certificate, identity.cert.pem()).unwrap();
    std::fs::write(&key, identity.signing_key.serialize_pem()).unwrap();
    let files = format!(
        "tls-cert-file {0}\ntls-ca-cert-file {0}\ntls-key-file {1}",
        certificate.display(),
        key.display()
    );
    redis.nodes[0] = Server::start(&["tls-port {port}", &files]).await.unwrap();
    let table = filled(&redis, 3).await;
    let port = redis.nodes[0].setting("tls-port").await.unwrap();
    let config = |lines: &str| {
        edited(
            &redis.config(&[&table]),
            &format!("url = '{}'", redis.nodes[0].url()),
            &lines.replace("PORT", &port),
        )
    };
    for (lines, advice) in [
        ("url = 'redis://localhost:PORT'", "rediss://"),
        ("url = 'rediss://localhost:PORT'", "ca_file"),
        (
            "url = 'rediss://127.0.0.1:PORT'\nca_file = 'tls.crt'",
            "host name",
        ),
        (
            "url = 'rediss://localhost:PORT'\nca_file = 'tls.crt'",
            "client_cert_file",
        ),
    ] {
        contains(
            &redis.ends("check", &config(lines), 1).await.unwrap(),
            advice,
        );
    }
    let lines = "url = 'rediss://localhost:PORT'\nca_file = 'tls.crt'\nclient_cert_file = 'tls.crt'\nclient_key_file = 'tls.key'";
    let mut host = redis.spawn("run", &config(lines)).unwrap();
    redis.caught_up(&table, &mut host).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Redis"]
async fn an_announced_ip_address_may_have_a_certificate_for_the_configured_host() {
    let mut redis = Redis::start().await.unwrap();
    let table = filled(&redis, 30).await;
    let identity = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    let file = redis.world.file("tls.pem");
    std::fs::write(
        &file,
        identity.cert.pem() + &identity.signing_key.serialize_pem(),
    )
    .unwrap();
    let tls = format!(
        "tls-cert-file {0}\ntls-ca-cert-file {0}\ntls-key-file {0}\ntls-auth-clients no\ntls-port {{port}}",
        file.display()
    );
    let config = |redis: &Redis, lines: String| {
        let url = format!("url = '{}'", redis.nodes[0].url());
        edited(
            &redis.config(&[&table]),
            &url,
            &format!("{lines}\nca_file = 'tls.pem'"),
        )
    };

    redis.nodes = Server::cluster_with(&[&tls, "tls-cluster yes"])
        .await
        .unwrap();
    let port = redis.nodes[0].setting("tls-port").await.unwrap();
    let cluster = config(&redis, format!("url = 'rediss://localhost:{port}'"));
    let mut host = redis.spawn("run", &cluster).unwrap();
    redis.caught_up(&table, &mut host).await.unwrap();
    drop(host);

    redis.nodes = vec![Server::start(&[&tls]).await.unwrap()];
    let port = redis.nodes[0].setting("tls-port").await.unwrap();
    let monitor = |name| format!("sentinel monitor {name} 127.0.0.1 {port} 1");
    let sentinel = Server::start(&[
        &tls,
        "tls-replication yes",
        &monitor("cache"),
        &monitor("localhost"),
    ])
    .await
    .unwrap();
    let through = |name: &str, host: &str| {
        config(
            &redis,
            format!(
                "url = 'rediss://{name}'\nsentinels = ['redis://{host}:{}']",
                sentinel.port
            ),
        )
    };
    redis
        .ends("check", &through("cache", "localhost"), 0)
        .await
        .unwrap();
    // The primary's name is not a host name.
    let output = redis
        .ends("check", &through("localhost", "127.0.0.1"), 1)
        .await
        .unwrap();
    contains(&output, "TLS failed");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Redis"]
async fn check_explains_eviction_logins_and_replicas() {
    let redis = Redis::start().await.unwrap();
    let node = &redis.nodes[0];
    let config = redis.config(&[&filled(&redis, 1).await]);
    node.cli(&[
        "CONFIG",
        "SET",
        "maxmemory",
        "1gb",
        "maxmemory-policy",
        "allkeys-lru",
    ])
    .await
    .unwrap();
    contains(
        &redis.ends("check", &config, 0).await.unwrap(),
        "evicted key stays missing",
    );
    let mut host = redis.spawn("run", &config).unwrap();
    host.until_logged("maxmemory-policy is allkeys-lru").await;
    drop(host);
    let replica = Server::start(&[&format!("replicaof 127.0.0.1 {}", node.port)])
        .await
        .unwrap();
    let protected = Server::start(&["requirepass right"]).await.unwrap();
    for (url, advice) in [
        (replica.url(), "is a replica"),
        (protected.url(), "set password_secret"),
        (
            protected.url().replace("//", &format!("//:{CANARY}@")),
            "login was refused",
        ),
        (node.url().replace("//", "//nobody@"), "login was refused"),
        (node.url() + "/99", "database cannot be selected"),
    ] {
        let output = redis
            .ends("check", &edited(&config, &node.url(), &url), 1)
            .await
            .unwrap();
        contains(&output, advice);
        assert!(!output.contains(CANARY), "{output}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Redis"]
async fn a_reply_above_the_budget_is_refused_and_verify_reads_smaller_pages() {
    let redis = Redis::start().await.unwrap();
    let table = filled(&redis, 40).await;
    let config = format!("limits.host_memory = '64MiB'\n{}", redis.config(&[&table]));
    let mut host = redis.spawn("run", &config).unwrap();
    redis.caught_up(&table, &mut host).await.unwrap();
    let grow = async |k: u32, bytes: u32| {
        redis.nodes[0]
            .cli(&[
                "SETRANGE",
                &format!("{}:{k}", table.name),
                &bytes.to_string(),
                "x",
            ])
            .await
            .unwrap()
    };
    for k in 0..40 {
        grow(k, 1 << 20).await;
    }
    contains(
        &redis
            .ends("verify --repair --yes", &config, 0)
            .await
            .unwrap(),
        "40 rows",
    );
    grow(0, 100_000_000).await;
    let ended = redis
        .spawn("verify", &config)
        .unwrap()
        .end(PATIENCE)
        .await
        .unwrap();
    contains(&ended.output, "limits.host_memory");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Redis"]
async fn both_sinks_run_from_flags_alone() {
    let redis = Redis::start().await.unwrap();
    let table = filled(&redis, 2).await;
    let node = &redis.nodes[0];
    for (sink, read, expected) in [
        (
            "redis",
            ["GET", &format!("{}:1", table.name)],
            r#"{"k":1,"v":"v1"}"#,
        ),
        ("redis-streams", ["XLEN", &table.name], "2"),
    ] {
        let arguments = [
            "run",
            sink,
            "--from",
            &table.name,
            "--key",
            "k",
            "--to",
            &node.url(),
        ]
        .map(std::ffi::OsString::from);
        let arguments: Vec<_> = arguments.iter().map(AsRef::as_ref).collect();
        let host = Host::start_in(
            &arguments,
            &redis.world.file(""),
            &[("MATERIALIZE_URL", redis.world.url())],
        )
        .unwrap();
        node.wait_for(&read, expected)
            .await
            .unwrap_or_else(|error| panic!("{error}\n{}", host.output()));
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Redis"]
async fn a_missing_trust_store_is_reported() {
    let redis = Redis::start().await.unwrap();
    let table = filled(&redis, 1).await;
    let config = edited(&redis.config(&[&table]), "redis://", "rediss://");
    let file = redis.world.config_file(&config).unwrap();
    let arguments = ["run".as_ref(), "--config".as_ref(), file.as_os_str()];
    let variables = [("SSL_CERT_FILE", "mistyped.pem")];
    let mut host = Host::start_in(&arguments, &redis.world.file(""), &variables).unwrap();
    host.until_logged("mistyped.pem").await;
    contains(&host.output(), "check SSL_CERT_FILE");
}

use std::net::IpAddr;

use mz_sink_core::declaration::Declaration;
use mz_sink_core::types::{Envelope, Guarantee};
use serde_json::{Value as Json, json};

use super::*;

const STORE: &str = "http://127.0.0.1:1/stores/a";

fn component(import: &str, properties: Json) -> Inspection {
    let config_schema =
        json!({ "properties": properties, "additionalProperties": false, "mz:leased": true })
            .to_string();
    Inspection {
        name: "my-sink".into(),
        version: "1".into(),
        guarantee: Guarantee::Convergent,
        envelope: Envelope::Upsert,
        netted: true,
        declaration: Declaration::parse(&config_schema).into(),
        config_schema,
        wit_version: "0.1.2".into(),
        digest: String::new(),
        size: 0,
        imports: vec![format!("materialize:sink/{import}@0.1.2")],
        exports: Vec::new(),
    }
}

fn http() -> Inspection {
    let text = json!({ "type": "string" });
    component(
        "http",
        json!({
            "url": text, "table": text, "size": { "type": "integer" },
            "columns": { "type": "array", "items": text },
            "names": { "anyOf": [{ "additionalProperties": { "$ref": "#/properties/url" } }, { "type": "null" }] },
        }),
    )
}

fn resolver(name: &str) -> Vec<IpAddr> {
    let addresses: &[&str] = match name {
        "search" => &["172.18.0.2", "172.18.0.3", "fe80::1"],
        "public" => &["1.1.1.1"],
        "metadata" => &["fd00:ec2::254", "169.254.169.254"],
        _ => &[],
    };
    addresses
        .iter()
        .map(|address| address.parse().unwrap())
        .collect()
}

/// Derives a configuration from `flags` without connecting to anything. Tests use `PATH` as a
/// secret's environment variable, because it is always set.
fn derive(inspection: &Inspection, target: &str, flags: &str) -> Result<Configured, Failure> {
    let flags = format!("--set materialize.url=postgres://u@localhost {flags}");
    let words: Vec<_> = flags.split_whitespace().collect();
    let of = |flag: &str| -> Vec<String> {
        let pairs = words.chunks(2).filter(|pair| pair[0] == flag);
        pairs.map(|pair| pair[1].into()).collect()
    };
    let id = of("--sink-id").pop();
    let request = Request {
        component: &ComponentPlace::File("sink.wasm".into()),
        objects: &[],
        query: None,
        keys: &[],
        ask_key: |_| Ok(Vec::new()),
        target,
        overrides: &Overrides::parse(id.as_deref(), &of("--set"), &of("--secret"), &of("--allow"))?,
        path: Path::new("f.toml"),
        is_saved: true,
    };
    let scaffold = request.scaffold(vec![View::example()], Some(inspection))?;
    request.draft(&scaffold)?.finish(Some(inspection), resolver)
}

#[test]
fn the_target_fills_the_declared_setting_and_a_password_stays_in_the_host() {
    let postgres = "postgres://u:hunter@h/db";
    let redis = "redis://:hunter@h";
    for (import, properties, target, expected) in [
        ("http", json!({ "url": {} }), STORE, json!({ "url": STORE })),
        (
            "http",
            json!({ "url": {}, "a.b": { "mz:to": true } }),
            STORE,
            json!({ "a.b": STORE }),
        ),
        (
            "http",
            json!({ "queue": { "mz:grant": "POST" } }),
            STORE,
            json!({ "queue": STORE }),
        ),
        ("http", json!({ "region": {} }), STORE, json!({})),
        (
            "postgres",
            json!({ "url": {}, "connection": {} }),
            postgres,
            json!({ "connection": "main" }),
        ),
        (
            "postgres",
            json!({ "url": {} }),
            postgres,
            json!({ "url": "main" }),
        ),
        (
            "redis",
            json!({ "db": { "mz:grant": "redis" } }),
            redis,
            json!({ "db": "main" }),
        ),
    ] {
        let found = derive(&component(import, properties), target, "").unwrap();
        assert_eq!(found.config.sink, expected);
        assert!(!(found.document.text() + &found.summary.concat()).contains("hunter"));
        if import != "http" {
            assert_eq!(found.config.secret(import).unwrap(), "hunter");
            assert_eq!(found.config.secrets().unwrap(), []);
        }
    }
}

#[test]
fn the_sink_id_survives_a_rebuild_and_a_new_login() {
    let id = |sink: &Inspection, target, flags| derive(sink, target, flags).unwrap().config.sink_id;
    // This id must never change, because existing checkpoints are stored under derived ids.
    const ID: &str = "orders-my-sink-b0be8015";
    let rebuilt = Inspection {
        version: "2".into(),
        digest: "new".into(),
        ..http()
    };
    assert_eq!(id(&http(), STORE, ""), ID);
    assert_eq!(id(&rebuilt, STORE, "--set sink.size=1"), ID);
    assert_ne!(id(&rebuilt, "http://127.0.0.1:1/stores/b", ""), ID);
    let sink = component("postgres", json!({}));
    let first = id(&sink, "postgres://a:1@h/db", "");
    assert_eq!(id(&sink, "postgres://b:2@h/db?sslmode=require", ""), first);
    assert_ne!(id(&sink, "postgres://a:1@h/db?port=1", ""), first);

    let named = derive(&http(), STORE, "--sink-id own").unwrap().config;
    assert_eq!(
        named.checkpoint.store.unwrap().to_string(),
        "file:own.checkpoint"
    );
}

#[test]
fn declarations_grant_nothing_and_are_never_expanded() {
    let key = "a\" = 1 [secrets.x] ${PATH}";
    let mut sink = component(
        "http",
        json!({
            key: { "mz:to": true },
            "other": { "mz:grant": "POST", "default": "http://search/${PATH}" },
        }),
    );
    sink.name = "../\"\n[grants]${PATH}".repeat(100);
    let found = derive(&sink, STORE, "").unwrap();
    assert_eq!(found.summary, ["grant    http://127.0.0.1:1/HIDDEN"]);
    assert_eq!(found.config.sink, json!({ key: STORE }));
    assert!(found.config.secret_sources.is_empty());
    assert!(found.config.sink_id.starts_with("orders-grantspath"));
}

#[test]
fn a_value_gets_the_type_of_its_setting() {
    let flags = "--set sink.table=2024 --set sink.size=1 --set sink.size=2 --set sink.columns=a,1 \
                 --set sink.names.\"a.b\"=true --set sink.names.c=d=e --set retry.attempts=3";
    let config = derive(&http(), STORE, flags).unwrap().config;
    let expected = json!({
        "url": STORE, "table": "2024", "size": 2, "columns": ["a", "1"], "names": { "a.b": "true", "c": "d=e" },
    });
    assert_eq!((config.sink, config.retry.attempts), (expected, 3));
}

#[test]
fn typed_urls_are_granted_with_their_private_ranges_and_secrets_go_only_to_the_target() {
    let flags = "--allow http://public --allow http://absent --secret a=PATH --secret b=PATH@http://public \
                 --set grants.http[1].methods=['GET'] --set grants.http.3=http://search:1 --set sink.table=a";
    let found = derive(&http(), "http://search:9200/a?b", flags).unwrap();
    let expected = [
        "grant    http://search:9200/HIDDEN (private range 172.16.0.0/12)",
        "grant    GET http://public",
        "grant    http://absent",
        "grant    http://search:1",
        "secret   a, sent only to http://search:9200/HIDDEN",
        "secret   b, sent only to http://public",
        "note     absent does not resolve now, so no private range is granted for it",
    ];
    let (unreferenced, summary) = found.summary.split_last().unwrap();
    assert_eq!(summary, expected);
    assert!(unreferenced.contains("no setting names the secret b"));
    assert!(
        found
            .document
            .text()
            .contains("private = [\"172.16.0.0/12\"]")
    );
}

#[test]
fn an_error_names_the_flag_and_not_its_value() {
    let flags = [
        ("--set hunter", "--set must be"),
        ("--set a..b=hunter", "--set must be"),
        (
            "--set table=hunter",
            "--set table: there is no such section",
        ),
        (
            "--set sink.tabel=hunter --set sink.size=1",
            "--set sink.tabel: unknown setting",
        ),
        ("--set sink.size=hunter", "--set sink.size: "),
        (
            "--set sink.url.a=hunter",
            "--set sink.url.a: sink.url is not a table",
        ),
        ("--set retry.attempts=hunter", "--set retry.attempts: "),
        ("--set retry.min_backoff=1h", "--set retry.min_backoff: "),
        ("--set grants.http[7]=hunter", "--set grants.http[7]: "),
        (
            "--set grants.http.0.methods=[]",
            "--set grants.http.0.methods: ",
        ),
        ("--secret hunter", "--secret must be"),
        ("--secret a=sk_live_hunter", "--secret a: "),
        ("--secret a=PATH@http://public", "--secret a: "),
        ("--sink-id ../\"a", "--sink-id: "),
        ("--allow http://u:hunter@public", "--allow"),
        ("--allow http://metadata", "--allow: metadata resolves to"),
        (
            "--allow http://[fe80::1]",
            "--allow: fe80::1 is a link-local",
        ),
    ];
    let targets = [
        "hunter",
        "http://u:hunter@h",
        "postgres://u:hunter@h",
        "mysql://u:hunter@h",
        "http://metadata",
    ];
    let flags = flags.map(|(flags, start)| (STORE, flags, start));
    for (target, flags, start) in flags
        .into_iter()
        .chain(targets.map(|target| (target, "", "--to")))
    {
        let error = derive(&http(), target, flags).err().expect(flags);
        let text = error.text();
        assert!(
            text.starts_with(start) && !text.contains("hunter"),
            "{target} {flags}: {text}"
        );
    }
}

#[test]
fn an_error_about_a_flag_keeps_its_remedy() {
    for (flags, expected) in [
        (
            "--set table=a",
            "for a setting of the component, write sink.table",
        ),
        ("--set sink.tabel=a", "rename it to `table`"),
        ("--set sink.url.a=b", "set it as a whole"),
    ] {
        let error = derive(&http(), STORE, flags).err().expect(flags);
        let help = error.message().layout(&Default::default()).help;
        assert_eq!(help.as_deref(), Some(expected));
    }
}

#[tokio::test]
async fn only_an_error_about_a_missing_setting_lists_the_others() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("f.toml");
    std::fs::write(&path, "retry.attempts = 0").unwrap();
    let overrides = Overrides::parse(None, &[], &[], &[]).unwrap();
    for (field, is_listed) in [
        ("sink_id", true),
        ("source", true),
        ("retry.attempts", false),
        ("buffer.dir", false),
    ] {
        let all = missing_settings(field, &path, None, &overrides).await;
        assert_eq!(all.is_some(), is_listed, "{field}");
    }
}

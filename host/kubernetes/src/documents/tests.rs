#![allow(clippy::unwrap_used)]

use k8s_openapi::ByteString;
use mz_sink_config::tenants::{SinkName, read_serve};

use super::*;
use crate::assignment::{AssignedSink, AssignedTenant, Assignment};
use crate::mirror::Mirror;

fn secrets(password: &str) -> BTreeMap<String, Secret> {
    let secret = Secret {
        resource_version: password.into(),
        data: [("password".into(), ByteString(password.into()))].into(),
    };
    [("acme".into(), secret)].into()
}

fn reference(name: &str) -> Value {
    json!({ "secretKeyRef": { "name": name, "key": "password" } })
}

fn with(mut spec: Value, changes: Value) -> String {
    let changes = changes.as_object().unwrap().clone();
    spec.as_object_mut().unwrap().extend(changes);
    spec.to_string()
}

fn name() -> SinkName {
    SinkName {
        tenant: "acme".into(),
        sink: "orders".into(),
    }
}

/// Assigns a valid tenant and sink, with some top-level settings replaced.
fn assign(mirror: &mut Mirror, of_tenant: Value, of_sink: Value) -> Assignment {
    let tenant_spec = json!({
        "objects": ["materialize.acme.*"],
        "materialize": { "url": "postgres://acme@mz/db", "password_file": reference("acme") },
        "postgres": { "main": { "url": "postgres://db/a" }, "state": { "url": "postgres://db/b" } },
        "checkpoint": { "store": "postgres:state" },
        "limits": { "dead_letter_file": "1MiB" },
    });
    let sink_spec = json!({
        "component": { "builtin": "postgres" },
        "source": { "object": "materialize.acme.orders", "key": "id" },
        "state": "paused",
    });
    let root = mirror.root();
    let secrets = secrets("first");
    let mut used = BTreeSet::new();
    let assigned_tenant = AssignedTenant {
        document: tenant(&with(tenant_spec, of_tenant), root, &secrets, &mut used),
        generation: 1,
        secret_versions: Vec::new(),
    };
    let assigned_sink = AssignedSink {
        document: sink(&with(sink_spec, of_sink)),
        is_paused: true,
        takeovers: 0,
    };
    let assignment = Assignment {
        catalog: Default::default(),
        root: root.into(),
        serve: read_serve(root, |_| None).unwrap(),
        tenants: [("acme".into(), assigned_tenant)].into(),
        sinks: [(name(), assigned_sink)].into(),
    };
    mirror.update(&assignment, used, &secrets).unwrap();
    assignment
}

#[test]
fn the_mirror_is_a_configuration_directory_that_follows_its_secrets() {
    let mut mirror = Mirror::create(&std::env::temp_dir()).unwrap();
    let settings = json!({ "sink": { "schema": "${HOME}" } });
    let assignment = assign(&mut mirror, json!({}), settings);
    assert!(assignment.validate().sinks[&name()].is_ok());
    let env = |_: &str| Some("of the pod".into());
    let mut listing = mz_sink_config::tenants::read(mirror.root(), None, env).unwrap();
    let config = listing.sinks.remove(&name()).unwrap().unwrap().config;
    assert_eq!(config.sink["schema"], "${HOME}");
    assert_eq!(config.dead_letter.path, None);
    assert_eq!(
        config.dead_letter.store.as_ref().unwrap().connection,
        "state"
    );
    let usable: Vec<_> = config.postgres_for_sink().map(|(name, _)| name).collect();
    assert_eq!(usable, ["main"]);

    assert_eq!(config.materialize_password().unwrap().unwrap(), "first");
    let mut update = |secrets| {
        mirror
            .update(&assignment, BTreeSet::new(), &secrets)
            .unwrap()
    };
    update(secrets("second"));
    assert_eq!(config.materialize_password().unwrap().unwrap(), "second");
    update(BTreeMap::new());
    config.materialize_password().unwrap_err();
}

#[test]
fn a_sink_cannot_leave_its_grants() {
    let image = format!("oci://example.com/a@sha256:{}", "0".repeat(64));
    let deep = (0..100).fold(json!(1), |inner, _| json!([inner]));
    for (changes, expected) in [
        (
            json!({ "grants": { "http": ["https://example.com"] } }),
            "spec.grants: only the operator",
        ),
        (
            json!({ "secrets": { "a": { "file": reference("acme") } } }),
            "spec.secrets: only the operator",
        ),
        (
            json!({ "dead_letter": { "path": "/tmp/a" } }),
            "spec.dead_letter: only the operator",
        ),
        (
            json!({ "sink_id": "other.orders" }),
            "spec.sink_id: only the operator",
        ),
        (json!({ "expand_env": true }), "unknown field `expand_env`"),
        (
            json!({ "component": { "file": "../../secrets/acme/password" } }),
            "cannot name a file",
        ),
        (
            json!({ "component": { "builtin": "postgres", "file": "a" } }),
            "cannot name a file",
        ),
        (
            json!({ "component": { "builtin": "../a.wasm" } }),
            "spec.component.builtin: is not one of",
        ),
        (json!({ "component": {} }), "set either builtin or image"),
        (
            json!({ "component": { "image": image } }),
            "is not in one of the tenant's registries",
        ),
        (
            json!({ "source": { "object": "materialize.other.a" } }),
            "is not among the tenant's objects",
        ),
        (
            json!({ "commit": { "interval": "soon" } }),
            "spec.commit.interval: not a valid duration",
        ),
        (json!({ "enabled": false }), "use spec.state"),
        (
            json!({ "sink": { "a": [null] } }),
            "spec.sink.a: cannot be null",
        ),
        (
            json!({ "sink": { "a": u64::MAX } }),
            "spec.sink.a: is too large",
        ),
        (
            json!({ "sink": { "a": "a".repeat(200_000) } }),
            "is larger than",
        ),
        (json!({ "sink": { "a": deep } }), "nested too deep"),
    ] {
        let mut mirror = Mirror::create(&std::env::temp_dir()).unwrap();
        let validation = assign(&mut mirror, json!({}), changes).validate();
        let rejection = validation.sinks[&name()].clone().unwrap_err();
        assert_eq!(rejection.reason, Reason::InvalidSpec);
        assert!(rejection.message.contains(expected), "{rejection:?}");
        assert!(!rejection.message.contains(".toml"), "{rejection:?}");
        assert_eq!(validation.tenants, BTreeMap::new());
    }
}

#[test]
fn an_identity_can_read_only_projected_tokens_and_only_a_tenant_has_one() {
    let signing = |file: &str| {
        let identity = json!({ "type": "web-identity", "role_arn": "arn", "token_file": file });
        json!({ "signing": { "aws": {
            "type": "aws-v4", "region": "r", "service": "s", "hosts": ["https://a.test"], "identity": identity,
        }}})
    };
    let projected = "/var/run/secrets/eks.amazonaws.com/serviceaccount/token";
    for (file, is_allowed) in [
        (projected, true),
        ("/var/run/secrets/kubernetes.io/serviceaccount/token", false),
        ("/var/run/secrets/tokens/../mz-wasm-sink/token", false),
        ("token", false),
    ] {
        let mut tenant = signing(file);
        tenant["grants"] = json!({ "http": ["https://a.test"] });
        let mut mirror = Mirror::create(&std::env::temp_dir()).unwrap();
        let validation = assign(&mut mirror, tenant, json!({})).validate();
        assert_eq!(validation.sinks[&name()].is_ok(), is_allowed, "{file}");
    }
    let mut mirror = Mirror::create(&std::env::temp_dir()).unwrap();
    let validation = assign(&mut mirror, json!({}), signing(projected)).validate();
    let message = validation.sinks[&name()].clone().unwrap_err().message;
    assert!(
        message.contains("spec.signing: only the operator"),
        "{message}"
    );
}

#[test]
fn a_tenant_needs_its_secrets_and_shared_stores() {
    use Reason::{InvalidSpec, SecretNotFound, StateNotShared};
    let foreign =
        json!({ "secretKeyRef": { "name": "acme", "key": "password", "namespace": "a" } });
    let secret = |source: Value| json!({ "secrets": { "env": source } });
    let store = |store: &str| json!({ "checkpoint": { "store": store } });
    for (changes, reason, expected) in [
        (
            secret(json!({ "file": reference("b") })),
            SecretNotFound,
            "spec.secrets.env.file: ",
        ),
        (
            secret(json!({ "file": foreign })),
            InvalidSpec,
            "must be {secretKeyRef",
        ),
        (
            secret(json!({ "file": "/etc/passwd" })),
            InvalidSpec,
            "must be {secretKeyRef",
        ),
        (
            secret(json!({ "env": "HOME" })),
            InvalidSpec,
            "spec.secrets.env.env: is not available",
        ),
        (
            secret(json!({ "command": ["id"] })),
            InvalidSpec,
            "is not available",
        ),
        (
            json!({ "grants": { "http": [{ "ca_file": "/a" }] } }),
            InvalidSpec,
            "http[0].ca_file",
        ),
        (
            json!({ "checkpoint": {} }),
            StateNotShared,
            "spec.checkpoint.store",
        ),
        (
            json!({ "deploy_token": {} }),
            InvalidSpec,
            "spec.deploy_token: is not available",
        ),
        (
            json!({ "capabilities": { "redis": { "a": { "url": "redis://a", "timeoutt": "5s" } } } }),
            InvalidSpec,
            "unknown field `timeoutt`",
        ),
        (
            json!({ "capabilities": { "reddis": {} } }),
            InvalidSpec,
            "spec.capabilities.reddis: unknown section",
        ),
        (
            json!({ "materialize": { "url": "postgres://u@mz/db?sslmode=bogus" } }),
            InvalidSpec,
            "materialize.url: sslmode must be",
        ),
        (store("file:a"), StateNotShared, "spec.checkpoint.store"),
        (
            store("materialize:a"),
            StateNotShared,
            "spec.dead_letter.store",
        ),
        (
            store("postgres:none"),
            InvalidSpec,
            "names a connection that does not exist",
        ),
        (
            json!({ "dead_letter": { "path": "a" } }),
            InvalidSpec,
            "unknown field `path`",
        ),
    ] {
        let mut mirror = Mirror::create(&std::env::temp_dir()).unwrap();
        let validation = assign(&mut mirror, changes, json!({})).validate();
        let rejection = &validation.tenants["acme"];
        assert_eq!(rejection.reason, reason, "{rejection:?}");
        assert!(rejection.message.contains(expected), "{rejection:?}");
        let of_sink = validation.sinks[&name()].clone().unwrap_err();
        assert_eq!(of_sink.reason, Reason::TenantNotReady);
    }
}

/// The end-to-end tests give the same cases to an API server.
#[test]
fn the_program_agrees_with_the_rules_of_the_crds() {
    let path = "../../conformance/fixtures/kubernetes/specs.yaml";
    let cases = std::fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join(path)).unwrap();
    let generous =
        json!({ "allow_queries": true, "registries": { "a": { "url": "oci://r.test/a" } } });
    for case in serde_saphyr::from_str::<Vec<Value>>(&cases).unwrap() {
        let of_tenant = case.get("tenant").unwrap_or(&generous).clone();
        let of_sink = case.get("sink").cloned().unwrap_or(json!({}));
        let validation = assign(
            &mut Mirror::create(&std::env::temp_dir()).unwrap(),
            of_tenant,
            of_sink,
        )
        .validate();
        let is_valid = validation.sinks[&name()].is_ok();
        assert_eq!(
            is_valid,
            case["error"].is_null(),
            "{case}: {:?}",
            (validation.tenants, validation.sinks)
        );
    }
}

#[test]
fn the_source_is_summarized() {
    let views = ["a", "b", "c", "d"].map(|object| json!({ "object": object }));
    for (section, expected) in [
        (json!({ "object": "a" }), Some("a")),
        (json!({ "views": views }), Some("a,b,+2")),
        (json!({ "query": "SELECT 'a secret'" }), Some("query")),
        (json!(1), None),
    ] {
        let spec = json!({ "source": section }).to_string();
        assert_eq!(source(&spec).as_deref(), expected);
    }
}

#[test]
fn a_private_ca_from_a_secret_becomes_the_sslrootcert_of_its_url() {
    let convert_with = |certificates: &str, state: Value| {
        let spec = json!({
            "materialize": { "url": "postgres://mz/db?sslmode=verify-ca", "ca_file": reference("acme") },
            "postgres": { "state": state },
            "checkpoint": { "store": "postgres:state" },
        });
        let root = Path::new("/m");
        let mut used = BTreeSet::new();
        tenant(&spec.to_string(), root, &secrets(certificates), &mut used)
    };
    let convert = |state| convert_with("-----END CERTIFICATE-----", state);
    let rejection = convert_with("junk", json!({ "url": "postgres://db/b" })).unwrap_err();
    assert!(
        rejection.message.contains("ca_file: has no certificate"),
        "{rejection:?}"
    );
    let ca_file = reference("acme");
    let document = convert(json!({ "url": "postgres://db/b", "ca_file": ca_file })).unwrap();
    for url in ["postgres://mz/db?sslmode=verify-ca&", "postgres://db/b?"] {
        let url = format!("{url}sslrootcert=%2Fm%2Fsecrets%2Facme%2Fpassword");
        assert!(document.contains(&url), "{document}");
    }
    assert!(!document.contains("ca_file"), "{document}");
    for (setting, value, expected) in [
        ("url_secret", "state", "needs url"),
        ("url", "postgres://db/b?sslrootcert=a", "conflicts"),
    ] {
        let rejection = convert(json!({ setting: value, "ca_file": ca_file })).unwrap_err();
        let expected = format!("spec.postgres.state.ca_file: {expected}");
        assert!(rejection.message.starts_with(&expected), "{rejection:?}");
    }
}

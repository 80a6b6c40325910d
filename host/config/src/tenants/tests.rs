#![allow(clippy::unwrap_used)]
use std::fs;
use std::path::{Path, PathBuf};

use super::*;

const TENANT: &str = "objects = ['materialize.acme.*']\nmaterialize.url = 'postgres://hunter2@h'\n";
const SINK: &str = "source.object = 'materialize.acme.orders'\n";

/// A directory with these files; `orders.wasm` of the tenant `acme` is there.
fn directory(files: &[(&str, &str)]) -> tempfile::TempDir {
    let directory = tempfile::tempdir().unwrap();
    let put = |name: &str, text: &str| {
        let path = directory.path().join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    };
    fs::create_dir_all(directory.path().join("tenants")).unwrap();
    put("sinks/acme/orders.wasm", "a component");
    for (name, text) in files {
        put(name, text);
    }
    directory
}

fn list(directory: &Path) -> Listing {
    read(directory, None, |_| None).unwrap()
}

/// The error about `acme/orders` with this file for the tenant and this for the sink.
fn refusal(tenant: &str, sink: &str) -> String {
    let files = [
        ("tenants/acme.toml", tenant),
        ("sinks/acme/orders.toml", sink),
    ];
    let directory = directory(&files);
    let listing = list(directory.path());
    let error = listing.sinks.values().next().unwrap().as_ref().unwrap_err();
    error.to_string()
}

#[test]
fn a_sink_has_the_settings_of_its_tenant_and_its_own() {
    let tenant = format!(
        "{TENANT}grants.http = ['https://h']\nlimits.memory = '64MiB'\n\
         http_rate.requests_per_second = 5\n"
    );
    let sink = format!("{SINK}commit.interval = '1s'\nsink.index = 'i'\n");
    let directory = directory(&[
        ("serve.toml", "state_dir = '/state'"),
        ("tenants/acme.toml", &tenant),
        ("sinks/acme/orders.toml", &sink),
        ("sinks/acme/.orders.toml.swp", "\0"),
        ("sinks/acme/orders.toml~", "half a fi"),
    ]);
    let listing = list(directory.path());
    assert!(listing.problems.is_empty(), "{:?}", listing.problems);
    let (name, sink) = listing.sinks.iter().next().unwrap();
    let sink = sink.as_ref().unwrap();
    assert_eq!(name.to_string(), "acme/orders");
    let config = &sink.config;
    assert_eq!(config.sink_id, "acme.orders");
    let of_tenant = sink.http_rate.requests_per_second;
    assert_eq!(of_tenant.map(u32::from), Some(5));
    assert_eq!(config.grants.http[0].url, "https://h");
    assert_eq!(config.limits.memory, 64 << 20);
    assert_eq!(config.buffer.dir, Some(PathBuf::from("/state/acme/orders")));
    assert_eq!(config.sink["index"], "i");
    let store = config.checkpoint.store.as_ref().unwrap();
    assert_eq!(store.to_string(), "file:/state/acme/orders/checkpoint");
    assert_eq!(
        sink.component,
        ComponentPlace::File(directory.path().join("sinks/acme/orders.wasm"))
    );

    let setting = |name: &str| {
        sink.settings()
            .into_iter()
            .find(|s| s.name == name)
            .unwrap()
    };
    let from = |file: &str| Origin::File(directory.path().join(file));
    assert_eq!(setting("limits.memory").origin, from("tenants/acme.toml"));
    assert_eq!(
        setting("commit.interval").origin,
        from("sinks/acme/orders.toml")
    );
    assert_eq!(setting("commit.idle_interval").origin, Origin::Default);
    assert_eq!(setting("buffer.memory").value, "\"16MiB\"");
    assert!(!format!("{listing:?}").contains("hunter2"));
}

#[test]
fn a_tenant_cannot_widen_what_is_granted() {
    for (setting, says) in [
        (
            "grants.http = ['https://evil']",
            "orders.toml:2: grants: only the operator can set this",
        ),
        (
            "limits.memory = '1TiB'",
            "limits: only the operator can set this",
        ),
        (
            "materialize.url = 'postgres://h'",
            "materialize: only the operator",
        ),
        ("grants.proxy.url = 'http://h'", "grants: only the operator"),
        (
            "grants.http = [{ url = 'https://h', client_cert_file = 'a.pem' }]",
            "grants: only the operator",
        ),
        ("secrets.a.env = 'HOME'", "secrets: only the operator"),
        ("signing.a.secret = 'a'", "signing: only the operator"),
        (
            "postgres.a.url = 'postgres://h'",
            "postgres: only the operator",
        ),
        (
            "registries.a.url = 'oci://h'",
            "registries: only the operator",
        ),
        ("buffer.dir = '/'", "buffer: only the operator"),
        (
            "checkpoint.store = 'file:/etc/passwd'",
            "checkpoint: only the operator",
        ),
        (
            "dead_letter.path = '/etc/passwd'",
            "dead_letter: only the operator",
        ),
        ("sink_id = 'another'", "sink_id: only the operator"),
        (
            "component.cache_dir = '/'",
            "component.cache_dir: unknown field",
        ),
        ("component.file = '../other/x.wasm'", "is missing"),
        (
            "component.file = '../../tenants/acme.toml'",
            "must be a file in the tenant's directory",
        ),
        (
            "component.file = '/dev/zero'",
            "must be a file in the tenant's directory",
        ),
        (
            "component.image = 'oci://ghcr.io/acme/a:1'",
            "component.image: has no digest",
        ),
        (
            "component = { image = 'oci://h/a@sha256:0', file = 'a.wasm' }",
            "component.image: conflicts with component.file",
        ),
    ] {
        let error = refusal(TENANT, &format!("{SINK}{setting}\n"));
        assert!(error.contains(says), "{error}");
    }
    let error = refusal(TENANT, "\nsource.object = 'materialize.other.orders'");
    let says =
        "orders.toml:2: source.object: materialize.other.orders is not among the tenant's objects";
    assert!(error.contains(says), "{error}");
}

#[test]
fn a_component_comes_from_a_registry_that_the_operator_grants() {
    let image = |name: &str| format!("oci://{name}@sha256:{}", "0".repeat(64));
    let granted = format!(
        "{TENANT}registries.a = {{ url = 'oci://ghcr.io/acme', public_key = 'acme.pub' }}\n"
    );
    let wants = |name: &str| format!("{SINK}component.image = '{}'\n", image(name));
    for (tenant, says) in [
        (TENANT, "none are configured"),
        (&granted, "oci://ghcr.io/acme"),
    ] {
        let error = refusal(tenant, &wants("ghcr.io/other/orders"));
        let says = format!("component.image: is not in one of the tenant's registries ({says})");
        assert!(error.contains(&says), "{error}");
    }
    let files = [
        ("tenants/acme.toml", granted.as_str()),
        ("sinks/acme/orders.toml", &wants("ghcr.io/acme/orders")),
    ];
    let directory = directory(&files);
    let listing = list(directory.path());
    let sink = listing.sinks.into_values().next().unwrap().unwrap();
    assert_eq!(sink.component.to_string(), image("ghcr.io/acme/orders"));
    let registry = &sink.config.registries["a"];
    let key = registry.public_key.as_ref().unwrap();
    assert!(key.ends_with("tenants/acme.pub") && key.is_absolute());
    // What a tenant has fetched with its password is not for others.
    let fetched = sink.config.component.fetched_dir.unwrap();
    assert!(fetched.ends_with("fetched/acme"), "{}", fetched.display());
}

#[test]
fn a_mistake_is_told_for_its_own_file_and_other_sinks_are_not_disturbed() {
    let long = "#".repeat(2 << 20);
    let mut files = vec![
        ("tenants/acme.toml", TENANT),
        ("tenants/broken.toml", "objects = 1"),
        ("sinks/acme/orders.toml", SINK),
        ("sinks/acme/half.toml", "source.obj"),
        ("sinks/acme/long.toml", &long),
        ("sinks/acme/bad name.toml", SINK),
        ("sinks/broken/a.toml", SINK),
        ("sinks/nobody/a.toml", SINK),
    ];
    let directory = directory(&files);
    std::os::unix::fs::symlink("/etc/hosts", directory.path().join("sinks/acme/out.toml")).unwrap();
    let listing = list(directory.path());
    let told = |sink: &str| {
        let name = listing
            .sinks
            .keys()
            .find(|name| name.to_string() == sink)
            .unwrap();
        listing.sinks[name].as_ref().unwrap_err().to_string()
    };
    assert_eq!(
        listing.sinks.values().filter(|sink| sink.is_ok()).count(),
        1
    );
    assert!(told("acme/half").contains("half.toml:1: invalid TOML"));
    assert!(told("broken/a").contains("tenants/broken.toml has an error"));
    assert!(told("nobody/a").contains("there is no tenant \"nobody\""));
    let problems: Vec<_> = listing.problems.iter().map(ToString::to_string).collect();
    for says in ["broken.toml:1: objects", "bad name.toml: the name must be"] {
        assert!(
            problems.iter().any(|told| told.contains(says)),
            "{says}: {problems:?}"
        );
    }
    assert_eq!(problems.len(), 2);
    // They are there, so a sink that runs is not removed.
    assert!(told("acme/long").contains("is larger than"));
    assert!(told("acme/out").contains("is a symbolic link that points outside"));

    let few = format!("sinks = 0\n{TENANT}");
    files[0].1 = &few;
    let error = refusal(&few, SINK);
    assert!(
        error.contains("the tenant is limited to 0 sinks"),
        "{error}"
    );
}

#[test]
fn the_operator_decides_where_checkpoints_are() {
    let shared = format!("{TENANT}checkpoint.store = 'file:all'\n");
    let tenants = |tenant: &str| {
        let files = [
            ("tenants/acme.toml", tenant),
            ("sinks/acme/orders.toml", SINK),
        ];
        list(directory(&files).path())
    };
    let told = tenants(&shared).problems.remove(0).to_string();
    assert!(
        told.contains("one file shared by all sinks; remove it"),
        "{told}"
    );

    let table =
        format!("{TENANT}checkpoint.store = 'postgres:a'\npostgres.a.url = 'postgres://h'\n");
    let sink = tenants(&table).sinks.into_values().next().unwrap().unwrap();
    let store = sink.config.checkpoint.store.unwrap();
    assert_eq!(store.to_string(), "postgres:a");
}

#[test]
fn a_sink_goes_on_with_a_mistake_of_its_tenant_and_not_without_a_grant() {
    let two = format!("sinks = 2\n{TENANT}");
    let directory = directory(&[
        ("tenants/acme.toml", &two),
        ("sinks/acme/orders.toml", SINK),
    ]);
    let write = |name: &str, text: &str| fs::write(directory.path().join(name), text).unwrap();
    let listing = list(directory.path());
    let (name, before) = listing.sinks.into_iter().next().unwrap();
    let before = before.unwrap();
    let present = || {
        let listing = list(directory.path());
        assert!(listing.sinks[&name].is_err());
        listing.with_present_grants(&name, &before, |_| None)
    };
    let may_go_on = || present().is_ok();
    write("sinks/acme/orders.toml", "sour");
    assert!(may_go_on());
    write("tenants/acme.toml", "objects =");
    assert!(may_go_on(), "the operator has not finished");
    write(
        "tenants/acme.toml",
        &format!("{two}limits.memory = '1MiB'\n# ?"),
    );
    let limited = present().unwrap();
    assert_eq!(limited.config.limits.memory, 1 << 20, "what is granted now");
    assert_eq!(limited.config.source, before.config.source);
    write(
        "tenants/acme.toml",
        "objects = []\nmaterialize.url = 'postgres://h'",
    );
    write("sinks/acme/orders.toml", SINK);
    assert!(!may_go_on());
    write("tenants/acme.toml", &two);
    for other in ["a", "b"] {
        write(&format!("sinks/acme/{other}.toml"), "sour");
        write(&format!("sinks/acme/{other}.wasm"), "");
    }
    assert!(
        list(directory.path()).sinks[&name].is_ok(),
        "mistakes do not count"
    );
    write("sinks/acme/a.toml", SINK);
    write("sinks/acme/b.toml", SINK);
    assert!(!may_go_on(), "there are two others");
    fs::remove_file(directory.path().join("tenants/acme.toml")).unwrap();
    assert!(!may_go_on());
}

#[test]
fn without_the_directory_nothing_is_known() {
    let error = read(Path::new("/no/such"), None, |_| None).unwrap_err();
    assert!(error.to_string().contains("--config-dir"), "{error}");
    let empty = tempfile::tempdir().unwrap();
    let error = read(empty.path(), None, |_| None).unwrap_err();
    assert!(error.to_string().contains("tenants"), "{error}");
}

#[test]
fn a_file_that_is_written_again_changes_only_the_time() {
    let files = [
        ("tenants/acme.toml", TENANT),
        ("sinks/acme/orders.toml", SINK),
    ];
    let directory = directory(&files);
    let seen = || {
        let listing = list(directory.path());
        let sink = listing.sinks.into_values().next().unwrap().unwrap();
        (sink.content, sink.written)
    };
    let first = seen();
    assert_eq!(seen(), first);
    std::thread::sleep(std::time::Duration::from_millis(20));
    let file = directory.path().join("sinks/acme/orders.toml");
    fs::write(&file, SINK).unwrap();
    let again = seen();
    assert!(again.0 == first.0 && again.1 != first.1);
    fs::write(&file, format!("{SINK}retry.attempts = 1")).unwrap();
    assert_ne!(seen().0, first.0);
    fs::write(directory.path().join("sinks/acme/orders.wasm"), "another").unwrap();
    assert_ne!(seen().0, again.0);
}

#[test]
fn no_component_can_be_larger_than_the_places_for_all() {
    for setting in ["memories = 5", "tables = 17", "table_elements = 1000001"] {
        let tenant = format!("{TENANT}limits.component.{setting}\n");
        let directory = directory(&[("tenants/acme.toml", &tenant)]);
        let problems = format!("{:?}", list(directory.path()).problems);
        assert!(problems.contains("at most"), "{problems}");
    }
}

/// The error in a tenant file.
fn tenant_error(tenant: &str) -> String {
    let directory = directory(&[("tenants/acme.toml", tenant)]);
    format!("{}", list(directory.path()).problems[0])
}

#[test]
fn removed_settings_are_refused_in_tenant_files() {
    for (setting, expected) in [
        ("secrets.a.env = 'A'", "secrets.a.hosts: is missing"),
        (
            "grants.http_private = ['10.0.0.0/8']",
            "grants.http_private: is now set per server",
        ),
    ] {
        let error = tenant_error(&format!("{TENANT}grants.http = ['https://h']\n{setting}"));
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn a_tenant_has_no_memory_budget_of_its_own() {
    let error = tenant_error(&format!("{TENANT}materialize.memory_budget = '1GiB'"));
    assert!(error.contains("move it to serve.toml"), "{error}");
}

#[test]
fn only_the_operator_configures_capabilities() {
    let section = "capabilities.redis.main.password_secret = 'p'\n";
    let error = refusal(TENANT, &format!("{SINK}{section}"));
    assert!(error.contains("capabilities: only the operator"), "{error}");
    let error = tenant_error(&format!("{TENANT}{section}"));
    assert!(
        error.contains("main.password_secret: names a secret that does not"),
        "{error}"
    );

    let tenant = format!("{TENANT}{section}secrets.p.env = 'P'");
    let directory = directory(&[
        ("tenants/acme.toml", &tenant),
        ("sinks/acme/orders.toml", SINK),
    ]);
    let listing = list(directory.path());
    let sink = listing.sinks.values().next().unwrap().as_ref().unwrap();
    assert!(sink.config.capability_names().eq(["redis"]));
    assert_eq!(
        sink.config.secrets().unwrap(),
        [],
        "not available over HTTP"
    );
}

#[test]
fn only_the_files_of_the_operator_can_read_the_environment() {
    let directory = directory(&[
        ("serve.toml", "state_dir = '/${A}'"),
        (
            "tenants/acme.toml",
            &format!("{TENANT}expand_env = true\nmaterialize.cluster = '${{A}}'"),
        ),
        (
            "sinks/acme/orders.toml",
            &format!("{SINK}sink.url = '${{A}}'"),
        ),
    ]);
    let listing = read(directory.path(), None, |_| Some("a".into())).unwrap();
    let config = &listing
        .sinks
        .values()
        .next()
        .unwrap()
        .as_ref()
        .unwrap()
        .config;
    assert_eq!(listing.serve.state_dir, Path::new("/a"));
    assert_eq!(config.materialize.cluster.as_deref(), Some("a"));
    assert_eq!(config.sink["url"], "${A}");
    assert!(refusal(TENANT, &format!("{SINK}expand_env = true")).contains("unknown field"));
}

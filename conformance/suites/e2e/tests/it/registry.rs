//! Components from a registry, by digest.
#![allow(clippy::unwrap_used, reason = "only tests use it")]

use std::ffi::OsStr;
use std::fs;
use std::path::Path;

use e2e::{Directory, Ended, Host, Kv, PATIENCE};
use registry_server::{Access, Fault, PASSWORD, Registry, Signer, TOKEN, USER};

/// The settings of a registry that wants a password, with a folder for its files.
fn registry(registry: &Registry, signer: &Signer) -> String {
    let file = |name: &str, text: &str| {
        let path = registry.folder().join(name);
        fs::write(&path, text).unwrap();
        path.display().to_string()
    };
    let password = file("password", PASSWORD);
    let key = file("cosign.pub", signer.public_key());
    let certificates = registry.certificates();
    format!(
        "registries.test = {{ url = 'oci://{}/acme', username = '{USER}', password_secret = \
         'registry', certificates = '{}', public_key = '{key}' }}\n\
         secrets.registry = {{ file = '{password}' }}\n",
        registry.host(),
        certificates.display()
    )
}

/// A registry with the signed component, and the component's name.
async fn with_component(component: &Path, signer: &Signer) -> (Registry, String) {
    let registry = Registry::start().await.unwrap();
    let component = fs::read(component).unwrap();
    let digest = registry.push("acme/kv", &component).await.unwrap();
    registry.sign("acme/kv", &digest, signer).await.unwrap();
    registry.front.set_access(Access::Token);
    let name = format!("oci://{}/acme/kv@{digest}", registry.host());
    (registry, name)
}

fn shows_no_secret(output: &str) {
    for secret in [PASSWORD, TOKEN] {
        assert!(!output.contains(secret), "{output}");
    }
}

#[tokio::test]
#[ignore = "needs docker-registry"]
async fn every_command_takes_a_component_from_a_registry_and_a_restart_needs_none() {
    // A small component, because it is compiled twice without the shared cache.
    let kv = Kv::start("kv-c").await.unwrap();
    let table = kv
        .world
        .table(&[("k", "int"), ("v", "text")])
        .await
        .unwrap();
    let insert = format!("INSERT INTO {} VALUES (1, 'a')", table.name);
    kv.world.sql(&[&insert]).await.unwrap();
    let signer = Signer::new().unwrap();
    let (server, name) = with_component(kv.component(), &signer).await;
    let settings = registry(&server, &signer);
    // Its own cache, since the one of all tests keeps what was fetched.
    let config = kv.config(&table).unwrap();
    let config = config
        .lines()
        .map(|line| match line.starts_with("cache_dir") {
            true => "cache_dir = 'cache'",
            false => line,
        });
    let config = config.collect::<Vec<_>>().join("\n");
    let config = kv
        .world
        .config_file(&format!("{settings}{config}"))
        .unwrap();
    let run = |command: &str, name: &str| {
        let arguments = [
            command.as_ref(),
            OsStr::new(name),
            "--config".as_ref(),
            config.as_ref(),
        ];
        Host::start_with(&arguments, config.parent().unwrap()).unwrap()
    };
    let ended = async |command: &str, name: &str| -> Ended {
        let ended = run(command, name).end(PATIENCE).await.unwrap();
        shows_no_secret(&ended.output);
        ended
    };
    let inspected = ended("inspect", &name).await.assert_clean();
    assert!(inspected.contains("materialize:sink@"), "{inspected}");
    ended("check", &name).await.assert_clean();
    assert!(!server.front.seen().is_empty());

    let other = name
        .replace("@sha256:", "@sha256:0")
        .split_at(name.len())
        .0
        .to_owned();
    let says = [
        "error[registry]",
        "does not have acme/kv/manifests/sha256:0",
        "check the name",
    ];
    ended("run", &other).await.assert(1, &says);
    let says = [
        "error[config]",
        "registries: no entry matches",
        "add one with its url",
    ];
    ended("run", &name.replace("/acme/", "/other/"))
        .await
        .assert(2, &says);
    let _ = server.front.seen();

    for value in 2..4 {
        let mut host = run("run", &name);
        let insert = format!("INSERT INTO {} VALUES ({value}, 'b')", table.name);
        kv.world.sql(&[&insert]).await.unwrap();
        kv.caught_up(&table, &mut host).await.unwrap();
        host.terminate().unwrap();
        shows_no_secret(&host.end(PATIENCE).await.unwrap().assert_clean());
    }
    assert_eq!(server.front.seen(), []);

    let url = kv.server.url();
    let flags = format!(
        "{settings}materialize.url = {}\nsink.store = other",
        kv.world.url()
    );
    let flags = flags
        .lines()
        .map(|line| format!("--set={}", line.replacen(" = ", "=", 1)));
    let init = [
        "init",
        &name,
        "--from",
        &table.name,
        "--key",
        "k",
        "--to",
        &url,
    ];
    let init: Vec<_> = init.into_iter().map(String::from).chain(flags).collect();
    let folder = e2e::folder().unwrap();
    for words in [init, vec!["check".into()]] {
        let words: Vec<_> = words.iter().map(OsStr::new).collect();
        let host = Host::start_from(folder.path(), &words, folder.path(), &[]).unwrap();
        shows_no_secret(&host.end(PATIENCE).await.unwrap().assert_clean());
    }

    // Not even root can create a directory in place of a file.
    let cache = config.with_file_name("cache");
    std::fs::remove_dir_all(&cache).unwrap();
    std::fs::write(cache, "").unwrap();
    let says = ["is not cached", "compiling without the cache"];
    let output = ended("check", &name).await.assert_clean();
    assert!(says.iter().all(|text| output.contains(text)), "{output}");
}

#[tokio::test]
#[ignore = "needs docker-registry"]
async fn a_name_without_a_digest_is_an_argument_that_cannot_be_used() {
    let folder = e2e::folder().unwrap();
    let arguments = ["inspect", "oci://ghcr.io/acme/kv:latest"].map(OsStr::new);
    let host = Host::start_with(&arguments, folder.path()).unwrap();
    let ended = host.end(PATIENCE).await.unwrap();
    assert_eq!(ended.code, Some(2), "{}", ended.output);
    assert!(ended.output.contains("add @sha256:"), "{}", ended.output);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs docker-registry"]
async fn a_tenant_takes_components_only_from_its_registries_and_a_slow_one_delays_no_other() {
    let directory = Directory::new(1).await.unwrap();
    let signer = Signer::new().unwrap();
    let (server, name) = with_component(directory.kv.component(), &signer).await;
    let image = format!("component.image = '{name}'");
    for sink in [0, 1] {
        fs::remove_file(directory.path(&format!("sinks/{}.wasm", directory.sinks[sink].0)))
            .unwrap();
        directory.describe(sink, &image).unwrap();
    }
    directory
        .add_tenant("acme", &registry(&server, &signer))
        .unwrap();
    let mut host = directory.serve(&[]).unwrap();
    directory.insert(0, 1).await.unwrap();
    directory.caught_up(0, &mut host).await.unwrap();
    let refused = "component.image: is not in one of the tenant's registries (none are configured)";
    assert!(host.output().contains(refused), "{}", host.output());

    // The registry stops to answer. Only the sink that needs it waits, and ends at once.
    server.front.add_fault("/", Fault::Silence);
    let granted = registry(&server, &signer);
    let _ = server.front.seen();
    directory.add_tenant("other", &granted).unwrap();
    host.until("a request to the registry", async |_| {
        !server.front.seen().is_empty()
    })
    .await;
    directory.insert(0, 2).await.unwrap();
    directory.caught_up(0, &mut host).await.unwrap();
    server.front.clear_faults();
    // A change begins anew.
    directory
        .describe(1, &format!("{image}\ncommit.interval = '1ms'"))
        .unwrap();
    directory.insert(1, 1).await.unwrap();
    directory.caught_up(1, &mut host).await.unwrap();

    host.terminate().unwrap();
    let ended = host.end(PATIENCE).await.unwrap();
    shows_no_secret(&ended.assert_clean());
}

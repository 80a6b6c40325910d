//! `plan` and `apply`: changes are looked at first, and then put into the directory.

use std::ffi::OsStr;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use e2e::{Ended, PATIENCE};

use super::*;

async fn run(arguments: &[&dyn AsRef<OsStr>], folder: &Path) -> Ended {
    let arguments: Vec<_> = arguments.iter().map(|word| word.as_ref()).collect();
    let host = Host::start_with(&arguments, folder).unwrap();
    host.end(PATIENCE).await.unwrap()
}

/// Copies a folder with everything in it.
fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap().map(Result::unwrap) {
        let to = to.join(entry.file_name());
        match entry.path().is_dir() {
            true => copy(&entry.path(), &to),
            false => drop(fs::copy(entry.path(), to).unwrap()),
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn a_plan_is_applied_once_and_only_to_what_it_was_made_for() {
    let directory = Directory::new(2).await.unwrap();
    let mut host = directory.serve(&[]).unwrap();
    for sink in 0..4 {
        directory.insert(sink, 1).await.unwrap();
        directory.caught_up(sink, &mut host).await.unwrap();
    }
    let live = directory.path("");
    let folder = live.parent().unwrap();
    let new = folder.join("new");
    let plan = folder.join("plan.json");
    for part in ["tenants", "sinks"] {
        copy(&live.join(part), &new.join(part));
    }
    let planning = async || {
        let words: [&dyn AsRef<OsStr>; 7] = [
            &"plan",
            &"--config-dir",
            &live,
            &"--from",
            &new,
            &"--out",
            &plan,
        ];
        run(&words, folder).await
    };
    let same = planning().await.assert_clean();
    assert!(
        same.contains("0 to add, 0 to change, 0 to remove, 4 unchanged"),
        "{same}"
    );

    let path = new.join("sinks/acme/s0.toml");
    let original = fs::read_to_string(&path).unwrap();
    fs::write(&path, e2e::edited(&original, "key = [", "key = ['v', ")).unwrap();
    let told = planning().await.assert_clean();
    assert!(
        told.contains("if source.key affects its rows, the sink stops until `resnapshot`"),
        "{told}"
    );
    fs::write(&path, original).unwrap();

    // One sink is changed, one removed, and one added.
    let file = |name: &str| new.join("sinks/acme").join(name);
    let first = fs::read_to_string(file("s0.toml")).unwrap();
    let changed = first.replace("idle_interval = '50ms'", "idle_interval = '60ms'");
    fs::write(file("s0.toml"), changed).unwrap();
    fs::rename(file("s1.toml"), file("s2.toml")).unwrap();
    fs::rename(file("s1.wasm"), file("s2.wasm")).unwrap();
    let mistake = first.replace("store = ", "stare = ");
    fs::write(file("s3.toml"), &mistake).unwrap();
    fs::copy(file("s2.wasm"), file("s3.wasm")).unwrap();
    let refused = planning().await;
    refused.assert(1, &["acme/s3", "stare"]);
    fs::remove_file(file("s3.toml")).unwrap();
    let told = planning().await.assert_clean();
    for says in [
        "~ acme/s0\n    commit.idle_interval: \"50ms\" -> \"60ms\"\n",
        "- acme/s1\n+ acme/s2\n",
        "1 to add, 1 to change, 1 to remove, 2 unchanged",
    ] {
        assert!(told.contains(says), "{says:?} is not in:\n{told}");
    }
    assert!(
        live.join("sinks/acme/s1.toml").exists(),
        "nothing is applied yet"
    );

    // Somebody else changes the directory meanwhile.
    let other = fs::read_to_string(live.join("sinks/other/s0.toml")).unwrap();
    fs::write(
        live.join("sinks/other/s0.toml"),
        format!("# by hand\n{other}"),
    )
    .unwrap();
    let outdated = run(&[&"apply", &plan], folder).await;
    outdated.assert(2, &["other/s0.toml has changed since the plan was created"]);
    assert!(live.join("sinks/acme/s1.toml").exists());

    assert_eq!(planning().await.code, Some(0));
    run(&[&"apply", &plan], folder).await.assert_clean();
    assert!(!live.join("sinks/acme/s1.toml").exists());
    let again = run(&[&"apply", &plan], folder).await;
    again.assert(2, &["has changed since the plan was created"]);
    host.until_logged("removed").await;
    for sink in [0, 2, 3] {
        directory.insert(sink, 2).await.unwrap();
        directory.caught_up(sink, &mut host).await.unwrap();
    }
    let whole = directory.sinks[1].2.stored().unwrap().unwrap().epoch;
    assert_eq!(whole, 1, "the removed sink writes no more");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn a_plan_shows_that_another_component_switches_the_form_of_values() {
    let directory = Directory::new(1).await.unwrap();
    let file = directory.path("sinks/acme/s0.toml");
    let config = fs::read_to_string(&file).unwrap();
    fs::write(
        file,
        e2e::edited(&config, "key = [", "typed_values = true, key = ["),
    )
    .unwrap();
    directory
        .write("serve.toml", &shared_cache("kv-rust"))
        .unwrap();
    let new = directory.path("");
    let folder = new.parent().unwrap();
    let old = folder.join("old");
    copy(&new, &old);
    let released = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../../fixtures/compat/v0.1/kv-rust.wasm"
    );
    fs::copy(released, old.join("sinks/acme/s0.wasm")).unwrap();
    for (live, from, form) in [(&old, &new, "typed"), (&new, &old, "text")] {
        let ended = run(&[&"plan", &"--config-dir", live, &"--from", from], folder).await;
        let output = ended.assert_clean();
        let expected = format!("values become {form}: the sink stops until `resnapshot`");
        assert!(output.contains(&expected), "{output}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_plan_says_whether_an_edited_query_sends_every_row_again() {
    let world = e2e::World::start().await.unwrap();
    let table = world.table(&[("k", "int NOT NULL"), ("v", "text")]).await;
    let table = table.unwrap().name;
    let write = |name: &str, url: &str, columns: &str| {
        let folder = world.file(name);
        let tenant = format!(
            "objects = ['materialize.public.*']\nallow_queries = true\nmaterialize.url = '{url}'\n\
             grants.http = ['https://hooks.example']"
        );
        let sink = format!(
            "version = 2\ncomponent.file = 'builtin:webhook'\nsink.url = 'https://hooks.example'\n\
             source = {{ query = 'SELECT {columns} FROM {table}', name = 'q', key = 'k', typed_values = true }}"
        );
        let cache = e2e::cache(&e2e::guest("webhook").unwrap()).unwrap();
        let serve = format!("cache_dir = {cache:?}");
        for (file, text) in [
            ("tenants/acme.toml", tenant),
            ("sinks/acme/s.toml", sink),
            ("serve.toml", serve),
        ] {
            fs::create_dir_all(folder.join(file).parent().unwrap()).unwrap();
            fs::write(folder.join(file), text).unwrap();
        }
        folder
    };
    let live = write("live", world.url(), "k, v");
    for (columns, expected) in [
        ("k", "so the sink sends every row again"),
        ("k, v, k AS added", "so the sink sends only the difference"),
        ("k, k AS v", "so the sink stops"),
        ("k, missing", "the queries could not be compared"),
    ] {
        // Only the approved connection is used.
        let new = write("new", "postgres://u@127.0.0.1:1/db", columns);
        let words: [&dyn AsRef<OsStr>; 5] = [&"plan", &"--config-dir", &live, &"--from", &new];
        run(&words, &world.file("")).await.assert(0, &[expected]);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn a_plan_waits_once_for_a_silent_server_and_needs_no_cache() {
    let folder = e2e::folder().unwrap();
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let tenant = format!(
        "objects = ['materialize.public.*']\nallow_queries = true\ngrants.http = ['https://hooks.example']\n\
         materialize.url = 'postgres://u@{}/db?sslmode=disable'",
        silent.local_addr().unwrap()
    );
    let [live, new] = [("live", "k, v"), ("new", "k")].map(|(name, columns)| {
        let directory = folder.path().join(name);
        fs::create_dir_all(directory.join("tenants")).unwrap();
        fs::create_dir_all(directory.join("sinks/acme")).unwrap();
        fs::write(directory.join("tenants/acme.toml"), &tenant).unwrap();
        for sink in ["a", "b"] {
            let text = format!(
                "version = 2\ncomponent.file = 'builtin:webhook'\nsink.url = 'https://hooks.example/{sink}'\n\
                 source = {{ query = 'SELECT {columns} FROM t', name = 'q', key = 'k' }}"
            );
            fs::write(directory.join(format!("sinks/acme/{sink}.toml")), text).unwrap();
        }
        directory
    });
    let cache = folder.path().join("mz-wasm-sink/components");
    fs::create_dir_all(&cache).unwrap();
    fs::set_permissions(&cache, fs::Permissions::from_mode(0o775)).unwrap();

    let words: [&dyn AsRef<OsStr>; 5] = [&"plan", &"--config-dir", &live, &"--from", &new];
    let variables = [("XDG_CACHE_HOME", folder.path().to_str().unwrap())];
    let host = Host::start_in(&words.map(AsRef::as_ref), folder.path(), &variables).unwrap();
    let ended = host.end(PATIENCE).await.unwrap();
    ended.assert(0, &["compiling without a cache"]);
    assert_eq!(ended.stdout.matches("does not respond").count(), 2);
    silent.set_nonblocking(true).unwrap();
    assert!(silent.incoming().map_while(Result::ok).count() <= 1);
}

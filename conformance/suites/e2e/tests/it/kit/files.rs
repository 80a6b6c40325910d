//! Files that the kit reads and writes: scenarios, recorded streams and results.

use std::process::{Command, Stdio};

use e2e::{Host, PATIENCE, World, program};

use super::{KV, Kit, says};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn scenarios_of_an_author_run_and_results_are_written_for_other_programs() {
    let kit = Kit::new("kv-rust", KV);
    let own = "# Tea.\nview teas (id bigint) key (id)\nbatch\n+ teas [1]\nbatch\n- teas [1]\n";
    std::fs::write(kit.file("tea.txt"), own).unwrap();
    let folder = kit.folder.path().to_string_lossy();
    let results = kit.file("junit.xml");
    let junit = results.to_string_lossy();
    let arguments = ["--scenarios", &folder, "--only", "tea", "--junit", &junit];
    let ended = kit.run(&arguments).await;
    says(&ended, 0, &["  ok   tea", "1 test passed (1 run, "]);
    let xml = std::fs::read_to_string(results).unwrap();
    assert!(xml.contains("tests=\"1\" failures=\"0\""), "{xml}");

    std::fs::write(kit.file("tea.txt"), own.replace("- teas", "-- teas")).unwrap();
    let ended = kit.run(&["--scenarios", &folder]).await;
    ended.assert(2, &["tea, line 6", "is not one of"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn no_file_in_a_folder_of_scenarios_is_skipped_silently() {
    let kit = Kit::new("webhook", "");
    let folder = kit.file("scenarios");
    std::fs::create_dir(&folder).unwrap();
    for name in ["a.scenario", "b.txt", "c.TXT", "d.text", ".hidden"] {
        let scenario =
            format!("# From {name}.\nview teas (id bigint) key (id)\nbatch\n+ teas [1]\n");
        std::fs::write(folder.join(name), scenario).unwrap();
    }
    let folder = folder.to_string_lossy();
    let ended = kit.run(&["--list", "--scenarios", &folder]).await;
    says(&ended, 0, &["From a.scenario", "From b.txt", "From c.TXT"]);
    assert!(
        ended.stderr.ends_with("are not: d.text\n"),
        "{}",
        ended.stderr
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn a_recorded_stream_has_other_values_and_can_be_played() {
    let world = World::simulated(materialize_sim::Options::default())
        .await
        .unwrap();
    let table =
        "CREATE TABLE people (id bigint, name text, born date) WITH (RETAIN HISTORY FOR '1h')";
    let rows = "INSERT INTO people VALUES (17001815, 'Ada Lovelace', '1815-12-10'), (18001912, 'Alan Turing', NULL)";
    world.sql(&[table, rows]).await.unwrap();
    let file = world.file("people.jsonl");
    let record = [
        "record",
        "people",
        "--key",
        "id",
        "--for",
        "1s",
        "--url",
        world.url(),
        "--out",
    ];
    let record: Vec<_> = record.iter().map(AsRef::as_ref).collect();
    let arguments = [&record[..], &[file.as_os_str()]].concat();
    let host = Host::start_with(&arguments, file.parent().unwrap()).unwrap();
    let ended = host.end(PATIENCE).await.unwrap();
    says(&ended, 0, &["2 rows of \"people\"", "pseudonymized values"]);
    let recorded = std::fs::read_to_string(&file).unwrap();
    // Short values could be there by chance.
    for value in ["Lovelace", "Turing", "1815-12-10", "17001815", "18001912"] {
        assert!(!recorded.contains(value), "{value} is in {recorded}");
    }
    let kit = Kit::new("kv-rust", KV);
    let ended = kit
        .run(&["--stream", &file.to_string_lossy(), "--calls", "3"])
        .await;
    says(&ended, 0, &["  ok   people", "people/crash-before"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_recording_without_a_complete_snapshot_keeps_the_earlier_file() {
    let (world, _) = World::controlled().await.unwrap();
    let view = "CREATE VIEW one (id) AS VALUES (1)";
    world.sql(&[view]).await.unwrap();
    let file = world.file("one.jsonl");
    std::fs::write(&file, "earlier").unwrap();
    let out = format!("--out={}", file.display());
    let arguments = ["record", "one", "--key=id", &out, "--url", world.url()];
    let host = Host::start_with(&arguments.map(AsRef::as_ref), file.parent().unwrap()).unwrap();
    let ended = host.end(PATIENCE).await.unwrap();
    ended.assert(1, &["no changes to record"]);
    assert_eq!(std::fs::read_to_string(file).unwrap(), "earlier");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_recording_reports_a_key_that_is_unknown_or_not_unique() {
    let options = materialize_sim::Options::default();
    let world = World::simulated(options).await.unwrap();
    let table = "CREATE TABLE t (id int, v text) WITH (RETAIN HISTORY FOR '1h')";
    let rows = "INSERT INTO t VALUES (1, 'a'), (1, 'b')";
    world.sql(&[table, rows]).await.unwrap();
    let url = world.url();
    let out = world.file("t.jsonl");
    for (key, code, text) in [
        ("idd", 1, r#"--key from "id", "v""#),
        ("id", 0, "the same key"),
        ("v", 0, "not proved unique"),
    ] {
        let line = format!("record t --key={key} --for=1s --url={url} --out");
        let words = line.split(' ').map(AsRef::as_ref);
        let arguments: Vec<_> = words.chain([out.as_os_str()]).collect();
        let host = Host::start_with(&arguments, out.parent().unwrap()).unwrap();
        host.end(PATIENCE).await.unwrap().assert(code, &[text]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_recording_checks_its_output_before_the_snapshot() {
    let (world, _) = World::controlled().await.unwrap();
    // The snapshot of this view never completes, so only an earlier check can find the directory.
    let view = "CREATE VIEW one (id) AS VALUES (1)";
    world.sql(&[view]).await.unwrap();
    let directory = world.file("directory");
    let new = world.file("new.jsonl");
    std::fs::create_dir(&directory).unwrap();
    for (path, error) in [
        (&directory, "Is a directory"),
        (&new, "no changes to record"),
    ] {
        let out = format!("--out={}", path.display());
        let arguments = ["record", "one", "--key=id", &out, "--url", world.url()];
        let host = Host::start_with(&arguments.map(AsRef::as_ref), &directory).unwrap();
        host.end(PATIENCE).await.unwrap().assert(1, &[error]);
    }
    assert!(!new.exists());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn sql_that_is_typed_reaches_the_target() {
    let kit = Kit::new("kv-rust", KV);
    let mut dev = Command::new(program().unwrap())
        .arg("dev")
        .arg(&kit.component)
        .arg("--config")
        .arg(kit.file("kit.toml"))
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let typed = "CREATE TABLE items (id int, name text) WITH (RETAIN HISTORY FOR '1h');\n\
                 INSERT INTO items\nVALUES (1, 'tea'), (10, 'gone');\nDELETE FROM items WHERE id > 5;\n\
                 SELECT * FROM items;\nSELECT nothing;\n";
    std::io::Write::write_all(&mut dev.stdin.take().unwrap(), typed.as_bytes()).unwrap();
    let output = tokio::task::spawn_blocking(|| dev.wait_with_output())
        .await
        .unwrap()
        .unwrap();
    let output = String::from_utf8_lossy(&output.stdout).into_owned();
    for says in [
        "postgres://materialize@",
        "items: the sink starts once you create it\nok\nstarting the sink",
        "1\ttea\nok",
        "error: ",
        r#"items: [{"id":1,"name":"tea"}]"#,
    ] {
        assert!(output.contains(says), "{says} is not in {output}");
    }
}

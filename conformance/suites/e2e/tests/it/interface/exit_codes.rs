//! Exit code 0 means that what was asked for has happened.

use std::collections::BTreeSet;

use serde_json::json;

use super::{Site, commands_with};

/// A line of `sh`, its exit code, and a part of its output. `no COMMAND` answers a prompt with "n".
type Case = (&'static str, i32, &'static str);

/// The commands that need no sink, and the sink of `run`, whose table has a row that is too large.
#[rustfmt::skip]
const SINGLE: &[Case] = &[
    ("$MZ man > /dev/full", 1, "error[output]"),
    ("$MZ completions bash > /dev/full", 1, "error[output]"),
    ("$MZ example-config > /dev/full", 1, "error[output]"),
    ("$MZ example-config | head -1", 0, "#"),
    ("$MZ inspect x.toml", 2, "error["),
    ("$MZ demo --rows many", 2, "invalid value"),
    ("$MZ emulate kv --listen ${SERVER#http://}", 1, "error["),
    ("$MZ new d --lang rust", 2, "error["),
    ("$MZ build d", 2, "error["),
    ("$MZ test turbopuffer --config mz-wasm-sink.toml --target turbopuffer --only nothing", 2, "error["),
    ("$MZ serve --config-dir nowhere", 2, "error["),
    ("echo t | $MZ init webhook --config new.toml", 2, "--from is missing"),
    ("$MZ tail nothing --url \"$SOURCE\"", 1, "nothing"),
    ("$MZ record nothing --url \"$SOURCE\" --key k --out t.jsonl", 1, "nothing"),
    ("echo 'CREATE TABLE t (k int, v text);' | $MZ dev turbopuffer --config mz-wasm-sink.toml --target turbopuffer", 0, "ok"),
    ("echo 'CREATE TABLE t (k int, v text); SELEC 1;' | $MZ dev turbopuffer --config mz-wasm-sink.toml --target turbopuffer", 1, "error[script]"),
    ("echo 'CREATE TABLE other (k int);' | $MZ dev turbopuffer --config mz-wasm-sink.toml --target turbopuffer", 1, "error[script]"),
    ("$MZ check --set source.object=nothing", 1, "1 error"),
    ("$MZ checkpoint show", 1, "no checkpoint"),
    ("$MZ status --check", 1, "never started"),
    ("$MZ run --once --set source.object=nothing", 1, "nothing"),
    ("$MZ run --once", 4, "1 row is a dead letter"),
    ("$MZ status --check --strict", 1, "needs attention"),
    ("$MZ dlq list > /dev/full", 1, "error[output]"),
    ("$MZ dlq show 0000000000", 2, "error["),
    ("no dlq replay --all", 1, "nothing was written"),
    ("$MZ dlq replay --all --yes", 1, "1 dead letter kept"),
    ("no dlq discard --all", 1, "nothing was discarded"),
    ("echo y | $MZ dlq discard --all", 2, "use --yes"),
    ("$MZ dlq discard --all --yes", 0, "1 dead letter discarded"),
    ("$MZ verify", 1, "1 is missing"),
    ("$MZ verify --repair --dry-run", 1, "nothing was repaired"),
    ("no verify --repair", 1, "nothing was repaired"),
    ("$MZ verify --repair --yes", 1, "some rows could not be repaired"),
    ("$MZ checkpoint export > /dev/full", 1, "error[output]"),
    ("true | $MZ checkpoint import --from - --yes", 1, "error["),
    ("$MZ checkpoint export | $MZ checkpoint import --from -", 2, "use --yes"),
    ("no checkpoint accept-component", 1, "nothing was changed"),
    ("no checkpoint accept-endpoint", 1, "nothing was changed"),
    ("no checkpoint reset", 1, "nothing was changed"),
    ("no resnapshot", 1, "nothing was changed"),
    ("$MZ resnapshot --view nothing --yes", 1, "nothing"),
    ("no retire", 1, "nothing was removed"),
    ("$MZ retire --yes", 0, "removed"),
];

/// The commands for `serve`, whose sink has one tampered row.
#[rustfmt::skip]
const SERVED: &[Case] = &[
    ("$MZ sinks --socket nowhere", 1, "does not respond"),
    ("$MZ logs acme/nothing", 2, "no sink"),
    ("$MZ explain acme/s --row nothing=1", 2, "pass --row"),
    ("$MZ resend acme/s --where nothing=1 --yes", 2, "has no column"),
    ("$MZ pause acme/s", 0, "pausing"),
    ("$MZ restart acme/s", 1, "error[paused]"),
    ("$MZ resume acme/nothing", 2, "no sink"),
    ("$MZ verify acme/s --repair --yes --json > report && grep -c -v '^{' report; tail -1 report", 0, "0\n{\"is_right\":true"),
    ("cp -r d new && echo = > new/sinks/acme/bad.toml && $MZ plan --config-dir d --from new --out plan", 1, "found 1 error"),
    ("$MZ apply plan", 2, "error["),
    ("sed s/public.t/public.nothing/ x.toml | $MZ deploy --config /dev/stdin --name acme/x --server $SERVER", 1, "nothing"),
    ("$MZ rollback acme/s --server $SERVER", 1, "error["),
    ("$MZ remove acme/nothing --server $SERVER", 1, "error["),
];

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn a_command_fails_unless_it_has_done_what_was_asked() {
    let tested = |command: &&str| {
        let starts = [format!("$MZ {command} "), format!("no {command}")];
        (SINGLE.iter().chain(SERVED)).any(|(line, ..)| {
            starts
                .iter()
                .any(|start| format!("{line} ").contains(start))
        })
    };
    let untested = BTreeSet::from_iter(
        commands_with("")
            .into_iter()
            .filter(|command| !tested(command)),
    );
    assert_eq!(untested, BTreeSet::new(), "each command needs a case");

    let mut site = Site::new().await;
    site.sql(&format!(
        "INSERT INTO t SELECT g, {} FROM generate_series(3, 3) g",
        Site::TOO_LARGE
    ))
    .await;
    // A repair skips keys that have changed at the last committed time.
    site.sql("INSERT INTO t VALUES (4, 'four')").await;
    let _host = site.serve().await;
    site.tamper(
        "s",
        json!({ "patch_rows": [{ "id": "1", "v": "tampered" }] }),
    )
    .await;
    let mut wrong = Vec::new();
    for (line, code, text) in SINGLE.iter().chain(SERVED) {
        // `script` provides the terminal.
        let no = "no() { echo n | script --quiet --return --command \"$MZ $*\" /dev/null; }";
        let ended = site.shell(&format!("{no}; {line}")).await;
        if ended.code != Some(*code) || !ended.output.contains(text) {
            wrong.push(format!("{line}: {:?}\n{}", ended.code, ended.output));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

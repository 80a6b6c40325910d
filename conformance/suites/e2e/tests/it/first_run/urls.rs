//! The path and query of a URL can be a token.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use super::{CONFIG, Shell};

const TOKEN: &str = "3q7lm2v";

impl Shell {
    fn mode(&self, name: &str) -> u32 {
        let metadata = fs::metadata(self.directory.path().join(name)).unwrap();
        metadata.permissions().mode() & 0o777
    }

    async fn output(&self, line: &str) -> String {
        self.start(line).end(e2e::PATIENCE).await.unwrap().output
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn no_command_shows_more_than_the_origin_of_a_webhook() {
    let shell = Shell::new().await;
    // This server has no such path, so every delivery fails.
    let origin = shell.world.turbopuffer.url();
    let to = format!("{origin}/catch/123456/{TOKEN}");
    let flags = format!("webhook --from totals --to {to}");
    let mut lines = Vec::new();
    for command in [
        "run --once",
        "run --once --log-format json",
        "run --once --set sink.method=PUT",
        "run --once --set sink.headers.x-other=1",
        "check",
        "check --json",
        "status",
        "status --json",
        "status --failure",
        "checkpoint show",
        "dlq list",
        "resnapshot",
        "retire",
    ] {
        lines.push(format!("{command} {flags}"));
    }
    lines.extend([
        format!("run --once {flags}?key={TOKEN}"),
        format!("run --once {flags}*"),
        format!("run --once {flags} --set sink.url={origin}/other/{TOKEN}"),
        format!("run --once {flags} --allow {to}/more --secret key=MATERIALIZE_URL@{to}"),
        format!("init {flags}"),
    ]);
    lines.extend(["check", "run --once", "status", "inspect"].map(String::from));
    for line in lines {
        let output = shell.output(&line).await;
        assert!(
            !output.contains(TOKEN) && !output.contains("/catch"),
            "{line}: {output}"
        );
    }
    assert!(shell.read(CONFIG).contains(TOKEN));
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_file_with_a_webhooks_path_or_query_is_private() {
    let shell = Shell::new().await;
    let origin = shell.world.turbopuffer.url();
    shell.write("usual", "");
    let usual = shell.mode("usual");
    for (name, sink, rest, is_private) in [
        ("path.toml", "webhook", "/catch/abc", true),
        ("query.toml", "webhook", "?key=abc", true),
        ("usual", "webhook", "/abc --force", true),
        ("origin.toml", "webhook", "/", false),
        ("search.toml", "opensearch", "/prefix", false),
    ] {
        let line = format!("init {sink} --from totals --config {name} --to {origin}{rest}");
        let output = shell.output(&line).await;
        assert_eq!(output.contains("mode 0600"), is_private, "{output}");
        assert_eq!(
            shell.mode(name),
            if is_private { 0o600 } else { usual },
            "{line}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_recording_is_private_even_if_it_replaces_a_file() {
    let shell = Shell::new().await;
    shell.write("old.jsonl", &"old\n".repeat(10_000));
    for name in ["new.jsonl", "old.jsonl"] {
        let line = format!("record orders --key id --for 1ms --out {name}");
        shell.expect(&line, 0, "recorded").await;
        assert_eq!(shell.mode(name), 0o600);
        assert!(!shell.read(name).contains("old\n"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_address_on_the_command_line_has_the_limit_of_the_configuration() {
    let shell = Shell::new().await;
    let origin = shell.world.turbopuffer.url();
    let long = format!("{origin}/{}", "a".repeat(64 << 10));
    let webhook = format!("run webhook --from totals --to {origin}");
    for command in [
        "run webhook --from totals --to ".to_owned(),
        "init redis --from totals --to ".into(),
        format!("{webhook} --allow "),
        format!("{webhook} --secret key=KEY@"),
        format!("{webhook} --set sink.url="),
        "tail orders --url ".into(),
        "sinks --server ".into(),
    ] {
        let output = shell
            .expect(&(command + &long), 2, "the limit for a URL is 65536")
            .await;
        assert!(output.len() < 1000, "{output}");
    }
    assert!(shell.is_empty());
}

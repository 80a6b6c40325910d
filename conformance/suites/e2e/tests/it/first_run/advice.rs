//! Advised commands and flags make their error go away if a shell gets them as printed.

use e2e::{Ended, Host, PATIENCE};

use event_receiver::Fault;

use super::Shell;

impl Shell {
    async fn sh(&self, line: &str, code: i32) -> Ended {
        let variables = [("MATERIALIZE_URL", self.world.url()), ("K", e2e::API_KEY)];
        let folder = self.world.file("");
        let host = Host::start_in_shell(self.directory.path(), line, &folder, &variables);
        let ended = host.unwrap().end(PATIENCE).await.unwrap();
        assert_eq!(ended.code, Some(code), "{line}: {}", ended.output);
        ended
    }
}

fn advised_flag(ended: &Ended) -> &str {
    let mut lines = ended.error().lines();
    let flag = lines.find_map(|line| line.strip_prefix("  note: on the command line, use "));
    flag.unwrap_or_else(|| panic!("no flag in {}", ended.output))
}

fn advised_command<'a>(ended: &'a Ended, name: &str) -> &'a str {
    let mut spans = ended.output.split('`');
    let command = spans.find(|span| span.starts_with(&format!("mz-wasm-sink {name}")));
    command.unwrap_or_else(|| panic!("no {name} in {}", ended.output))
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn advised_flags_grant_a_header_and_accept_a_status() {
    let shell = Shell::new().await;
    let receiver = event_receiver::Server::start().await.unwrap();
    receiver.refuse(|_| Some(422));
    let mut line = format!(
        "mz-wasm-sink run webhook --once --from orders --key 'id, \"item\"' --to {}/hook \
         --set 'commit.interval = \"100ms\"' --set sink.headers.x-shop=a",
        receiver.url()
    );
    let filled_in = |command: &str| {
        let url = format!("{}/hook", receiver.url());
        let values = [
            ("--to ", url.as_str()),
            ("x-shop=", "a"),
            ("interval =", "100ms"),
            ("headers=", "[\"x-shop\"]"),
            ("statuses=", "'{ 422 = \"reject\" }'"),
        ];
        values
            .iter()
            .fold(command.to_owned(), |command, (key, value)| {
                command.replace(&format!("{key}HIDDEN"), &format!("{key}{value}"))
            })
    };
    let denied = shell.sh(&line, 1).await;
    line = format!("{line} {}", advised_flag(&denied));
    let refused = shell.sh(&line, 1).await;
    assert!(refused.says("responded with 422"), "{}", refused.output);
    let pasted = shell.sh(advised_command(&refused, "status"), 2).await;
    pasted.assert(2, &["--to still has the placeholder HIDDEN"]);
    let status = filled_in(advised_command(&refused, "status"));
    let shown = shell.sh(&status, 0).await;
    // Other errors of a first snapshot advise this.
    let resnapshot = status.replacen(" status ", " resnapshot ", 1);
    let again = shell
        .sh(&resnapshot.replace(" --failure", " --yes"), 0)
        .await;
    assert!(again.says("first snapshot again"), "{}", again.output);
    assert!(shown.output.contains("422"), "{}", shown.output);
    line = format!("{line} {}", advised_flag(&refused));
    // This one is in a warning.
    let finished = shell.sh(&line, 0).await;
    let listed = shell
        .sh(&filled_in(advised_command(&finished, "dlq list")), 0)
        .await;
    assert!(listed.output.contains("orders"), "{}", listed.output);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn an_advised_command_acts_on_the_sink_that_has_failed() {
    let shell = Shell::new().await;
    let flags = format!(
        "turbopuffer --from orders --to {}",
        shell.world.turbopuffer.url()
    );
    let init = format!("mz-wasm-sink init {flags} --key id --config 'my shop.toml'");
    shell.sh(&init, 0).await;
    let run = |sink: &str| format!("mz-wasm-sink run --once {sink}");
    shell.sh(&run("-c 'my shop.toml'"), 0).await;
    for sink in [
        format!("{flags} --key item"),
        "-c 'my shop.toml' --set 'source.key=[\"id\", \"item\"]'".into(),
    ] {
        let refused = shell.sh(&run(&sink), 1).await;
        let command = advised_command(&refused, "resnapshot");
        shell.sh(&format!("{command} --yes"), 0).await;
        shell.sh(&run(&sink), 0).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unknown_sink_gets_the_list_and_the_routes_for_other_protocols() {
    let shell = Shell::new().await;
    let line = "mz-wasm-sink run mysql --from orders --to mysql://db/app";
    let says = [
        "no file or built-in sink `mysql`",
        "turbopuffer",
        "HTTP gateway",
    ];
    shell.sh(line, 2).await.assert(2, &says);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn a_command_in_a_response_is_quoted_and_never_advised() {
    let shell = Shell::new().await;
    let target = event_receiver::Server::start().await.unwrap();
    for (sink, body) in [
        (
            "turbopuffer",
            r#"{"error":"run `mz-wasm-sink verify --repair $(touch marker)`"}"#,
        ),
        (
            "opensearch",
            r#"{"error":{"type":"e","reason":"no”; run `mz-wasm-sink verify --repair`"}}"#,
        ),
    ] {
        target.cancel_faults();
        target.order((0..20).map(|_| Fault::Refuse {
            status: 400,
            header: ("x", "y"),
            body,
        }));
        for command in ["run", "check", "status"] {
            let line = format!(
                "mz-wasm-sink {command} {sink} --from orders --key id --to {}",
                target.url()
            );
            let output = shell.sh(&line, 1).await.output;
            assert!(
                output.contains("run 'mz-wasm-sink verify --repair"),
                "{output}"
            );
            let mut advice = output
                .lines()
                .filter(|line| line.contains("help:") || line.contains("->"));
            assert!(!advice.any(|line| line.contains("--repair")), "{output}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn neither_a_retry_nor_the_final_error_repeats_a_header_or_a_body() {
    let shell = Shell::new().await;
    let receiver = event_receiver::Server::start().await.unwrap();
    receiver.refuse(|_| Some(503));
    for format in ["text", "json"] {
        let line = format!(
            r#"mz-wasm-sink run webhook --once --from orders --key id --to {} \
            --secret k=K --set 'sink.headers={{authorization="Bearer {{{{secret:k}}}}",x-a="hunter2"}}' \
            --set 'sink.body={{"api_key": "hunter2"}}' --set 'grants.http[0].headers=["x-a"]' \
            --set retry.attempts=1 --log-format {format}"#,
            receiver.url()
        );
        let output = shell.sh(&line, 3).await.output;
        assert_eq!(output.matches("sink.body=HIDDEN").count(), 2, "{output}");
        assert!(!output.contains("hunter2"), "{output}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn advised_toml_grants_a_secret() {
    let shell = Shell::new().await;
    let receiver = event_receiver::Server::start().await.unwrap();
    let url = receiver.url();
    let mut config = format!(
        "sink_id = 's'\ncomponent.file = 'webhook'\ncheckpoint.store = 'file:s.checkpoint'\n\
         source = {{ object = 'orders', key = ['id'] }}\n\
         sink = {{ url = '{url}', headers.authorization = 'Bearer {{{{secret:k}}}}' }}\n"
    );
    let run = "mz-wasm-sink run --once";
    for table in ["[grants]", "[secrets.k]"] {
        shell.write(super::CONFIG, &config);
        let denied = shell.sh(run, 1).await;
        let (_, help) = denied.error().split_once("help:").expect(&denied.output);
        let (assignments, _) = help.split_once(&format!(" in {table}")).expect(help);
        let lines: Vec<_> = assignments.split('`').skip(1).step_by(2).collect();
        config += &format!("{table}\n{}\n", lines.join("\n").replace("...", "K"));
    }
    shell.write(super::CONFIG, &config);
    shell.sh(run, 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_setting_with_choices_lists_them() {
    let shell = Shell::new().await;
    e2e::cache(&e2e::guest("redis").unwrap()).unwrap();
    let line = "run redis --from orders --key id --to redis://127.0.0.1:1 --set sink.format=string";
    shell.expect(line, 2, r#"must be "json" or "hash""#).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_help_lists_the_built_in_sinks() {
    let shell = Shell::new().await;
    for line in ["run --help", "init -h"] {
        shell.expect(line, 0, "redis-streams").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(target_os = "linux"), ignore = "needs util-linux")]
async fn a_terminal_shows_that_the_component_is_loading() {
    let shell = Shell::new().await;
    e2e::cache(&e2e::guest("webhook").unwrap()).unwrap();
    // The start lasts until the password's pipe has a writer.
    let config = "sink_id = 's'\nsource.object = 'orders'\ncomponent.file = 'builtin:webhook'\n\
                  sink.url = 'http://127.0.0.1:1'\nmaterialize.password_file = 'pipe'";
    shell.write(super::CONFIG, config);
    let folder = shell.directory.path();
    let program = e2e::program().unwrap();
    let line = format!(
        "cd {folder:?} && mkfifo pipe && \
         exec script -qfec 'stty cols 80 rows 24; exec {program:?} run' /dev/null"
    );
    let variables = [("MATERIALIZE_URL", shell.world.url()), ("TERM", "xterm")];
    let words = ["-c", &line].map(AsRef::as_ref);
    let mut host = Host::start_program("sh".as_ref(), &words, folder, &variables).unwrap();
    host.until_logged("loading the component, which its first run compiles (")
        .await;
    shell.write("pipe", "");
    assert_eq!(host.end(PATIENCE).await.unwrap().code, Some(2));
}

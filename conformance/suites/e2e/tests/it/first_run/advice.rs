//! Advised commands and flags make their error go away if a shell gets them as printed.

use e2e::{Ended, Host, PATIENCE};

use super::Shell;

impl Shell {
    async fn sh(&self, line: &str, code: i32) -> Ended {
        let variables = [("MATERIALIZE_URL", self.world.url())];
        let folder = self.world.file("");
        let host = Host::start_in_shell(self.directory.path(), line, &folder, &variables);
        let ended = host.unwrap().end(PATIENCE).await.unwrap();
        assert_eq!(ended.code, Some(code), "{line}: {}", ended.output);
        ended
    }
}

fn advised_flag(ended: &Ended) -> &str {
    let mut lines = ended.error().lines();
    let flag = lines.find_map(|it| it.strip_prefix("  note: on the command line, use "));
    flag.unwrap_or_else(|| panic!("no flag in {}", ended.output))
}

fn advised_command<'a>(ended: &'a Ended, name: &str) -> &'a str {
    let mut spans = ended.output.split('`');
    let command = spans.find(|it| it.starts_with(&format!("mz-wasm-sink {name}")));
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
    let denied = shell.sh(&line, 1).await;
    line = format!("{line} {}", advised_flag(&denied));
    let refused = shell.sh(&line, 1).await;
    assert!(refused.says("responded with 422"), "{}", refused.output);
    let shown = shell.sh(advised_command(&refused, "status"), 0).await;
    // Other errors of a first snapshot advise this.
    let resnapshot = advised_command(&refused, "status").replacen(" status ", " resnapshot ", 1);
    let again = shell
        .sh(&resnapshot.replace(" --failure", " --yes"), 0)
        .await;
    assert!(again.says("first snapshot again"), "{}", again.output);
    assert!(shown.output.contains("422"), "{}", shown.output);
    line = format!("{line} {}", advised_flag(&refused));
    // This one is in a warning.
    let finished = shell.sh(&line, 0).await;
    let listed = shell.sh(advised_command(&finished, "dlq list"), 0).await;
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

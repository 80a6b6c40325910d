//! Tests the emulator with the official clients, which are unchanged.

use official_clients::Language;
use turbopuffer_sim::{Options, Server};

const API_KEY: &str = "tpuf_test";

/// Runs the checks of a language. Returns their names.
async fn passed(language: Language) -> Vec<String> {
    let server = Server::start(Options {
        api_key: Some(API_KEY.to_owned()),
        ..Options::default()
    })
    .await
    .expect("starts");
    let url = server.url();
    let program = match language {
        Language::Python => include_str!("../python/official_client.py"),
        Language::TypeScript => include_str!("../typescript/official_client.mts"),
    };
    let run = move || {
        let environment = [
            ("TURBOPUFFER_BASE_URL", url.as_str()),
            ("TURBOPUFFER_API_KEY", API_KEY),
            ("SIM", "1"),
        ];
        language.run(program, &environment)
    };
    let output = tokio::task::spawn_blocking(run).await;
    let output = output.expect("not cancelled").expect("every check passes");
    server.shutdown().await;
    let names = output.lines().filter_map(|line| line.strip_prefix("ok "));
    names.map(str::to_owned).collect()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the vendors' clients"]
async fn the_official_clients_work_unchanged_and_pass_the_same_checks() {
    let [python, typescript] = Language::ALL.map(|language| tokio::spawn(passed(language)));
    let python = python.await.expect("Python");
    let typescript = typescript.await;
    assert!(!python.is_empty());
    assert_eq!(typescript.expect("TypeScript"), python);
}

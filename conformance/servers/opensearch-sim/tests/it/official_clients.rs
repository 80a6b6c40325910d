//! Tests the emulator with the official clients, which are unchanged. With `OPENSEARCH_URL` or
//! `ELASTICSEARCH_URL`, the same programs run against that server.

use official_clients::Language;
use opensearch_sim::{Options, Product, Server};

/// Runs the checks of a language. Returns their names.
async fn passed(language: Language, product: Product) -> Vec<String> {
    let (name, variable) = match product {
        Product::OpenSearch => ("opensearch", "OPENSEARCH_URL"),
        Product::Elasticsearch => ("elasticsearch", "ELASTICSEARCH_URL"),
    };
    let options = Options {
        product,
        ..Options::default()
    };
    let server = Server::start(options).await.expect("starts");
    let url = std::env::var(variable).unwrap_or_else(|_| server.url());
    let program = match language {
        Language::Python => include_str!("../python/official_clients.py"),
        Language::TypeScript => include_str!("../typescript/official_clients.mts"),
    };
    let run = move || language.run(program, &[("PRODUCT", name), ("URL", &url)]);
    let output = tokio::task::spawn_blocking(run).await;
    let output = output.expect("not cancelled").expect("every check passes");
    let names = output.lines().filter_map(|line| line.strip_prefix("ok "));
    names.map(str::to_owned).collect()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the vendors' clients"]
async fn the_official_clients_of_both_products_pass_the_same_checks() {
    for product in [Product::OpenSearch, Product::Elasticsearch] {
        let [python, typescript] =
            Language::ALL.map(|language| tokio::spawn(passed(language, product)));
        let python = python.await;
        let typescript = typescript.await;
        let python = python.expect("Python");
        let typescript = typescript.expect("TypeScript");
        assert!(!typescript.is_empty());
        let others: Vec<_> = typescript.iter().filter(|n| !python.contains(n)).collect();
        assert_eq!(others, Vec::<&String>::new());
    }
}

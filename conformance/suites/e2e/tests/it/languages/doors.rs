//! `fetch` is a second door to the network, with the same grants, limits and secrets as the first.

use e2e::{Kv, PATIENCE, edited};
use serde_json::{Value, json};

/// The only form in which the sink may send its secret.
const KEY: &str = "Bearer {{secret:turbopuffer_api_key}}";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components and their compilers"]
async fn fetch_may_do_exactly_what_http_may() {
    let kv = Kv::start("trouble-javascript").await.unwrap();
    let table = kv
        .world
        .table(&[("k", "int"), ("v", "text")])
        .await
        .unwrap();
    let url = kv.server.url();
    let (_, port) = url.rsplit_once(':').unwrap();
    let get = |url: String| json!({ "method": "GET", "url": url });
    let with = |name: &str, value: &str| {
        let mut request = get(format!("{url}/stores/a/x"));
        request["headers"] = json!({ name: value });
        request
    };
    let mut large = get(format!("{url}/stores/a/x"));
    large["method"] = json!("PUT");
    large["body"] = json!("x".repeat(2000));
    let mut connect = get(format!("{url}/stores/a/x"));
    connect["method"] = json!("CONNECT");
    let table_of_grants = [
        (get(format!("{url}/stores/a/x")), json!(404)),
        (with("authorization", KEY), json!(404)),
        (with("x-key", KEY), json!("http-denied")),
        (with("x-key", "{{secret:another}}"), json!("http-denied")),
        (with("x-key", "{{sign:another}}"), json!("http-denied")),
        (get(format!("{url}/stores/b/x")), json!("http-denied")),
        (
            get(format!("{url}/stores/a/../b/x")),
            json!("invalid-request"),
        ),
        (
            get(format!("{url}/stores/a/..%2fb/x")),
            json!("http-denied"),
        ),
        (with("range", "bytes=0-1"), json!("http-denied")),
        (with("x-tenant", "1"), json!("http-denied")),
        (with("x-forwarded-for", "::1"), json!("invalid-request")),
        (
            get(format!("https://127.0.0.1:{port}/stores/a/x")),
            json!("http-denied"),
        ),
        (
            get(format!("http://localhost:{port}/stores/a/x")),
            json!("http-denied"),
        ),
        (
            get("http://127.0.0.1:1/stores/a/x".into()),
            json!("http-denied"),
        ),
        (
            get(url.replace("http://", "http://user:word@") + "/stores/a/x"),
            json!("invalid-request"),
        ),
        (connect, json!("invalid-request")),
        (large, json!("http-limit")),
    ];
    let (requests, expected): (Vec<_>, Vec<_>) = table_of_grants.into_iter().unzip();
    let config = kv.config(&table).unwrap();
    let granted = json!(url).to_string();
    let config = edited(
        &config,
        &format!("http = [{granted}]"),
        &format!("http = [\"{url}/stores/a\"]"),
    );
    let config = edited(&config, "[limits]\n", "[limits]\nhttp_request = \"1KiB\"\n");
    let requests: Vec<_> = requests.iter().map(inline).collect();
    let sink = format!(
        "in = \"open\"\ntrouble = \"doors\"\nrequests = [{}]\n",
        requests.join(", ")
    );
    let host = kv.host_with(&format!("{config}{sink}")).unwrap();
    let ended = host.end(PATIENCE).await.unwrap();
    let expected = Value::Array(expected).to_string();
    assert!(ended.error().contains(&expected), "{}", ended.output);
}

/// A request as an inline table of TOML.
fn inline(request: &Value) -> String {
    match request {
        Value::Object(fields) => {
            let fields = fields
                .iter()
                .map(|(name, value)| format!("{name} = {}", inline(value)));
            format!("{{ {} }}", fields.collect::<Vec<_>>().join(", "))
        }
        text => text.to_string(),
    }
}

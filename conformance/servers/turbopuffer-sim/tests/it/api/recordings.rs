//! Behaviour that is known from recordings of the real service.

use serde_json::{Value, json};

use super::http::Sim;

async fn with_rows() -> Sim {
    let sim = Sim::start().await;
    let columns = json!({ "id": [1, 2, 3, 4], "a": [1, 2, 3, 4], "b": [4, 2, 3, 1] });
    sim.write(200, json!({ "upsert_columns": columns }));
    sim
}

#[tokio::test(flavor = "multi_thread")]
async fn a_fused_multi_query_has_one_result_and_accepts_a_limit() {
    let sim = with_rows().await;
    let queries = ["a", "b"].map(|name| json!({ "rank_by": [name, "asc"], "limit": 2 }));
    for (rerank_by, limit, offset, expected) in [
        (json!(["RRF"]), json!(null), 0, json!([2, 1, 4])),
        (json!(["RRF"]), json!(2), 0, json!([2, 1])),
        (json!(["RRF"]), json!({ "total": 1 }), 2, json!([4])),
        (
            json!(["RRF", { "weights": [1, 2] }]),
            json!(9),
            0,
            json!([2, 4, 1]),
        ),
    ] {
        let query =
            json!({ "queries": queries, "rerank_by": rerank_by, "limit": limit, "offset": offset });
        let results = sim.query(query)["results"].take();
        assert_eq!(results.as_array().map(Vec::len), Some(1));
        let rows = results[0]["rows"].as_array().expect("rows");
        assert_eq!(
            Value::from_iter(rows.iter().map(|row| row["id"].clone())),
            expected
        );
    }
    let fused = sim.query(json!({ "queries": queries, "rerank_by": ["RRF"] }));
    let score = fused["results"][0]["rows"][1]["$dist"].as_f64();
    assert!(score.is_some_and(|score| (score * 61.0 - 1.0).abs() < 1e-9));
    let unfused = json!({ "queries": queries, "limit": 2 }).to_string();
    let response = sim.send("POST", "/v2/namespaces/ns/query", &unfused);
    assert_eq!(response.expect("a response").status, 400);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unknown_operator_is_422_and_an_unknown_route_an_empty_404() {
    let sim = with_rows().await;
    let query = json!({ "filters": ["missing", "Near", 1], "limit": 1 }).to_string();
    let response = sim.send("POST", "/v2/namespaces/ns/query", &query);
    assert_eq!(response.expect("a response").status, 422);
    let response = sim.send("GET", "/v2/nothing", "").expect("a response");
    assert_eq!((response.status, &*response.body), (404, ""));
}

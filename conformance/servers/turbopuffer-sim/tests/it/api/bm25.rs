//! Full-text ranking.

use serde_json::{Value, json};

use super::http::Sim;

#[tokio::test(flavor = "multi_thread")]
async fn bm25_prefers_rare_words_and_short_texts_and_needs_an_index() {
    let sim = Sim::start().await;
    let write = json!({
        "upsert_columns": {
            "id": [1, 2, 3, 4],
            "title": ["Green tea, loose", "tea", "black coffee", null],
            "tags": [["Hot"], null, ["hot", "drink"], ["hot"]],
            "plain": ["tea", "tea", "tea", "tea"],
        },
        "schema": {
            "title": { "type": "string", "full_text_search": true },
            "tags": { "type": "[]string", "full_text_search": { "case_sensitive": true } },
        },
    });
    sim.write(200, write);
    let tea = json!(["title", "BM25", "TEA"]);
    let hot = json!(["tags", "BM25", "hot"]);
    for (rank_by, expected) in [
        (tea.clone(), json!([2, 1])),
        (hot.clone(), json!([4, 3])),
        (json!(["title", "BM25", "tea coffee"]), json!([3, 2, 1])),
        (json!(["title", "BM25", "milk"]), json!([])),
        (json!(["Sum", [tea, hot, hot]]), json!([4, 3, 2, 1])),
        (
            json!(["Max", [["Product", 2, tea], hot, hot]]),
            json!([2, 1, 4, 3]),
        ),
    ] {
        let found = sim.query(json!({ "rank_by": rank_by, "limit": 10 }));
        let rows = found["rows"].as_array().expect("rows").iter();
        assert_eq!(
            Value::from_iter(rows.map(|row| row["id"].clone())),
            expected,
            "{rank_by}"
        );
    }

    // One of three texts has the word, and its length is the mean, so the score is the IDF.
    let query = json!({ "rank_by": ["title", "BM25", "tea coffee"], "filters": ["id", "Gt", 2], "limit": 10 });
    let rows = &sim.query(query)["rows"];
    let idf = (1.0_f64 + 2.5 / 1.5).ln();
    assert!((rows[0]["$dist"].as_f64().expect("a score") - idf).abs() < 1e-9);
    assert_eq!(rows[1], Value::Null);

    let unindexed = json!({ "rank_by": ["plain", "BM25", "tea"], "limit": 1 }).to_string();
    let response = sim.send("POST", "/v2/namespaces/ns/query", &unindexed);
    assert_eq!(response.expect("a response").status, 400);
}

//! Filters and orderings on arrays, datetimes and floats.

use serde_json::json;

use super::http::Sim;

#[tokio::test(flavor = "multi_thread")]
async fn attributes_compare_by_their_types() {
    let sim = Sim::start().await;
    let write = json!({
        "upsert_columns": {
            "id": [1, 2, 3],
            "sizes": [[9.5, 100], [], null],
            "days": [["2026-02-01"], ["0001-01-01"], null],
            "at": ["2026-02-01T01:00:00+02:00", "9999-12-31T23:59:59.999999Z", "2026-02-01T00:00:00.0009"],
        },
        "schema": { "sizes": "[]float", "days": "[]datetime", "at": "datetime" },
    });
    sim.write(200, write);
    for (filter, expected) in [
        (json!(["sizes", "AnyLt", 9.5]), &[][..]),
        (json!(["sizes", "AnyLte", 9.5]), &[1]),
        (json!(["sizes", "AnyGt", 25]), &[1]),
        (json!(["sizes", "NotContains", 100]), &[2, 3]),
        (json!(["days", "AnyGte", "2026-02-01T00:00:00Z"]), &[1]),
        (json!(["at", "Gte", "2026-02-01"]), &[2, 3]),
        (json!(["at", "Eq", "2026-02-01"]), &[3]),
    ] {
        assert_eq!(sim.matching(filter.clone()), expected, "{filter}");
    }
    let latest =
        sim.query(json!({ "rank_by": ["at", "desc"], "limit": 1, "include_attributes": ["at"] }));
    assert_eq!(latest["rows"][0]["at"], "9999-12-31T23:59:59.999000000Z");

    for (field, value) in [
        ("filters", json!(["at", "AnyLt", "2026-02-01"])),
        ("filters", json!(["at", "Gte", "yesterday"])),
        ("filters", json!(["sizes", "Gt", 1])),
        ("filters", json!(["sizes", "AnyGt", "1"])),
        ("rank_by", json!(["sizes", "asc"])),
    ] {
        let query = json!({ field: value, "limit": 1 }).to_string();
        let response = sim.send("POST", "/v2/namespaces/ns/query", &query);
        assert_eq!(response.expect("a response").status, 400, "{query}");
    }
    for sizes in [json!([1, null]), json!([[1]]), json!(["1"]), json!("{1}")] {
        sim.write(400, json!({ "upsert_rows": [{ "id": 4, "sizes": sizes }] }));
    }
}

//! The parts of the emulator that measurements use.

use anyhow::ensure;
use serde_json::{Value, json};

/// Whether a snapshot has been committed under sink id `bench`.
pub async fn is_committed(client: &reqwest::Client, url: &str) -> anyhow::Result<bool> {
    let query = json!({
        "rank_by": ["id", "asc"],
        "filters": ["id", "Eq", "bench"],
        "limit": 1,
        "include_attributes": ["active"],
    });
    let response = client
        .post(format!("{url}/v2/namespaces/bench-control/query"))
        .json(&query)
        .send()
        .await?;
    if response.status().as_u16() == 404 {
        return Ok(false);
    }
    let answer: Value = response.json().await?;
    Ok(!answer["rows"][0]["active"]
        .as_str()
        .unwrap_or_default()
        .is_empty())
}

/// Delays each POST, except the queries for the control document. A load makes no other queries.
pub async fn delay_writes(client: &reqwest::Client, url: &str, ms: u64) -> anyhow::Result<()> {
    let rules = json!([
        { "match": { "path": "/v2/namespaces/bench-control/query" }, "times": u64::MAX, "fault": {} },
        { "match": { "method": "POST" }, "times": u64::MAX, "fault": { "delay_ms": ms } },
    ]);
    let request = client.post(format!("{url}/_sim/faults")).json(&rules);
    request.send().await?.error_for_status()?;
    Ok(())
}

/// Fails unless there are so many data namespaces, with `rows` documents in total.
pub async fn check_count(
    client: &reqwest::Client,
    url: &str,
    rows: u64,
    namespaces: u64,
) -> anyhow::Result<()> {
    let mut counts = Vec::new();
    let mut cursor = Some(String::new());
    while let Some(query) = cursor {
        let request = client.get(format!("{url}/v1/namespaces{query}"));
        let list: Value = request.send().await?.json().await?;
        let listed = list["namespaces"].as_array().into_iter().flatten();
        for name in listed
            .filter_map(|n| n["id"].as_str())
            .filter(|n| *n != "bench-control")
        {
            let request = client.post(format!("{url}/v2/namespaces/{name}/query"));
            let request = request.json(&json!({ "aggregate_by": { "n": ["Count"] } }));
            let count: Value = request.send().await?.json().await?;
            counts.push(count["aggregations"]["n"].as_u64().unwrap_or_default());
        }
        cursor = list["next_cursor"]
            .as_str()
            .map(|next| format!("?cursor={next}"));
    }
    let found = counts.len() as u64;
    let documents = counts.iter().sum::<u64>();
    ensure!(
        (found, documents) == (namespaces, rows),
        "found {documents} documents in {found} namespaces instead of {rows} in {namespaces}"
    );
    Ok(())
}

/// Requests that wrote something.
#[derive(Clone, Copy, Debug, Default)]
pub struct Written {
    /// How many.
    pub requests: u64,
    /// The length of their bodies, in bytes.
    pub bytes: u64,
}

/// Returns what was written so far.
pub async fn written(client: &reqwest::Client, url: &str) -> anyhow::Result<Written> {
    let answer = client.get(format!("{url}/_sim/requests")).send().await?;
    let answer: Value = answer.json().await?;
    let counts = answer["counts"].as_array().into_iter().flatten();
    let writes = counts.filter(|count| count["route"] == "POST /v2/namespaces/{ns}");
    let mut written = Written::default();
    for count in writes {
        written.requests += count["count"].as_u64().unwrap_or_default();
        written.bytes += count["body_bytes"].as_u64().unwrap_or_default();
    }
    Ok(written)
}

//! Lets the official program of Standard Webhooks check signatures.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use official_clients::Language;
use serde_json::json;

use crate::Received;

/// Checks the signatures of requests that are at most five minutes old. This blocks for a moment.
///
/// # Errors
/// When one is wrong, or the program is not installed.
pub fn check_signatures(received: &[Received], secret: &str) -> anyhow::Result<()> {
    let requests = received.iter().map(|request| {
        let headers = request.headers.keys().map(|name| name.as_str());
        let headers: BTreeMap<_, _> = headers.map(|name| (name, request.header(name))).collect();
        json!({ "headers": headers, "body": STANDARD.encode(&request.body) })
    });
    let requests = json!({ "secret": secret, "requests": requests.collect::<Vec<_>>() });
    let file = tempfile::NamedTempFile::new()?;
    std::fs::write(&file, requests.to_string())?;
    let path = file.path().to_string_lossy();
    Language::Python.run(include_str!("signatures.py"), &[("REQUESTS", &path)])?;
    Ok(())
}

//! Runs the turbopuffer sink's scenarios, against the service if an API key and a region are set.

use anyhow::{Result, bail};

use crate::process;

/// Runs the scenarios. Returns the reason if some of them had to be skipped.
pub fn test() -> Result<Option<&'static str>> {
    let variable = |name| std::env::var(name).ok().filter(|value| !value.is_empty());
    let url = variable("TURBOPUFFER_BASE_URL").or_else(|| {
        variable("TURBOPUFFER_REGION").map(|region| format!("https://{region}.turbopuffer.com"))
    });
    let mut command = process::cargo(&[
        "test",
        "--workspace",
        "--test",
        "turbopuffer",
        "--",
        "service::",
    ])?;
    let mut skipped = None;
    match (url, variable("TURBOPUFFER_API_KEY")) {
        (Some(url), Some(key)) => {
            println!("testing against {url}, in namespaces named mz-wasm-sink-test-*");
            command
                .env("TURBOPUFFER_TEST_URL", url)
                .env("TURBOPUFFER_TEST_API_KEY", key);
            if variable("TURBOPUFFER_TEST_MODEL").is_none() {
                command.args(["--skip", "native_embeddings"]);
                skipped =
                    Some("in part: native embeddings need TURBOPUFFER_TEST_MODEL=MODEL:DIMENSIONS");
            }
        }
        (None, None) => {
            println!(
                "testing against the emulator; set TURBOPUFFER_API_KEY and TURBOPUFFER_REGION to use the service"
            );
            command.env_remove("TURBOPUFFER_TEST_URL");
        }
        _ => bail!("set both TURBOPUFFER_API_KEY and TURBOPUFFER_REGION, or neither"),
    }
    process::run(&mut command)?;
    Ok(skipped)
}

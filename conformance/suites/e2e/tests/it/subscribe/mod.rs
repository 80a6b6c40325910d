//! Subscribing from a program in Rust, Python and TypeScript.
#![allow(clippy::unwrap_used, reason = "only tests use it")]

mod consumer;
mod examples;
mod library;
mod long_lived;
mod scenarios;
mod several_views;
mod spellings;
mod values;

use std::path::{Path, PathBuf};

use consumer::Language;
use e2e::PATIENCE;

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../..")
}

async fn in_time<T>(future: impl Future<Output = T>) -> T {
    tokio::time::timeout(PATIENCE, future).await.unwrap()
}

async fn conforms(language: Language) {
    scenarios::play_all(language).await;
    values::check(language).await;
    values::check_keys(language).await;
    examples::check(language).await;
}

#[tokio::test]
#[ignore = "long-running"]
async fn a_rust_consumer_equals_its_views_or_gets_a_typed_error() {
    conforms(Language::Rust).await;
}

#[tokio::test]
#[ignore = "needs Python"]
async fn a_python_consumer_equals_its_views_or_gets_a_typed_error() {
    conforms(Language::Python).await;
}

#[tokio::test]
#[ignore = "needs Node.js"]
async fn a_typescript_consumer_equals_its_views_or_gets_a_typed_error() {
    conforms(Language::TypeScript).await;
}

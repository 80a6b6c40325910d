//! Fixtures for unit tests.

#![allow(clippy::unwrap_used)]
use std::fs;

/// The file of the tenant `acme`.
pub const TENANT: &str = "objects = ['*']\nmaterialize.url = 'postgres://h'";

/// A directory with this tenant and the component `a`, but no sink.
pub fn one_tenant() -> tempfile::TempDir {
    let directory = tempfile::tempdir().unwrap();
    for folder in ["tenants", "sinks/acme"] {
        fs::create_dir_all(directory.path().join(folder)).unwrap();
    }
    fs::write(directory.path().join("tenants/acme.toml"), TENANT).unwrap();
    fs::write(directory.path().join("sinks/acme/a.wasm"), "").unwrap();
    directory
}

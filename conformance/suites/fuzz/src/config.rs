//! A configuration can be any text. It is accepted, or the error says in one line what is wrong.

use crate::read;
use std::path::Path;

use mz_sink_config::Config;

/// Runs one input.
pub fn run(data: &[u8]) {
    let Some(text) = read::<&str>(data) else {
        return;
    };
    if let Err(error) = Config::parse(text, Path::new("fuzz.toml"), |_| None) {
        let shown = error.to_string();
        assert!(
            shown.contains("fuzz.toml") && !shown.contains('\n'),
            "{shown}"
        );
    }
}

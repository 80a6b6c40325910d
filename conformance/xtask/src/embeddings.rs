//! Tests embeddings with llama.cpp from conda-forge and a small model from Hugging Face.

use std::process::Command;

use anyhow::Result;

use crate::{cargo_test, conda, process, setup};

const PACKAGES: [&str; 4] = [
    "llama.cpp=9222=cpu*",
    "gguf=0.17.1",
    "huggingface_hub",
    "safetensors",
];

/// Runs the test. If the server cannot be installed, returns the reason.
pub fn test() -> Result<Option<&'static str>> {
    let Some(installed) = conda::install("llama", &PACKAGES)? else {
        return Ok(Some("it needs `micromamba` and conda-forge"));
    };
    let model = installed.join("model.gguf");
    if !model.exists() {
        let script = process::root()?.join("conformance/xtask/embeddings_model.py");
        process::run(
            Command::new(installed.join("bin/python"))
                .arg(script)
                .arg(&model),
        )?;
    }
    setup::servers()?;
    cargo_test::build()?;
    let mut command = process::cargo(&["test", "--workspace", "--test", "end_to_end", "--"])?;
    command.args(["--ignored", "::llama_cpp_"]);
    command.env("LLAMA_SERVER", installed.join("bin/llama-server"));
    process::run(command.env("LLAMA_MODEL", model)).map(|()| None)
}

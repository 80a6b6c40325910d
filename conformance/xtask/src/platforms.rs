//! Checks, from Linux on x86-64, the other platforms that the README names.

use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::{debian, guests, packages, process};

const MACOS: &str = "aarch64-apple-darwin";
const ARM64: &str = "aarch64-unknown-linux-gnu";
const WINDOWS: &str = "x86_64-pc-windows-gnu";

/// Type-checks the workspace and its tests for macOS, with every warning an error. Nothing is
/// linked, because that needs Apple's SDK.
pub fn check_macos() -> Result<()> {
    add_target(MACOS)?;
    let mut check = process::cargo(&["check", "--workspace", "--all-targets", "--locked"])?;
    check.args(["--target", MACOS]);
    let path = std::env::var_os("PATH").unwrap_or_default();
    let path = std::env::join_paths(std::env::split_paths(&path).chain([packages::zig()?]))?;
    // Build scripts compile C even for a check. Zig refuses the flags that they choose for Apple's clang.
    check.env("PATH", path).envs([
        ("CRATE_CC_NO_DEFAULTS", "1"),
        (
            "CC_aarch64_apple_darwin",
            "python-zig cc -target aarch64-macos",
        ),
        ("AR_aarch64_apple_darwin", "python-zig ar"),
        ("CARGO_TARGET_AARCH64_APPLE_DARWIN_RUSTFLAGS", "-Dwarnings"),
    ]);
    // This variable would replace the target's flags.
    process::run(check.env_remove("RUSTFLAGS"))
}

/// Checks that a build for Windows stops with the error that points to WSL.
pub fn check_windows() -> Result<()> {
    add_target(WINDOWS)?;
    let mut check = process::cargo(&["check", "--package", "mz-sink-core", "--locked"])?;
    let output = check.args(["--target", WINDOWS]).output()?;
    let messages = String::from_utf8_lossy(&output.stderr);
    ensure!(
        !output.status.success() && messages.contains("WSL") && !messages.contains("error[E"),
        "the build for Windows did not stop with the advice to use WSL:\n{messages}"
    );
    Ok(())
}

/// Builds the program for Linux on ARM64, and runs the demo and a TypeScript sink under QEMU.
pub fn emulate_arm64() -> Result<()> {
    add_target(ARM64)?;
    let is_installed = |program| process::succeeds(Command::new(program).arg("--version"));
    if !(is_installed("qemu-aarch64") && is_installed("aarch64-linux-gnu-gcc")) {
        let names = [
            "qemu-user",
            "gcc-aarch64-linux-gnu",
            "libc6-dev-arm64-cross",
        ];
        debian::install(&names, "QEMU with a C compiler for ARM64")?;
    }
    guests::run(&["minimal-typescript".into()])?;
    let mut build = process::cargo(&["build", "--bin", "mz-wasm-sink", "--target", ARM64])?;
    let linker = "CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_LINKER";
    process::run(build.env(linker, "aarch64-linux-gnu-gcc"))?;

    let target = process::target()?;
    let mut emulate = process::command("unshare")?;
    emulate.args(["--map-root-user", "--mount", "conformance/xtask/arm64.sh"]);
    emulate.arg(target.join(ARM64).join("debug/mz-wasm-sink"));
    process::run(emulate.arg(target.join("guests/minimal-typescript.wasm")))
}

fn add_target(target: &str) -> Result<()> {
    process::run(process::command("rustup")?.args(["target", "add", target]))
        .with_context(|| format!("the standard library for {target} comes from rustup"))
}

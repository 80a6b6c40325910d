//! Builds the files of a release in `target/dist`.

use std::env::consts::{ARCH, OS};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use sha2::{Digest, Sha256};

use crate::{builtins, process};

const VERSION: &str = env!("CARGO_PKG_VERSION");

/// The files that the program prints, with the arguments for each.
const GENERATED: [(&str, &[&str]); 4] = [
    ("mz-wasm-sink.1", &["man"]),
    ("completions/mz-wasm-sink.bash", &["completions", "bash"]),
    ("completions/_mz-wasm-sink", &["completions", "zsh"]),
    ("completions/mz-wasm-sink.fish", &["completions", "fish"]),
];

/// Builds the archive for this platform, the SDK packages and their checksums.
pub fn run(program: Option<PathBuf>) -> Result<()> {
    let target = process::target()?;
    let program = match program {
        Some(program) => program,
        None => {
            builtins::check()?;
            process::run(&mut process::cargo(&[
                "build",
                "--release",
                "--locked",
                "--package",
                "mz-wasm-sink",
            ])?)?;
            target.join("release/mz-wasm-sink")
        }
    };
    let out = target.join("dist");
    if out.exists() {
        fs::remove_dir_all(&out)?;
    }
    fs::create_dir_all(&out)?;
    let mut checksums = String::new();
    for name in [archive(&program, &out)?, npm_tarball(&out)?, wheel(&out)?] {
        let file = out.join(&name);
        ensure!(
            file.exists(),
            "{name} was not built; set the SDK's version to {VERSION}"
        );
        checksums += &format!(
            "{}  {name}\n",
            hex::encode(Sha256::digest(fs::read(&file)?))
        );
        println!("{}", file.display());
    }
    Ok(fs::write(out.join("SHA256SUMS"), checksums)?)
}

fn archive(program: &Path, out: &Path) -> Result<String> {
    let name = format!("mz-wasm-sink-{VERSION}-{ARCH}-{OS}");
    let folder = out.join(&name);
    fs::create_dir_all(folder.join("completions"))?;
    let copy = folder.join("mz-wasm-sink");
    fs::copy(program, &copy).with_context(|| format!("copying {}", program.display()))?;
    for file in ["README.md", "CHANGELOG.md", "LICENSE"] {
        fs::copy(process::root()?.join(file), folder.join(file))?;
    }
    for (file, arguments) in GENERATED {
        fs::write(
            folder.join(file),
            process::output(Command::new(&copy).args(arguments))?,
        )?;
    }
    let archive = format!("{name}.tar.gz");
    process::run(
        Command::new("tar")
            .args(["-czf", &archive, &name])
            .current_dir(out),
    )?;
    fs::remove_dir_all(folder)?;
    Ok(archive)
}

fn npm_tarball(out: &Path) -> Result<String> {
    // npm leaves out symbolic links, and `wit` is one.
    let copy = out.join("npm-package");
    fs::create_dir_all(&copy)?;
    let sdk = process::root()?.join("guest-sdk/javascript");
    for entry in fs::read_dir(sdk)? {
        let path = entry?.path();
        if !path.ends_with("node_modules") {
            process::run(Command::new("cp").arg("-RL").arg(path).arg(&copy))?;
        }
    }
    let mut npm = Command::new("npm");
    npm.args(["pack", "--loglevel", "error", "--pack-destination"])
        .arg(out);
    process::output(npm.current_dir(&copy))?;
    fs::remove_dir_all(copy)?;
    Ok(format!("mz-wasm-sink-sdk-{VERSION}.tgz"))
}

fn wheel(out: &Path) -> Result<String> {
    let mut pip = Command::new("python3");
    pip.args(["-m", "pip", "wheel", "--quiet", "--no-deps", "--wheel-dir"])
        .arg(out);
    process::run(pip.arg(process::root()?.join("guest-sdk/python")))?;
    Ok(format!("mz_wasm_sink_sdk-{VERSION}-py3-none-any.whl"))
}

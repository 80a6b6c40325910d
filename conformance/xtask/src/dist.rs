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

/// Builds the archive and the packages for this platform, the libraries, and their checksums.
pub fn run(program: Option<PathBuf>) -> Result<()> {
    let target = process::target()?;
    let program = match program {
        Some(program) => program,
        None => {
            builtins::check()?;
            process::run(&mut process::cargo(&[
                "build",
                "--profile=packaged",
                "--locked",
                "--package",
                "mz-wasm-sink",
            ])?)?;
            target.join("packaged/mz-wasm-sink")
        }
    };
    let out = target.join("dist");
    if out.exists() {
        fs::remove_dir_all(&out)?;
    }
    fs::create_dir_all(&out)?;
    let mut names = program_packages(&program, &out)?;
    names.extend([
        archive(&program, &out)?,
        npm_tarball("guest-sdk/javascript", "mz-wasm-sink-sdk", &out)?,
        wheel("guest-sdk/python", "mz_wasm_sink_sdk", &out)?,
        npm_tarball(
            "sinks/turbopuffer/readers/typescript",
            "mz-turbopuffer",
            &out,
        )?,
        wheel("sinks/turbopuffer/readers/python", "mz_turbopuffer", &out)?,
    ]);
    let mut checksums = String::new();
    for name in names {
        let file = out.join(&name);
        ensure!(
            file.exists(),
            "{name} was not built; set the package's version to {VERSION}"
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
    let name = archive_stem(ARCH, OS);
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

fn archive_stem(arch: &str, os: &str) -> String {
    format!("mz-wasm-sink-{VERSION}-{arch}-{os}")
}

/// Builds the wheel and the npm package that contain the program.
fn program_packages(program: &Path, out: &Path) -> Result<Vec<String>> {
    let script = process::root()?.join("host/packages/pack.py");
    let names = process::output(Command::new("python3").arg(script).args([program, out]))?;
    Ok(names.lines().map(str::to_owned).collect())
}

fn npm_tarball(folder: &str, name: &str, out: &Path) -> Result<String> {
    // npm leaves out symbolic links, and the SDK's `wit` is one.
    let copy = tempfile::tempdir()?;
    for entry in fs::read_dir(process::root()?.join(folder))? {
        let path = entry?.path();
        if !path.ends_with("node_modules") {
            process::run(Command::new("cp").arg("-RL").arg(path).arg(copy.path()))?;
        }
    }
    let npm = || {
        let mut npm = Command::new("npm");
        npm.arg("--loglevel=error").current_dir(&copy);
        npm
    };
    let manifest: serde_json::Value =
        serde_json::from_slice(&fs::read(copy.path().join("package.json"))?)?;
    if manifest.pointer("/scripts/prepack").is_some() {
        process::output(npm().args(["ci", "--include=dev", "--no-audit", "--no-fund"]))?;
    }
    process::output(npm().args(["pack", "--pack-destination"]).arg(out))?;
    Ok(format!("{name}-{VERSION}.tgz"))
}

fn wheel(folder: &str, name: &str, out: &Path) -> Result<String> {
    let mut pip = Command::new("python3");
    pip.args(["-m", "pip", "wheel", "--quiet", "--no-deps", "--wheel-dir"])
        .arg(out);
    process::run(pip.arg(process::root()?.join(folder)))?;
    Ok(format!("{name}-{VERSION}-py3-none-any.whl"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn binstall_metadata_names_the_archive_of_each_platform() {
        let manifest: toml::Table = include_str!("../../../host/cli/Cargo.toml")
            .parse()
            .expect("TOML");
        let overrides = &manifest["package"]["metadata"]["binstall"]["overrides"];
        for (target, arch, os) in [
            ("x86_64-unknown-linux-gnu", "x86_64", "linux"),
            ("aarch64-unknown-linux-gnu", "aarch64", "linux"),
            ("aarch64-apple-darwin", "aarch64", "macos"),
        ] {
            let expand = |key: &str| {
                let template = overrides[target][key].as_str().expect("a template");
                template
                    .replace("{ name }", "mz-wasm-sink")
                    .replace("{ version }", VERSION)
            };
            let stem = archive_stem(arch, os);
            let url = format!("{{ repo }}/releases/download/v{VERSION}/{stem}.tar.gz");
            assert_eq!(expand("pkg-url"), url);
            assert_eq!(expand("bin-dir"), format!("{stem}/{{ bin }}"));
        }
    }
}

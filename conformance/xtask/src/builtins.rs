//! Regenerates the components in `host/builtins`, and detects stale ones.
//!
//! [`check`] runs with any compiler, because it only compares a digest of the inputs: sources, WIT,
//! resolved dependencies with their features, and build settings. [`verify`] proves that the
//! components come from those inputs, by rebuilding them with the pinned compiler.

use std::collections::BTreeSet;
use std::fs;
use std::io::{Read, Write};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;
use sha2::{Digest, Sha256};

use crate::{guests, process, sources, toolchain};

/// A crate directly in `sinks/`. Each of them is built in.
struct Sink {
    name: String,
    inputs: String,
    component: PathBuf,
    record: PathBuf,
}

impl Sink {
    fn all() -> Result<Vec<Self>> {
        Self::wanted(&|_| true)
    }

    fn wanted(is_wanted: &dyn Fn(&str) -> bool) -> Result<Vec<Self>> {
        let root = process::root()?;
        let folder = root.join("host/builtins/components");
        let names = guests::names().into_iter();
        names
            .filter(|name| {
                is_wanted(name) && root.join(format!("sinks/{name}/Cargo.toml")).exists()
            })
            .map(|name| {
                Ok(Self {
                    name: name.into(),
                    inputs: input_digest(&root, &dependencies(name)?)?,
                    component: folder.join(format!("{name}.wasm.gz")),
                    record: folder.join(format!("{name}.digests")),
                })
            })
            .collect()
    }

    fn digests(&self, compressed: &[u8]) -> String {
        let output = hex::encode(Sha256::digest(compressed));
        format!("inputs {}\noutput {output}\n", self.inputs)
    }

    fn is_current(&self) -> bool {
        match (fs::read(&self.component), fs::read_to_string(&self.record)) {
            (Ok(compressed), Ok(record)) => record == self.digests(&compressed),
            _ => false,
        }
    }

    /// The committed component, decompressed.
    fn embedded(&self) -> Result<Vec<u8>> {
        let mut bytes = Vec::new();
        GzDecoder::new(fs::File::open(&self.component)?).read_to_end(&mut bytes)?;
        Ok(bytes)
    }

    fn regenerate(&self) -> Result<()> {
        let bytes = guests::compile_builtin(&self.name)?;
        let text = String::from_utf8_lossy(&bytes);
        let root = process::root()?;
        for folder in [
            root.join("sinks"),
            root.join("guest-sdk"),
            process::target()?,
            process::cache()?,
            toolchain::cargo_home()?,
        ] {
            let folder = folder.to_string_lossy();
            ensure!(
                !text.contains(&*folder),
                "{} contains the path {folder}",
                self.name
            );
        }
        let mut encoder = GzEncoder::new(Vec::new(), Compression::best());
        encoder.write_all(&bytes)?;
        let compressed = encoder.finish()?;
        // An unchanged file must not cause a rebuild of the host.
        if fs::read(&self.component).ok().as_ref() != Some(&compressed) {
            fs::write(&self.component, &compressed)?;
        }
        fs::write(&self.record, self.digests(&compressed))?;
        // Updates the copy that tests load.
        guests::run(std::slice::from_ref(&self.name))
    }
}

/// Rebuilds the stale components.
pub fn regenerate() -> Result<()> {
    for sink in Sink::all()?.iter().filter(|sink| !sink.is_current()) {
        sink.regenerate()
            .with_context(|| format!("writing {}", sink.component.display()))?;
    }
    check()
}

/// Rebuilds every component, and fails unless each equals the embedded one byte for byte.
pub fn verify() -> Result<()> {
    check()?;
    let mut different = Vec::new();
    for sink in Sink::all()? {
        if guests::compile_builtin(&sink.name)? != sink.embedded()? {
            different.push(sink.name);
        }
    }
    ensure!(
        different.is_empty(),
        "built-in sinks that differ from a rebuild: {}; delete their `.digests` files in \
         host/builtins/components, run `cargo xtask builtins` on Linux on x86-64, and commit the \
         result",
        different.join(", ")
    );
    println!("built-in sinks: a rebuild gives the same bytes");
    Ok(())
}

/// Unpacks the wanted components that are current into `directory`, and returns their names. Tests then run
/// the bytes that ship, without compiling them again.
pub fn unpack(directory: &Path, is_wanted: &dyn Fn(&str) -> bool) -> Result<Vec<String>> {
    let mut names = Vec::new();
    for sink in Sink::wanted(is_wanted)?
        .into_iter()
        .filter(Sink::is_current)
    {
        let bytes = sink.embedded()?;
        let file = directory.join(format!("{}.wasm", sink.name));
        if fs::read(&file).ok().as_ref() != Some(&bytes) {
            fs::write(&file, bytes)?;
        }
        names.push(sink.name);
    }
    Ok(names)
}

/// Fails if a component is stale.
pub fn check() -> Result<()> {
    let sinks = Sink::all()?;
    let stale = sinks.iter().filter(|sink| !sink.is_current());
    let stale: Vec<_> = stale.map(|sink| sink.name.as_str()).collect();
    ensure!(
        stale.is_empty(),
        "stale built-in sinks: {}; run `cargo xtask builtins` and commit the result",
        stale.join(", ")
    );
    println!("built-in sinks: all {} match their sources", sinks.len());
    Ok(())
}

/// One line for each crate in the sink: `FEATURES NAME VERSION`, and ` (FOLDER)` for a local one.
fn dependencies(sink: &str) -> Result<String> {
    let mut command = process::cargo(&["tree", "--package", &format!("{sink}-sink")])?;
    command.args(["--target", toolchain::TARGET, "--edges", "normal"]);
    command.args([
        "--prefix", "none", "--color", "never", "--format", "{f} {p}",
    ]);
    process::output(&mut command)
}

fn input_digest(root: &Path, dependencies: &str) -> Result<String> {
    let mut digest = Sha256::new();
    let mut add = |part: &[u8]| digest.update(Sha256::digest(part));
    let manifest: toml::Table = fs::read_to_string(root.join("Cargo.toml"))?.parse()?;
    add(manifest["profile"]["guest"].to_string().as_bytes());
    add(toolchain::PINNED.as_bytes());
    add(toolchain::FLAGS.as_bytes());
    let crates: BTreeSet<_> = dependencies
        .lines()
        .map(|line| line.trim_end_matches(" (*)"))
        .collect();
    for line in crates {
        let (package, source) = line.split_once(" (").unwrap_or((line, ""));
        add(package.as_bytes());
        let folder = Path::new(source.trim_end_matches(')'));
        if !folder.is_absolute() {
            continue;
        }
        for file in sources::list(folder, &["build.rs", "src", "wit"])? {
            if file.ends_with("README.md") {
                continue;
            }
            add(file.to_string_lossy().as_bytes());
            match String::from_utf8(fs::read(folder.join(file))?) {
                Ok(text) => add(sources::without_tests(&text).as_bytes()),
                Err(binary) => add(binary.as_bytes()),
            }
        }
    }
    Ok(hex::encode(digest.finalize()))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    /// The digest of a small workspace in a new folder, with one file replaced.
    fn digest(file: &str, text: &str, dependency: &str) -> String {
        let root = tempfile::tempdir().unwrap();
        for (file, text) in [
            ("Cargo.toml", "[profile.guest]"),
            ("src/lib.rs", "fn f() {}\n"),
            (file, text),
        ] {
            let path = root.path().join(file);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }
        let tree = format!(" sink v1 ({})\n{dependency}", root.path().display());
        input_digest(root.path(), &tree).unwrap()
    }

    #[test]
    fn the_release_workflow_verifies_with_the_pinned_compiler() {
        let workflow = include_str!("../../../.github/workflows/release.yml");
        let command = format!("cargo +{} xtask builtins --verify", toolchain::PINNED);
        let install = format!("rustup toolchain install {} ", toolchain::PINNED);
        assert!(workflow.contains(&install) && workflow.contains(&command));
    }

    #[test]
    fn only_real_inputs_change_the_digest() {
        let original = digest("README.md", "", " a v1");
        let with_tests = "fn f() {}\n\n#[cfg(test)]\nmod tests {\n    fn t() {}\n}\n";
        for (file, text, dependency, is_input) in [
            ("README.md", "new", " a v1", false),
            ("src/tests.rs", "new", " a v1", false),
            ("src/lib.rs", with_tests, " a v1", false),
            (
                "src/lib.rs",
                &format!("{with_tests}fn g() {{}}"),
                " a v1",
                true,
            ),
            ("src/a/b.rs", "", " a v1", true),
            ("wit/world.wit", "new", " a v1", true),
            ("Cargo.toml", "profile.guest.lto = true", " a v1", true),
            ("README.md", "", " a v2", true),
            ("README.md", "", "std a v1", true),
        ] {
            assert_eq!(
                digest(file, text, dependency) != original,
                is_input,
                "{file}: {text}"
            );
        }
    }
}

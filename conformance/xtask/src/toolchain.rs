//! Finds a compiler for guests: one that has the standard library for `wasm32-unknown-unknown`.
//!
//! There are three ways, and the first that works is used:
//!
//! 1. the compiler in use has it;
//! 2. rustup downloads it;
//! 3. rustup cannot download: Debian's compiler and library sources, with the library built
//!    here once and kept in the user's cache directory (about 80 seconds on two cores).

use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Instant;

use anyhow::{Context, Result, bail, ensure};

use crate::{debian, process};

/// The target that guests are compiled for.
pub const TARGET: &str = "wasm32-unknown-unknown";

/// Every host supports vector instructions, and encoders are faster with them.
pub const FLAGS: &str = "-Ctarget-feature=+simd128";

/// The release of Rust that compiles the built-in sinks. The release workflow names it too.
pub const PINNED: &str = "1.95.0";

/// If this variable is `debian`, the third way is used even when the others work.
const CHOICE: &str = "XTASK_GUEST_TOOLCHAIN";

const DEBIAN_RUSTC: &str = "/usr/bin/rustc";

/// A compiler that can build guests.
pub struct Toolchain {
    /// `None` for cargo's default compiler.
    rustc: Option<PathBuf>,
}

impl Toolchain {
    /// Describes the compiler in the output.
    pub fn origin(&self) -> String {
        match &self.rustc {
            None => format!("the compiler in use has {TARGET}"),
            Some(rustc) => rustc.display().to_string(),
        }
    }

    /// Returns a cargo command with this compiler. The caller's compiler flags are removed, because
    /// they are for the native build.
    pub fn cargo(&self, arguments: &[&str]) -> Result<Command> {
        let mut command = process::cargo(arguments)?;
        for name in [
            "RUSTFLAGS",
            "CARGO_ENCODED_RUSTFLAGS",
            "CARGO_BUILD_TARGET",
            "RUSTC_WORKSPACE_WRAPPER",
        ] {
            command.env_remove(name);
        }
        command.env("CARGO_ENCODED_RUSTFLAGS", flags()?.join("\x1f"));
        if let Some(rustc) = &self.rustc {
            command.env("RUSTC", rustc);
        }
        Ok(command)
    }
}

/// The folder in which cargo keeps downloaded crates.
pub fn cargo_home() -> Result<PathBuf> {
    let home = std::env::var_os("CARGO_HOME").map(PathBuf::from);
    home.or_else(|| Some(std::env::home_dir()?.join(".cargo")))
        .context("set CARGO_HOME or HOME")
}

/// [`FLAGS`], and those that keep this machine's paths out of panic messages.
fn flags() -> Result<Vec<String>> {
    let registries = fs::read_dir(cargo_home()?.join("registry/src"));
    let registries = registries.into_iter().flatten().flatten();
    let mut folders: Vec<_> = registries.map(|entry| entry.path()).collect();
    folders.sort();
    // The last match applies, so the more specific folders come later.
    let folders = std::env::home_dir().into_iter().chain(folders);
    let remaps = folders.map(|folder| format!("--remap-path-prefix={}=deps", folder.display()));
    let flags = [FLAGS.to_owned()].into_iter().chain(remaps);
    Ok(flags.chain(library_remap()?).collect())
}

/// With the component `rust-src`, the compiler records local paths for the standard library. This
/// flag restores the paths that it records without that component.
fn library_remap() -> Result<Option<String>> {
    let sysroot = process::output(Command::new("rustc").args(["--print", "sysroot"]))?;
    let sources = Path::new(sysroot.trim()).join("lib/rustlib/src/rust");
    if !sources.exists() {
        return Ok(None);
    }
    let verbose = process::output(Command::new("rustc").arg("-vV"))?;
    let commit = field(&verbose, "commit-hash");
    Ok(commit.map(|commit| format!("--remap-path-prefix={}=/rustc/{commit}", sources.display())))
}

/// Returns the toolchain for the built-in sinks, or an error if the one in use is not [`PINNED`].
pub fn pinned() -> Result<Toolchain> {
    let verbose = process::output(Command::new("rustc").arg("-vV"))?;
    let release = field(&verbose, "release").context("`rustc -vV` does not tell its release")?;
    let advice = format!(
        "run `rustup toolchain install {PINNED} --target {TARGET}`, and repeat the command with \
         `cargo +{PINNED} xtask`"
    );
    ensure!(
        release == PINNED,
        "the built-in sinks are compiled with Rust {PINNED}, not {release}; {advice}"
    );
    let toolchain = ready()?;
    ensure!(
        toolchain.rustc.is_none(),
        "the built-in sinks need the official standard library for {TARGET}; {advice}"
    );
    Ok(toolchain)
}

/// Finds the toolchain, or builds it.
pub fn ready() -> Result<Toolchain> {
    let debian_only = std::env::var_os(CHOICE).is_some_and(|choice| choice == "debian");
    if !debian_only && has_target() {
        return Ok(Toolchain { rustc: None });
    }
    if let Some(directory) = debian_directory()?
        && directory.join("complete").exists()
    {
        return Ok(from_debian(&directory));
    }
    if !debian_only && process::succeeds(Command::new("rustup").arg("--version")) {
        println!("guest toolchain: adding {TARGET} with rustup");
        match process::run(Command::new("rustup").args(["target", "add", TARGET])) {
            Ok(()) if has_target() => return Ok(Toolchain { rustc: None }),
            Ok(()) => println!("rustup added {TARGET} to another compiler than the one in use"),
            Err(error) => println!("{error}; taking Debian's compiler instead"),
        }
    }
    build_from_debian()
}

/// Whether cargo's default compiler has the standard library for guests.
fn has_target() -> bool {
    let mut rustc = Command::new("rustc");
    rustc.args(["--print", "target-libdir", "--target", TARGET]);
    let Ok(output) = rustc.output() else {
        return false;
    };
    let directory = String::from_utf8_lossy(&output.stdout);
    output.status.success() && has_std(Path::new(directory.trim()))
}

fn has_std(directory: &Path) -> bool {
    fs::read_dir(directory).is_ok_and(|entries| {
        entries
            .flatten()
            .any(|entry| entry.file_name().to_string_lossy().starts_with("libstd-"))
    })
}

fn from_debian(directory: &Path) -> Toolchain {
    Toolchain {
        rustc: Some(directory.join("bin/rustc")),
    }
}

/// The version of Debian's compiler, such as `1.96.0`, if it is installed with its library sources.
fn debian_release() -> Result<Option<String>> {
    if !Path::new(DEBIAN_RUSTC).exists() {
        return Ok(None);
    }
    let verbose = process::output(Command::new(DEBIAN_RUSTC).arg("-vV"))?;
    let release = field(&verbose, "release")
        .with_context(|| format!("`{DEBIAN_RUSTC} -vV` does not tell its release"))?;
    Ok(Some(release).filter(|release| sources(release).exists()))
}

fn field(verbose: &str, name: &str) -> Option<String> {
    verbose
        .lines()
        .find_map(|line| line.strip_prefix(name)?.strip_prefix(": "))
        .map(str::to_owned)
}

fn sources(release: &str) -> PathBuf {
    PathBuf::from(format!("/usr/src/rustc-{release}"))
}

/// The directory of the toolchain that is built from Debian's compiler. There is one for each
/// version.
fn debian_directory() -> Result<Option<PathBuf>> {
    let Some(release) = debian_release()? else {
        return Ok(None);
    };
    let name = format!("mz-wasm-sink/guest-toolchain-{release}");
    Ok(Some(process::cache()?.join(name)))
}

fn build_from_debian() -> Result<Toolchain> {
    if debian_release()?.is_none() {
        debian::install(
            &["rustc-web", "rust-web-src"],
            "a Rust compiler with library sources, from which to build guests",
        )?;
    }
    let Some((release, directory)) = debian_release()?.zip(debian_directory()?) else {
        bail!("{DEBIAN_RUSTC} and its sources under /usr/src are of different releases");
    };
    let started = Instant::now();
    println!("guest toolchain: building the standard library of Rust {release} for {TARGET}");
    if directory.exists() {
        // An interrupted build has left this directory.
        fs::remove_dir_all(&directory)
            .with_context(|| format!("removing {}", directory.display()))?;
    }
    link_sysroot(&directory, &sources(&release))?;
    let toolchain = from_debian(&directory);
    build_std(&toolchain, &directory)?;
    // Cargo does not notice a new standard library if the compiler's version is the same.
    let stale = process::target()?.join("guest-build").join(TARGET);
    if stale.exists() {
        fs::remove_dir_all(&stale).with_context(|| format!("removing {}", stale.display()))?;
    }
    fs::write(directory.join("complete"), [])?;
    println!(
        "guest toolchain: {} built in {} s",
        directory.display(),
        started.elapsed().as_secs()
    );
    Ok(toolchain)
}

/// Makes a sysroot of links to Debian's native library, its sources, and the linker that rustup
/// installs.
fn link_sysroot(directory: &Path, sources: &Path) -> Result<()> {
    let host = field(&process::output(Command::new("rustc").arg("-vV"))?, "host")
        .context("`rustc -vV` does not tell its host")?;
    let sysroot = process::output(Command::new("rustc").args(["--print", "sysroot"]))?;
    let linker = Path::new(sysroot.trim()).join(format!("lib/rustlib/{host}/bin/rust-lld"));
    if !linker.exists() {
        bail!(
            "{} is missing: install Rust with rustup, or the {TARGET} target of your compiler",
            linker.display()
        );
    }
    let libraries = directory.join("lib/rustlib");
    for made in [
        directory.join("bin"),
        libraries.join(&host).join("bin"),
        libraries.join(TARGET).join("lib"),
        libraries.join("src"),
    ] {
        fs::create_dir_all(&made).with_context(|| format!("creating {}", made.display()))?;
    }
    let debian = Path::new("/usr/lib/rustlib").join(&host).join("lib");
    symlink(debian, libraries.join(&host).join("lib"))?;
    symlink(linker, libraries.join(&host).join("bin/rust-lld"))?;
    symlink(sources, libraries.join("src/rust"))?;

    // With a link instead of this script, rustc would look for its libraries in /usr. The outer
    // cargo sets the variable, which points to the libraries of another compiler.
    let rustc = directory.join("bin/rustc");
    let script = format!(
        "#!/bin/sh\nunset LD_LIBRARY_PATH\nexec {DEBIAN_RUSTC} --sysroot '{}' \"$@\"\n",
        directory.display()
    );
    fs::write(&rustc, script)?;
    fs::set_permissions(&rustc, fs::Permissions::from_mode(0o755))?;
    Ok(())
}

/// Builds the standard library through an empty crate, and copies it into the sysroot.
fn build_std(toolchain: &Toolchain, directory: &Path) -> Result<()> {
    let build = directory.join("build");
    fs::create_dir_all(build.join("src"))?;
    fs::write(
        build.join("Cargo.toml"),
        "[package]\nname = \"empty\"\nedition = \"2024\"\n[workspace]\n",
    )?;
    fs::write(build.join("src/lib.rs"), "")?;
    let mut command = toolchain.cargo(&["build", "--release", "--target", TARGET])?;
    command
        .args(["-Zbuild-std=std,panic_abort", "--target-dir", "target"])
        .env("RUSTC_BOOTSTRAP", "1")
        // The link-time optimisation of guests includes the standard library, so it needs bitcode.
        // Cargo omits that by default.
        .env("RUSTFLAGS", "-Cembed-bitcode=yes")
        .current_dir(&build);
    process::run(&mut command)?;

    let built = build.join("target").join(TARGET).join("release/deps");
    let kept = directory.join("lib/rustlib").join(TARGET).join("lib");
    for entry in fs::read_dir(&built).with_context(|| format!("reading {}", built.display()))? {
        let path = entry?.path();
        if path.extension().is_some_and(|end| end == "rlib")
            && let Some(name) = path.file_name()
            && !name.to_string_lossy().starts_with("libempty-")
        {
            fs::copy(&path, kept.join(name))?;
        }
    }
    if !has_std(&kept) {
        bail!(
            "the standard library was built but not found in {}",
            built.display()
        );
    }
    fs::remove_dir_all(&build)?;
    Ok(())
}

//! Packs the program, installs the wheel and the npm package without Rust, and runs each.

use std::ffi::OsStr;
use std::path::Path;
use std::process::Command;

use e2e::{Host, PATIENCE};

use super::Shell;

const SOURCES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../host/packages");

/// Borrows the pip that `cargo xtask setup` has installed, which saves several seconds.
const INSTALL_AND_TEST: &str = r#"
strip -o program "$PROGRAM"
python3 "$SOURCES/pack.py" program . --compression 0
python3 -m venv --without-pip venv
mkdir path
ln -s "$(node --print process.execPath)" "$(command -v npm)" path
PATH="$PWD/path"
"$SOURCES/../../guest-sdk/python/.venv/bin/pip" --python venv install --no-index ./*.whl
npm install --offline --ignore-scripts --no-audit --cache npm-cache --prefix . ./*.tgz
venv/bin/python -B -m unittest discover "$SOURCES/tests"
node "$SOURCES/tests/package.test.mjs"
"#;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Python and Node"]
async fn the_installed_packages_subscribe_and_run_a_sink() {
    let shell = Shell::new().await;
    let folder = shell.directory.path();
    let output = Command::new("sh")
        .args(["-exc", INSTALL_AND_TEST])
        .current_dir(folder)
        .env("SOURCES", SOURCES)
        .env("PROGRAM", e2e::program().unwrap())
        .env("MATERIALIZE_URL", shell.world.url())
        .env_remove("MZ_WASM_SINK_PROGRAM")
        .env_remove("PYTHONPATH")
        .output()
        .unwrap();
    let log = [output.stdout, output.stderr].concat();
    // One test floods standard error with spaces.
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&log).replace("  ", "")
    );
    for commands in ["venv/bin", "node_modules/.bin"] {
        run_a_sink(&folder.join(commands).join("mz-wasm-sink"), folder).await;
    }
}

async fn run_a_sink(program: &Path, folder: &Path) {
    let start = |arguments: &[&str]| {
        let arguments: Vec<_> = arguments.iter().map(OsStr::new).collect();
        Host::start_program(program, &arguments, folder, &[("PATH", "")]).unwrap()
    };
    let refused = start(&["--unknown"]).end(PATIENCE).await.unwrap();
    assert_eq!(refused.code, Some(2), "{}", refused.output);

    let world = e2e::World::start().await.unwrap();
    let table = world.table(&[("k", "int"), ("v", "text")]).await.unwrap();
    let insert = format!("INSERT INTO {} VALUES (1, 'tea')", table.name);
    world.sql(&[&insert]).await.unwrap();
    let config = world.config_file(&world.config(&table).unwrap()).unwrap();
    let mut host = start(&["run", "turbopuffer", "--config", config.to_str().unwrap()]);
    world.caught_up(&table, &mut host).await.unwrap();
    host.terminate().unwrap();
    host.end(PATIENCE).await.unwrap().assert_clean();
    world.proof(&table, None).await.unwrap();
}

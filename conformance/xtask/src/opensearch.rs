//! Tests with a real OpenSearch. It is the one that `OPENSEARCH_URL` names, or comes from conda-forge.

use std::fs;
use std::os::unix::fs::chown;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};

use crate::{cargo_test, conda, guests, process, soak};

/// The folder and package of each version. Only full runs include those after the first.
const VERSIONS: [(&str, &str); 2] = [
    ("opensearch", "opensearch=2.19.1"),
    ("opensearch-3", "opensearch=3.5"),
];

/// Version 2 needs the security manager, which Java does not have from version 24 on.
const JAVA: &str = "openjdk=21";

/// Tests use the server with this URL instead of the emulator. It needs a `path.repo`.
const URL: &str = "OPENSEARCH_URL";

/// A start must succeed within this time.
const START_LIMIT: Duration = Duration::from_secs(180);

/// The limit for requests is lower than usual, so that the sink has to split them.
const SETTINGS: &str = "\
discovery.type: single-node
http.host: 127.0.0.1
http.port: 0
http.max_content_length: 1mb
transport.port: 0
node.portsfile: true
cluster.routing.allocation.disk.threshold_enabled: false
";

const JAVA_OPTIONS: &str = "\
-Xms512m
-Xmx512m
-XX:+UseSerialGC
-XX:TieredStopAtLevel=1
-Djava.security.manager=allow
-Djava.io.tmpdir=${OPENSEARCH_TMPDIR}
";

/// It replaces the security manager in version 3.
const AGENT: &str = "agent/opensearch-agent.jar";

const LOG: &str = "\
status = error
appender.console.type = Console
appender.console.name = console
appender.console.layout.type = PatternLayout
appender.console.layout.pattern = [%p] %c{1.}: %m%n
rootLogger.level = warn
rootLogger.appenderRef.console.ref = console
";

/// This shell script outlives a killed test run. Its input ends when the run ends, however that happens.
/// Then it ends the server `$1`, and removes its folder `$2`. A dead server can stay in the list of
/// processes when nobody waits for it, so the script does not wait for ever.
const GUARD: &str = r#"
read -r _
kill "$1"
tries=0
while kill -0 "$1" && [ "$tries" -lt 100 ]; do
    sleep 0.1
    tries=$((tries + 1))
done
kill -KILL "$1"
rm -rf -- "$2"
"#;

/// Runs the tests that can use a real server. If there is none, returns the reason.
pub fn test(is_full: bool) -> Result<Option<&'static str>> {
    if std::env::var_os(URL).is_some() {
        return run_tests(None).map(|()| None);
    }
    let versions = if is_full {
        &VERSIONS[..]
    } else {
        &VERSIONS[..1]
    };
    for &(folder, package) in versions {
        let Some(installed) = conda::install(folder, &[package, JAVA])? else {
            return Ok(Some(
                "it needs OPENSEARCH_URL, or `micromamba` and conda-forge",
            ));
        };
        // The server does not start without this folder.
        fs::create_dir_all(home(&installed).join("plugins"))?;
        let server = Server::start(&installed)?;
        run_tests(Some(&server.url))?;
    }
    Ok(None)
}

fn run_tests(url: Option<&str>) -> Result<()> {
    guests::run(&["opensearch".into()])?;
    cargo_test::build()?;
    let of_sink: &[&str] = &["--test", "opensearch", "--", "--include-ignored"];
    let mut others = vec![
        "--test",
        "it",
        "--test",
        "end_to_end",
        "--",
        "--include-ignored",
    ];
    others.extend(["official_clients::", "search::operate", "search::readers"]);
    others.push("with_opensearch");
    for emulator_only in [
        "readers::the_program_of_the_readme",
        "readers::a_wrong_password_and",
        "readers::failed_items_cost",
        "readers::elasticsearch_gets",
    ] {
        others.extend(["--skip", emulator_only]);
    }
    for selected in [of_sink, &others] {
        let mut command = process::cargo(&["test", "--workspace"])?;
        command.args(selected).envs(url.map(|url| (URL, url)));
        process::run(&mut command)?;
    }
    let mut soak = soak::program(&[])?;
    soak.args(["routing", "--only=opensearch", "--cycles=4"]);
    process::run(soak.envs(url.map(|url| (URL, url))))
}

fn home(installed: &Path) -> PathBuf {
    installed.join("libexec/opensearch")
}

/// A running server with its own data. Dropping this stops it and removes the data.
struct Server {
    url: String,
    server: Child,
    guard: Child,
}

impl Server {
    fn start(installed: &Path) -> Result<Self> {
        let name = format!("mz-opensearch-{}", std::process::id());
        let folder = std::env::temp_dir().join(name);
        let config = folder.join("config");
        fs::create_dir_all(&config)?;
        for name in ["data", "logs", "tmp"] {
            fs::create_dir(folder.join(name))?;
        }
        let place = folder.display();
        let settings = format!(
            "{SETTINGS}path.data: {place}/data\npath.logs: {place}/logs\npath.repo: {place}/tmp\n"
        );
        fs::write(config.join("opensearch.yml"), settings)?;
        let mut options = JAVA_OPTIONS.to_owned();
        if home(installed).join(AGENT).exists() {
            options += &format!("-javaagent:{AGENT}\n");
        }
        fs::write(config.join("jvm.options"), options)?;
        fs::write(config.join("log4j2.properties"), LOG)?;
        let log = fs::File::create(folder.join("log"))?;
        let mut command = as_user(&home(installed).join("bin/opensearch"), &folder)?;
        command.env_clear().env("HOME", &folder);
        command.env("PATH", std::env::var_os("PATH").unwrap_or_default());
        command.env("OPENSEARCH_JAVA_HOME", installed.join("lib/jvm"));
        command.env("OPENSEARCH_PATH_CONF", &config);
        command.env("OPENSEARCH_TMPDIR", folder.join("tmp"));
        command.stdin(Stdio::null()).stdout(log.try_clone()?);
        // Ctrl-C in a terminal must not end the guard before its work is done.
        let server = command.stderr(log).current_dir(&folder).process_group(0);
        let server = server.spawn().context("starting OpenSearch")?;
        let mut guard = Command::new("sh");
        guard.args(["-c", GUARD, "sh", &server.id().to_string()]);
        guard.arg(&folder).process_group(0).stdin(Stdio::piped());
        guard.stdout(Stdio::null()).stderr(Stdio::null());
        let mut started = Self {
            url: String::new(),
            server,
            guard: guard.spawn().context("starting `sh`")?,
        };
        started.url = started.ready(&folder)?;
        println!("OpenSearch runs at {}", started.url);
        Ok(started)
    }

    /// Waits until the server has written its address.
    fn ready(&mut self, folder: &Path) -> Result<String> {
        let started = Instant::now();
        loop {
            let address = fs::read_to_string(folder.join("logs/http.ports")).unwrap_or_default();
            if let Some(address) = address.lines().next() {
                return Ok(format!("http://{address}"));
            }
            let ended = self.server.try_wait()?;
            if ended.is_some() || started.elapsed() > START_LIMIT {
                let log = fs::read_to_string(folder.join("log")).unwrap_or_default();
                bail!("OpenSearch does not start:\n{log}");
            }
            std::thread::sleep(Duration::from_millis(100));
        }
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        drop(self.guard.stdin.take());
        // Both end by themselves now, and nothing is left to do if that fails.
        let _ = self.server.wait();
        let _ = self.guard.wait();
    }
}

/// A command that is not run as root, because the server refuses that. It can still read the program, which
/// may be in a folder of root.
fn as_user(program: &Path, folder: &Path) -> Result<Command> {
    let id = |arguments: &[&str]| -> Result<u32> {
        let id = process::output(Command::new("id").args(arguments))?;
        id.trim().parse().context("reading the answer of `id`")
    };
    if id(&["-u"])? != 0 {
        return Ok(Command::new(program));
    }
    let user = id(&["-u", "nobody"])?;
    let group = id(&["-g", "nobody"])?;
    for place in ["", "config", "data", "logs", "tmp"] {
        chown(folder.join(place), Some(user), Some(group))?;
    }
    let mut command = Command::new("setpriv");
    command
        .arg(format!("--reuid={user}"))
        .arg(format!("--regid={group}"));
    command.args(["--clear-groups", "--inh-caps=-all,+dac_read_search"]);
    command
        .arg("--ambient-caps=-all,+dac_read_search")
        .arg(program);
    Ok(command)
}

//! `check`, `plan` and `deploy` predict whether `serve` starts a sink.

use std::fs;

use e2e::{Ended, Host, PATIENCE, Wait, World};
use serde_json::Value;

const TOKEN: &str = "an-operator-0123456789";

/// A directory of `serve` in `live`, whose sinks read an empty table.
struct Site {
    world: World,
    table: String,
}

impl Site {
    async fn new() -> Self {
        let world = World::start().await.unwrap();
        let table = world.table(&[("k", "int NOT NULL"), ("v", "text")]).await;
        let table = format!("materialize.public.{}", table.unwrap().name);
        let site = Self { world, table };
        site.write("live/serve.toml", &super::shared_cache("webhook"));
        site
    }

    fn write(&self, name: &str, text: &str) {
        let path = self.world.file(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        let text = text.replace("HOOK", &self.world.turbopuffer.url());
        fs::write(path, text).unwrap();
    }

    /// Writes a tenant and its webhook `s`. Semicolons separate settings.
    fn add(&self, tenant: &str, grants: &str, settings: &str) {
        let mut grants = format!("objects = ['materialize.public.*']; {grants}");
        if !grants.contains("materialize.url") {
            grants += &format!("; materialize.url = '{}'", self.world.url());
        }
        let settings = format!(
            "component.file = 'webhook'; commit.idle_interval = '50ms'; source.object = '{}'; \
             source.key = ['k']; {settings}",
            self.table
        );
        for (file, text) in [
            (format!("live/tenants/{tenant}.toml"), grants),
            (format!("live/sinks/{tenant}/s.toml"), settings),
        ] {
            self.write(&file, &text.replace("; ", "\n"));
        }
    }

    fn start(&self, line: &str) -> Host {
        self.start_with(line, &[])
    }

    fn start_with(&self, line: &str, variables: &[(&str, &str)]) -> Host {
        let variables = [variables, &[("MZ_WASM_SINK_TOKEN", TOKEN)]].concat();
        let folder = self.world.file("");
        let words = line.split(' ').map(AsRef::as_ref);
        Host::start_from(&folder, &Vec::from_iter(words), &folder, &variables).unwrap()
    }

    /// Starts `serve`, and returns its URL.
    async fn serve(&self) -> (Host, String) {
        let admin = "admin.listen = '127.0.0.1:0'\nadmin.tokens.ops.env = 'MZ_WASM_SINK_TOKEN'\n";
        self.write("live/serve.toml", &(super::shared_cache("webhook") + admin));
        let mut host = self.start("serve --config-dir live");
        host.until_logged("serving").await;
        let output = host.output();
        let url = output.split_once("health are at ").unwrap().1;
        (host, url.split([';', '\n']).next().unwrap().to_owned())
    }

    async fn run(&self, line: &str) -> Ended {
        self.start(line).end(PATIENCE).await.unwrap()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sink_that_has_never_started_is_checked_without_creating_its_folder() {
    let site = Site::new().await;
    site.add("acme", "grants.http = ['HOOK']", "sink.url = 'HOOK/a'");
    let checked = site.run("check acme/s --config-dir live").await;
    checked.assert(
        0,
        &["0 errors", "begins with a snapshot", "restore this folder"],
    );
    // The folder may be a volume that is not mounted.
    let retired = site.run("retire acme/s --config-dir live --yes").await;
    retired.assert(2, &["live/state"]);
    assert!(!site.world.file("live/state").exists());

    site.write(
        "live/state",
        "a file keeps root from creating the folder, too",
    );
    let checked = site.run("check acme/s --config-dir live").await;
    let is_refused = checked.code == Some(1) && checked.says("live/state: cannot be written");
    assert!(is_refused, "{}", checked.output);
}

/// The configurations that all four commands judge, one per line: `tenant's settings | sink's settings
/// | verdict | a part of its message`. `G` grants `HOOK/a`, and `U` sends to that URL. The verdict
/// `secret` is a refusal of which `plan` only warns, because its environment can differ from that of
/// `serve`. With the verdict `unchecked`, the sink starts, and `plan` warns that it has skipped a secret.
const CASES: &str = "\
G | U | ok |
grants.http = ['HOOK'] | sink.url = 'HOOK/{{ view }}' | ok |
G; checkpoint.store = 'postgres:no' | U | error | postgres
G; capabilities.unknown = {} | U | error | unknown section
G; capabilities.redis.main.uri = 'redis://127.0.0.1:1' | U | error | uri
G; materialize.url = 'mysql://127.0.0.1:1' | U | error | materialize.url
grants.http = ['HOOK/b'] | U | error | /PATH
grants.http = ['http://127.0.0.1:1/a'] | U | error | is not granted
grants.http = [] | U | error | is not granted
grants.http = ['htp://127.0.0.1:1'] | U | error | grants.http[0]
grants.http = [{ url = 'HOOK/a', methods = ['post'] }] | U | error | must contain one or more
grants.http = [{ url = 'HOOK/a', methods = ['PUT'] }] | U | error | POST to
grants.http = [{ url = 'HOOK/a', methods = ['PUT'] }] | U; sink.method = 'PUT' | ok |
grants.http = [{ url = 'HOOK/a', methods = ['POST'] }] | U; sink.delete.method = 'DELETE' | warning | DELETE to
G | U; sink.headers.x-team = 'a' | error | the header x-team
grants.http = [{ url = 'HOOK/a', headers = ['x-team'] }] | U; sink.headers.x-team = 'a' | ok |
G | U; BEARER | error | is not granted
G; secrets.key = { env = 'TURBOPUFFER_API_KEY', hosts = ['HOOK/a'] } | U; BEARER | ok |
G; secrets.key = { env = 'TURBOPUFFER_API_KEY', hosts = ['HOOK/a/b'] } | U; BEARER | error | /PATH
G; secrets.key = { env = 'TURBOPUFFER_API_KEY', hosts = ['HOOK/a'], template = 'x' } | U | error | template
G; secrets.key = { env = 'UNSET', hosts = ['HOOK/a'] } | U | secret | UNSET is not set
G; secrets.key = { file = 'absent', hosts = ['HOOK/a'] } | U | secret | absent
G; materialize.password_env = 'UNSET' | U | secret | UNSET is not set
G; secrets.key.command = ['echo', 'c2lnbmluZy1rZXktb2YtdGhlLXRlc3QtMDEy']; SIGNING | U | unchecked |
G; secrets.key.command = ['echo', 'c2lnbmluZy1rZXktb2YtdGhlLXRlc3QtMDEy']; SIGNING | sink.url = 'HOOK/b' | error | may only reach
G; materialize.url = 'postgres://127.0.0.1:1/a?sslmode=bogus' | U | error | sslmode
G; sessions = 1 | U | error | needs 2 connections
G; sessions = 2 | U; source.key_check = 'trust' | ok |
G; sessions = 'many' | U | error | sessions
G | U; sink.metod = 'PUT' | error | rename it to `method`
G | sink.method = 'PUT' | error | sink.url
G | U; target.other_rows = 'keep' | error | only to leased sinks
G | U; component.digest = 'sha256:0000000000000000000000000000000000000000000000000000000000000000' | error | pins
G | U; limits.memory = '1GiB' | error | only the operator";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn check_plan_and_deploy_reach_the_verdict_of_serve() {
    let site = Site::new().await;
    let cases = CASES
        .replace("\nG", "\ngrants.http = ['HOOK/a']")
        .replacen('G', "grants.http = ['HOOK/a']", 1)
        .replace("| U |", "| U; |")
        .replace("| U;", "| sink.url = 'HOOK/a';")
        .replace(
            "BEARER",
            "sink.headers.authorization = 'Bearer {{secret:key}}'",
        )
        .replace(
            "SIGNING",
            "signing.r = { type = 'standard-webhooks', secret = 'key', hosts = ['HOOK/a'] }",
        );
    let cases = cases
        .lines()
        .map(|case| Vec::from_iter(case.split('|').map(str::trim)));
    let cases = Vec::from_iter(
        cases
            .enumerate()
            .map(|(at, case)| (format!("t{at:02}"), case)),
    );
    for (tenant, case) in &cases {
        site.add(tenant, case[0], case[1].trim_end_matches(';'));
    }
    for folder in ["empty/tenants", "empty/sinks"] {
        fs::create_dir_all(site.world.file(folder)).unwrap();
    }
    site.write("empty/serve.toml", &super::shared_cache("webhook"));
    let plans = [
        site.run("plan --config-dir live").await,
        site.run("plan --config-dir empty --from live").await,
    ];
    assert!(!site.world.file("live/state").exists());

    let (mut host, url) = site.serve().await;
    let mut wait = Wait::new("a verdict on every sink");
    let served = loop {
        let listed = site.run("sinks --json").await.stdout;
        let sinks = listed
            .lines()
            .map(|line| serde_json::from_str::<Value>(line).unwrap());
        let is_judged = |sink: &Value| sink["state"] == "running" || sink["state"] == "failed";
        let judged = Vec::from_iter(sinks.filter(is_judged));
        if judged.len() == cases.len() {
            break judged;
        }
        wait.pending_on(&mut host, listed).await.unwrap();
    };

    let mut wrong = Vec::new();
    for (tenant, case) in &cases {
        let name = format!("{tenant}/s");
        let verdict = case[2];
        let says = case[3];
        let is_refused = matches!(verdict, "error" | "secret");
        // An error in a tenant's file is shown for that file, and its sinks only point to it.
        let pointer = "has an error";
        let mut require = |command: &str, agrees: bool, output: &str| {
            let is_explained =
                output.contains(says) || command != "plan" && output.contains(pointer);
            if !agrees || !is_explained {
                wrong.push(format!("{command}: {case:?}\n{output}"));
            }
        };
        for plan in &plans {
            let lines = plan
                .stdout
                .lines()
                .filter(|line| line.contains(&name) || line.contains(&format!("{tenant}.toml")));
            let lines = Vec::from_iter(lines);
            let has = |start: &str| lines.iter().any(|line| line.starts_with(start));
            let expected = (
                verdict == "error",
                matches!(verdict, "warning" | "secret" | "unchecked"),
            );
            require(
                "plan",
                plan.code == Some(1) && (has("! "), has("warning: ")) == expected,
                &lines.join("\n"),
            );
        }
        let status = served
            .iter()
            .find(|sink| sink["tenant"] == **tenant)
            .unwrap();
        let output = if verdict == "warning" {
            host.output()
        } else {
            status.to_string()
        };
        require(
            "serve",
            (status["state"] == "failed") == is_refused,
            &output,
        );
        let check = format!("check {name} --config-dir live --no-data");
        let deploy = format!("deploy -c live/sinks/{name}.toml --name {name} --server {url}");
        let check = site.run(&check).await;
        let deploy = site.run(&deploy).await;
        require(
            "check",
            (check.code != Some(0)) == is_refused,
            &check.output,
        );
        require(
            "deploy",
            (deploy.code != Some(0)) == is_refused && !deploy.output.contains("rolled-back"),
            &deploy.output,
        );
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n\n"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_plan_finds_a_typo_in_a_grant_without_running_a_command() {
    let site = Site::new().await;
    let secret = "secrets.key = { command = ['touch', 'ran'], hosts = ['HOOK/alpha'] }";
    let grants = format!("grants.http = ['HOOK/alpha']; {secret}");
    site.add("acme", &grants, "sink.url = 'HOOK/alpha'");
    let unchecked = "warning: acme/s has unchecked secrets, because `plan` runs no command and reads no pipe: key";
    let planned = site.run("plan --config-dir live").await;
    planned.assert(0, &[unchecked]);
    assert!(!planned.says("cannot start"), "{}", planned.output);
    // The command does not keep the tenant's other secrets from being read.
    let unset = format!("{grants}; secrets.other = {{ env = 'UNSET', hosts = ['HOOK/alpha'] }}");
    site.add("acme", &unset, "sink.url = 'HOOK/alpha'");
    let planned = site.run("plan --config-dir live").await;
    planned.assert(0, &[unchecked, "UNSET is not set"]);
    fs::rename(site.world.file("live"), site.world.file("old")).unwrap();

    let plan = "plan --config-dir old --from live --out plan.json";
    let grants = grants.replace("alpha", "alhpa");
    site.add("acme", &grants, "sink.url = 'HOOK/alpha'");
    site.run(plan).await.assert(1, &["! acme/s: sink.url: at "]);
    assert!(!site.world.file("plan.json").exists());
    // The operator can revoke a grant together with the sink that needs it.
    site.add("acme", &grants, "sink.url = 'HOOK/alpha'; enabled = false");
    site.run(plan)
        .await
        .assert(0, &["warning: acme/s (disabled)"]);
    assert!(!site.world.file("ran").exists());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn a_component_that_declares_no_target_gets_warnings() {
    let directory = e2e::Directory::new(1).await.unwrap();
    let tenant = fs::read_to_string(directory.path("tenants/acme.toml")).unwrap();
    let revoked = e2e::edited(&tenant, "grants.http = [", "grants.http = [] #");
    directory.write("tenants/acme.toml", &revoked).unwrap();
    let plan = format!("plan --config-dir {}", directory.path("").display());
    let output = super::command(&directory, &plan).await;
    for warning in ["the component requests HTTP", "sink.url: HTTP to"] {
        assert!(
            output.contains(&format!("warning: acme/s0: {warning}")),
            "{output}"
        );
    }
    assert!(
        !output.contains("error") && !output.contains("warning: other/"),
        "{output}"
    );
    let check = plan.replacen("plan", "check acme/s0 --no-target", 1);
    let output = super::command(&directory, &check).await;
    let is_error = |line: &str| line.starts_with("error") && line.contains("requests HTTP");
    assert!(output.lines().any(is_error), "{output}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deployment_logs_a_warning_about_its_grants_once() {
    let site = Site::new().await;
    let grants = "grants.http = [{ url = 'HOOK/a', methods = ['POST'] }]";
    site.add(
        "acme",
        grants,
        "sink.url = 'HOOK/a'; sink.delete.method = 'DELETE'",
    );
    let [listed, upload] = ["live/sinks/acme/s.toml", "s.toml"].map(|name| site.world.file(name));
    fs::rename(listed, upload).unwrap();
    let (mut host, url) = site.serve().await;
    let deploy = format!("deploy s.toml --name acme/s --server {url}");
    site.run(&deploy).await.assert(0, &["Warning: sink.delete"]);
    host.until_logged("action completed").await;
    let log = host.output();
    assert_eq!(log.matches("DELETE to").count(), 1, "{log}");
}

#[tokio::test(flavor = "multi_thread")]
async fn status_of_a_deployed_project_points_to_the_server() {
    let site = Site::new().await;
    site.add("acme", "grants.http = ['HOOK']", "sink.url = 'HOOK/a'");
    let (_host, url) = site.serve().await;
    let variables = [
        ("MZ_WASM_SINK_URL", &*url),
        ("MATERIALIZE_URL", site.world.url()),
    ];
    let table = &site.table;
    let hook = site.world.turbopuffer.url();
    for (line, says) in [
        (
            &*format!(
                "init webhook --from {table} --key k --to {hook} --set commit.idle_interval=50ms"
            ),
            "Wrote",
        ),
        ("deploy --name acme/orders", "deployed"),
        (
            "status",
            "does not use MZ_WASM_SINK_URL; `mz-wasm-sink sinks` lists",
        ),
        ("sinks", "acme/orders"),
        (&format!("status orders --server {url}"), "last commit"),
        ("run --once", "caught up"),
    ] {
        let ended = site.start_with(line, &variables).end(PATIENCE).await;
        ended.unwrap().assert(0, &[says]);
    }
    // The local answer no longer misleads once the sink has run here.
    let status = site.start_with("status", &variables).end(PATIENCE).await;
    let status = status.unwrap();
    status.assert(0, &["caught up"]);
    assert!(!status.says("MZ_WASM_SINK_URL"), "{}", status.output);
}

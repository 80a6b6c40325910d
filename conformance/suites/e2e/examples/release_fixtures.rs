//! Runs a release and saves what it writes. See `conformance/fixtures/releases/README.md`.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail, ensure};
use e2e::PATIENCE;
use e2e::release::{
    AUCTIONS, BEFORE_UPGRADE, CREATE_TOTAL, Deployment, INSERT_HELD, as_text, files, fixtures,
};
use emulator::{Fault, FaultRule, Match};

#[tokio::main]
async fn main() -> Result<()> {
    let arguments: Vec<_> = std::env::args().skip(1).collect();
    let [commit, build] = &arguments[..] else {
        bail!("usage: release_fixtures COMMIT BUILD");
    };
    let release = fixtures(commit);
    let build = Path::new(build);
    let program = build.join("mz-wasm-sink");
    for entry in fs::read_dir(&release)? {
        let entry = entry?;
        let name = entry.file_name().display().to_string();
        if let Some((component, _)) = name.split_once('-') {
            let component = build
                .join(component.replace('_', "-"))
                .with_extension("wasm");
            let deployment = Deployment::start(&program, &component).await?;
            save_case(deployment, &entry.path()).await.context(name)?;
        }
    }
    let component = build.join("turbopuffer.wasm");
    save_command_output(Deployment::start(&program, &component).await?, &release).await
}

async fn save_case(mut deployment: Deployment, case: &Path) -> Result<()> {
    deployment.install(&case.join("config"))?;
    let inputs = files(deployment.folder.as_ref())?;
    for (_, server) in deployment.emulators() {
        server.start_recording();
    }
    deployment.receiver.refuse(|request| {
        let is_first_row = String::from_utf8_lossy(&request.body).contains("café");
        let is_denied = request.path == "/denied" || (request.path == "/load" && !is_first_row);
        let denied = is_denied.then_some(403);
        denied.or((request.path == "/strict" && is_first_row).then_some(413))
    });
    play(&mut deployment, case).await?;

    save_state(&deployment, case, &inputs)?;
    let digests = deployment.digests(case);
    let save = |name, text: String| fs::write(case.join(name), digests.generalize(text.as_bytes()));
    for (name, server) in deployment.emulators() {
        let mut lines = String::new();
        for request in server.take_recording() {
            if request.method != "GET" && !request.uri.ends_with("/query") {
                lines += &(serde_json::to_string(&request)? + "\n");
            }
        }
        if !lines.is_empty() {
            save(name, lines)?;
        }
    }
    let dump = pg_dump(&deployment.database.url())?;
    if dump.contains("CREATE TABLE") {
        save("postgres.sql", dump)?;
    }
    let dump = redis_dump(&deployment.redis).await?;
    if !dump.is_empty() {
        save("redis.jsonl", dump)?;
    }
    Ok(())
}

async fn play(deployment: &mut Deployment, case: &Path) -> Result<()> {
    if case.ends_with("meilisearch-shared") {
        // Only the first row is larger.
        deployment.indexes.state().quirks.max_document_bytes = Some(220);
    }
    if case.ends_with("meilisearch-load") {
        refuse_document(deployment, "lamp", 403, u64::MAX);
    }
    if case.ends_with("postgres-total") {
        deployment.execute(BEFORE_UPGRADE).await?;
        deployment.execute(&[CREATE_TOTAL]).await?;
        return catch_up(deployment).await;
    }
    if case.ends_with("meilisearch-held") {
        return hold_row(deployment, 413).await;
    }
    if case.ends_with("meilisearch-conflict") {
        return hold_row(deployment, 409).await;
    }
    if case.ends_with("webhook-removed") {
        return remove_view(deployment).await;
    }
    let mut host = deployment.run()?;
    let denied = ["webhook-failure", "webhook-load", "meilisearch-load"];
    if denied.iter().any(|name| case.ends_with(name)) {
        host.end(PATIENCE).await?.assert(1, &["403"]);
        return Ok(());
    }
    deployment.caught_up(&mut host).await?;
    deployment.execute(BEFORE_UPGRADE).await?;
    deployment.caught_up(&mut host).await?;
    if case.ends_with("meilisearch-repair") {
        deployment.add_foreign_document();
        while host.runs()? && !host.output().contains("could not be verified") {
            tokio::time::sleep(std::time::Duration::from_millis(200)).await;
        }
    }
    host.terminate()?;
    host.end(PATIENCE).await?.assert_clean();
    Ok(())
}

/// Makes the leased sink's target refuse the next `times` requests that contain `text`.
fn refuse_document(deployment: &Deployment, text: &str, status: u16, times: u64) {
    let [.., (_, indexes)] = deployment.emulators();
    indexes.add_faults([FaultRule {
        matches: Match {
            body: Some(text.into()),
            ..Match::default()
        },
        times,
        ..FaultRule::next(Fault {
            status: Some(status),
            ..Fault::default()
        })
    }]);
}

async fn catch_up(deployment: &Deployment) -> Result<()> {
    let mut host = deployment.run()?;
    deployment.caught_up(&mut host).await?;
    host.terminate()?;
    host.end(PATIENCE).await?.assert_clean();
    Ok(())
}

/// Leaves an interrupted batch in which an insert that has got `status` waits for an update that keeps failing.
async fn hold_row(deployment: &mut Deployment, status: u16) -> Result<()> {
    catch_up(deployment).await?;
    refuse_document(deployment, "held", status, u64::MAX);
    refuse_document(deployment, "lamp", 403, u64::MAX);
    for statements in [BEFORE_UPGRADE, &[INSERT_HELD]] {
        deployment.execute(statements).await?;
        deployment.run()?.end(PATIENCE).await?.assert(1, &["403"]);
    }
    Ok(())
}

/// Leaves a checkpoint that records the removal of the view `bids`, which has changed since.
async fn remove_view(deployment: &mut Deployment) -> Result<()> {
    catch_up(deployment).await?;
    let path = deployment.path("mz-wasm-sink.toml");
    let config = fs::read_to_string(&path)?;
    let others = config.lines().filter(|line| !line.contains("market.bids"));
    fs::write(path, Vec::from_iter(others).join("\n"))?;
    deployment.execute(BEFORE_UPGRADE).await?;
    catch_up(deployment).await
}

/// Saves the files that the release has created, with placeholders for what depends on this run.
fn save_state(deployment: &Deployment, case: &Path, inputs: &[PathBuf]) -> Result<()> {
    let folder = Path::new(&deployment.folder);
    let digests = deployment.digests(case);
    for file in files(folder)?.iter().filter(|file| !inputs.contains(file)) {
        // Compiled components are a machine-specific cache.
        if file.starts_with("state/components") {
            continue;
        }
        let name = String::from_utf8(digests.generalize(file.as_os_str().as_encoded_bytes()))?;
        ensure!(
            !file.starts_with("mz-wasm-sink") || name.contains("$DIGEST"),
            "no line of digests.jsonl explains {name}"
        );
        let bytes = digests.generalize(&fs::read(folder.join(file))?);
        let contents = as_text(&bytes)
            .map(|text| text.replace(&deployment.folder, "$FOLDER"))
            .map_or(bytes, String::into_bytes);
        let to = case.join("state").join(name);
        fs::create_dir_all(to.parent().context("no folder")?)?;
        fs::write(to, contents)?;
    }
    Ok(())
}

/// Dumps a database as commands, one JSON array per line. The output of `DUMP` depends on the server.
async fn redis_dump(server: &redis_server::Server) -> Result<String> {
    let mut keys: Vec<String> = server.query(&["KEYS", "*"]).await?;
    keys.sort();
    let mut commands = Vec::new();
    for key in &keys {
        let command = |name: &str, arguments: Vec<String>| {
            [vec![name.to_owned(), key.clone()], arguments].concat()
        };
        ensure!(
            server.query::<i64>(&["TTL", key]).await? == -1,
            "{key} expires"
        );
        match server.query::<String>(&["TYPE", key]).await?.as_str() {
            "string" => commands.push(command("SET", vec![server.query(&["GET", key]).await?])),
            "hash" => commands.push(command("HSET", server.query(&["HGETALL", key]).await?)),
            "set" => commands.push(command("SADD", server.query(&["SMEMBERS", key]).await?)),
            "stream" => {
                let entries: Vec<(String, Vec<String>)> =
                    server.query(&["XRANGE", key, "-", "+"]).await?;
                for (id, fields) in entries {
                    commands.push(command("XADD", [vec![id], fields].concat()));
                }
            }
            other => bail!("{key} has the type {other}"),
        }
    }
    let line = |command| Ok(serde_json::to_string(command)? + "\n");
    commands.iter().map(line).collect()
}

/// Dumps a database without psql commands and settings, which depend on the server version.
fn pg_dump(url: &str) -> Result<String> {
    let output = Command::new("pg_dump")
        .args(["--inserts", "--no-owner", url])
        .output()
        .context("cannot run pg_dump")?;
    ensure!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
    let omitted = ["\n", "--", "\\", "SET "];
    Ok(String::from_utf8(output.stdout)?
        .split_inclusive('\n')
        .filter(|line| !omitted.iter().any(|prefix| line.starts_with(prefix)))
        .collect())
}

async fn save_command_output(mut deployment: Deployment, release: &Path) -> Result<()> {
    let example = deployment.command(&["example-config"]).await?;
    fs::write(release.join("example.toml"), example)?;
    // The first release has neither `plan` nor `record`.
    if !release.join("plan").exists() {
        return Ok(());
    }
    if deployment
        .command(&["tail", "--help"])
        .await?
        .contains("parts-v1")
    {
        fs::write(release.join("tail.parts-v1"), deployment.tail(&[]).await?)?;
    }
    deployment.install(&release.join("plan"))?;
    let [live, new, out] = ["live", "new", "plan.json"].map(|name| deployment.path(name));
    deployment
        .command(&["plan", "--config-dir", &live, "--from", &new, "--out", &out])
        .await?;
    let plan = fs::read_to_string(out)?.replace(&deployment.folder, "$FOLDER");
    fs::write(release.join("plan/plan.json"), plan)?;

    let url = format!("--url={}", deployment.world.url());
    let out = deployment.path("stream.jsonl");
    let record = [
        "record",
        AUCTIONS,
        "--key=auction_id",
        "--for=5s",
        &url,
        "--out",
        &out,
    ];
    let mut host = deployment.spawn(&record, "info")?;
    let is_fetch = |sql: &String| sql.starts_with("FETCH");
    while host.runs()? && !deployment.control.statements().iter().any(is_fetch) {
        tokio::time::sleep(std::time::Duration::from_millis(20)).await;
    }
    deployment.execute(BEFORE_UPGRADE).await?;
    host.end(PATIENCE).await?.assert_clean();
    fs::copy(out, release.join("stream.jsonl"))?;
    Ok(())
}

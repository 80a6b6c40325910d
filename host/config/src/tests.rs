#![allow(clippy::unwrap_used)]

use super::*;

mod errors;
mod grants;
mod identity;
mod removed;
mod secrets;
mod typed;

const VIEWS: &str = "sink_id = 's'\nmaterialize.url = 'postgres://h'\nsource.views = [{ object = 't', key = ['a'] }]\n";

/// A secret that the sink can send.
const SECRET: &str =
    "grants.http = ['https://h']\nsecrets.a = { env = 'A_KEY', hosts = ['https://h'] }\n";

const LEAST: &str = "sink_id = 's'\nmaterialize.url = 'postgres://h'\nsource.object = 'a.b.T'\n";

fn parse(text: &str) -> Result<Config, ConfigError> {
    Config::parse(text, Path::new("dir/my.toml"), |_| None)
}

fn error(text: &str) -> String {
    let error = parse(text).unwrap_err();
    format!("{error}")
}

#[test]
fn the_example_shows_the_defaults() {
    let example = parse(EXAMPLE).unwrap();
    let least = parse(LEAST).unwrap();
    let settings = |config: &Config| {
        format!(
            "{:?}",
            (
                &config.commit,
                &config.buffer,
                &config.retry,
                &config.dead_letter,
                &config.grants,
                &config.secret_sources,
                &config.checkpoint,
                &config.limits,
                &config.component,
                &config.sink,
                (
                    config.source.envelope,
                    config.source.up_to,
                    config.source.allows_short_retention(),
                    config.source.on_key_violation,
                    config.source.on_new_columns,
                    config.source.refollow,
                    config.source.on_history_loss,
                ),
            )
        )
    };
    assert_eq!(settings(&example), settings(&least));
}

/// Each setting of the example, also those that are commented out.
#[test]
fn what_the_example_leaves_out_can_be_put_in() {
    let all = EXAMPLE.lines().map(|line| match line.strip_prefix("# ") {
        Some(setting) if setting.contains(" = ") || setting.starts_with('[') => setting,
        _ => line,
    });
    // Of the three ways to name what is read, the first; of those to grant HTTP, the second.
    let all = all.filter(|line| !line.starts_with("views = ") && *line != "http = []");
    let all = all.filter(|line| !line.starts_with("query = "));
    let all: Vec<_> = all
        .filter(|line| !line.starts_with("password_file") && !line.starts_with("command"))
        .filter(|line| *line != "store = \"postgres:state\"")
        .filter(|line| !line.starts_with("file =") && !line.starts_with("url_secret ="))
        .collect();
    // What those ask for.
    let secrets = all.iter().filter_map(|line| line.split_once("secret = "));
    let secrets = secrets.map(|(_, name)| format!("\n[secrets.{name}]\nenv = 'E'"));
    let secrets: String = secrets.collect();
    let all = all.join("\n").replace("key = []", "key = ['id']") + &secrets;
    let config = parse(&all).unwrap();
    assert_eq!(config.materialize.cluster.as_deref(), Some("sinks"));
    assert_eq!(
        config.secret_sources["api_key"].env.as_deref(),
        Some("API_KEY")
    );
    assert_eq!(
        config.dead_letter.path.unwrap(),
        Path::new("dir/dead-letters.jsonl")
    );
}

/// Settings that a table of the file may have, from the text of the error about another one.
fn settings_of(table: &str) -> Vec<String> {
    let error = error(&format!("{LEAST}{table}.no_setting = 1"));
    let (_, expected) = error.split_once("expected ").unwrap();
    let names = expected.split('`').skip(1).step_by(2);
    names
        .take_while(|name| !name.contains(' '))
        .map(Into::into)
        .collect()
}

/// `limits.md` has a section for each table, with a row for each setting and its default.
#[test]
fn every_limit_is_documented_with_its_default() {
    let document = include_str!("limits.md");
    let sections = document.split("\n## ").skip(1);
    for section in sections {
        let (table, rows) = section.split_once('\n').unwrap();
        let rows: Vec<Vec<&str>> = rows
            .lines()
            .filter(|line| line.starts_with("| `"))
            .map(|line| {
                line.split('|')
                    .map(|cell| cell.trim().trim_matches('`'))
                    .collect()
            })
            .collect();
        let documented: Vec<_> = rows.iter().map(|row| row[1].to_owned()).collect();
        let known = settings_of(table).into_iter();
        let known: Vec<_> = known
            .filter(|name| !document.contains(&format!("\n## {table}.{name}\n")))
            .collect();
        assert_eq!(documented, known, "{table}");
        for row in rows {
            let value = match row[2].parse::<u64>() {
                Ok(number) => number.to_string(),
                Err(_) if row[2].starts_with('{') => row[2].to_owned(),
                Err(_) => format!("'{}'", row[2]),
            };
            let given = parse(&format!("{LEAST}{table}.{} = {value}", row[1])).unwrap();
            assert_eq!(given.limits, Limits::default(), "{}", row[1]);
        }
    }
}

#[test]
fn limits_that_are_hardly_meant_are_told_by_name() {
    const MACHINE: u64 = 8 << 30;
    assert_eq!(Limits::default().warnings(MACHINE), []);
    for (text, says) in [
        ("memory = '8GiB'", "exceed this machine's 8192 MiB"),
        (
            "component.compile_memory = '9GiB'",
            "limits.component.compile_memory exceeds",
        ),
        ("renew_above = '1GiB'", "limits.renew_above is not below"),
        ("host_memory = '100MiB'", "raise limits.host_memory"),
        ("idle_timeout = '60s'", "limits.idle_timeout is not above"),
        ("call_timeout = '5min'", "limits.call_timeout is below"),
    ] {
        let config = parse(&format!("{LEAST}limits.{text}")).unwrap();
        let warnings = config.limits.warnings(MACHINE);
        assert!(
            warnings.len() == 1 && warnings[0].to_string().contains(says),
            "{warnings:?}"
        );
    }
}

#[test]
fn an_error_names_the_file_the_line_the_field_and_the_fix() {
    for (text, says) in [
        ("sink_id = ", "my.toml:1: invalid TOML"),
        ("", "my.toml:1: sink_id: is missing; add it"),
        ("sink_id = 's'", "source: is missing"),
        (
            "sink_id = 's'\nmaterialize.url = 'postgres://h'\n[source]",
            "source.object: is missing",
        ),
        (
            &format!("{LEAST}source.views = [{{ object = 't' }}]"),
            "source.views: conflicts with source.object",
        ),
        (
            &VIEWS.replace("key = ['a']", "key = ['a', 'a']"),
            "source.views[0].key[1]: repeats a column",
        ),
        (
            &format!("{VIEWS}source.key = ['a']"),
            "source.key: applies only to source.object; move it into each",
        ),
        (
            &VIEWS.replace("object = 't'", "object = ''"),
            "source.views[0].object: is empty",
        ),
        (
            &format!("{LEAST}source.on_history_loss = 'now'"),
            "source.on_history_loss: unknown variant",
        ),
        ("version = 3\nnew = 1", "version: the file has version 3"),
        ("version = 0", "version: must be 1 or 2"),
        ("version = '2'", "version: must be a number without quotes"),
        ("sink_id = 'a b'\nsource.object = 't'", "sink_id: must be"),
        ("sink_id = 's'\nsource.object = 't'", "set MATERIALIZE_URL"),
        (
            &format!("{LEAST}source.keys = ['a']"),
            "my.toml:4: source.keys: unknown field",
        ),
        (
            &format!("{LEAST}source.key = 1"),
            "my.toml:4: source.key: expected a column name or a list",
        ),
        (
            &format!("{LEAST}source.envelope = 'x'"),
            "source.envelope: unknown variant",
        ),
        (
            &format!("{LEAST}commit.interval = '5'"),
            "commit.interval: not a valid duration",
        ),
        (
            &format!("{LEAST}commit.maintenance_interval = '0s'"),
            "commit.maintenance_interval: must be at least 1s",
        ),
        (
            &format!("{LEAST}commit.max_bytes = 'x'"),
            "commit.max_bytes: not a valid size",
        ),
        (
            &format!("{LEAST}buffer.memory = '0B'"),
            "buffer.memory: must be greater than 0",
        ),
        (
            &format!("{LEAST}retry.max_backoff = '1ms'"),
            "retry.max_backoff: must not be less",
        ),
        (
            &format!("{LEAST}source.key = ['a', 'b', 'a']"),
            "source.key[2]: repeats a column",
        ),
        (
            &format!("{LEAST}retry.attempts = 0"),
            "retry.attempts: must be 1 to 1000",
        ),
        (
            &format!("{LEAST}limits.http_in_flight = 9223372036854775807"),
            "limits.http_in_flight: must be 1 to 1000",
        ),
        (
            &format!("{LEAST}limits.memory = '0B'"),
            "limits.memory: must be greater than 0",
        ),
        (
            &format!("{LEAST}limits.memory = '512'"),
            "my.toml:4: limits.memory: not a valid size; use a number with a unit",
        ),
        (
            &format!("{LEAST}limits.host_memory = '-1MiB'"),
            "my.toml:4: limits.host_memory: not a valid size",
        ),
        (
            &format!("{LEAST}limits.cpu_timeout = '0s'"),
            "limits.cpu_timeout: must be greater than 0s",
        ),
        (
            &format!("{LEAST}limits.call_timeout = '99999999999999999999s'"),
            "my.toml:4: limits.call_timeout: not a valid duration",
        ),
        (
            &format!("{LEAST}limits.reject_rows = -1"),
            "my.toml:4: limits.reject_rows: invalid value",
        ),
        (
            &format!("{LEAST}limits.handles = 0"),
            "limits.handles: must be 1 to 10000000",
        ),
        (
            &format!("{LEAST}commit.interval = '400days'"),
            "my.toml:4: commit.interval: must be at most a year",
        ),
        (
            &format!("{LEAST}buffer.spill = '15EiB'"),
            "my.toml:4: buffer.spill: must be at most 1PiB",
        ),
        (
            &format!("{LEAST}commit.max_bytes = '2GiB'\nbuffer.spill = '1GiB'"),
            "commit.max_bytes: exceeds buffer.memory and buffer.spill",
        ),
        (
            &format!(
                "{LEAST}grants.http = ['https://a']\nsecrets.s = {{ env = 'E', hosts = ['https://a/v2/', 'https://b'] }}"
            ),
            "secrets.s.hosts[1]: is not covered by grants.http",
        ),
        (
            &format!(
                "{LEAST}grants.http = ['https://u:p@a/v1', 'http://b:1']\nsecrets.s = {{ env = 'E', header = 'x' }}"
            ),
            "secrets.s.hosts: is missing; add the hosts that may receive it: hosts = \
             [\"https://a\", \"http://b:1\"]",
        ),
        (
            &format!("{LEAST}secrets.s = {{ env = 'E', hosts = [] }}"),
            "secrets.s.hosts: is missing; add the hosts that may receive it: hosts = [\"https://",
        ),
        (
            &format!("{LEAST}component.digest = 'x'"),
            "component.digest: must be sha256:",
        ),
        (&format!("{LEAST}[secrets.a]"), "secrets.a: has no source"),
        (
            &format!("{LEAST}[secrets.a]\nenv='x'\nfile='y'"),
            "secrets.a: has more than one source",
        ),
        (&format!("{LEAST}sink.a = [1.0, nan]"), "sink.a[1]: nan"),
        (
            &format!("{LEAST}[postgres.a]"),
            "postgres.a.url: is missing; add it, or name a secret",
        ),
        (
            &format!("{LEAST}[postgres.a]\nurl='x'\nurl_secret='y'"),
            "postgres.a.url_secret: conflicts with url",
        ),
        (
            &format!("{LEAST}[postgres.a]\nurl='x'\npassword_secret='y'"),
            "postgres.a.password_secret: names a secret that does not exist; add [secrets.y]",
        ),
        (
            &format!("{LEAST}[registries.a]\nurl='https://h'"),
            "registries.a.url: must begin with oci://",
        ),
        (
            &format!("{LEAST}[registries.a]\nurl='oci://h'\nusername='u'"),
            "registries.a.password_secret: is missing; it is required with username",
        ),
        (
            &format!("{LEAST}[registries.a]\nurl='oci://h'\nusername='u'\npassword_secret='p'"),
            "registries.a.password_secret: names a secret that does not exist",
        ),
        (
            &format!("{LEAST}[postgres.a]\nurl='x'\nlock_timeout='0s'"),
            "postgres.a.lock_timeout: must be 1ms to 24days",
        ),
        (
            &format!(
                "{LEAST}postgres.a.url_secret='y'\nsecrets.y={{ env='Y', hosts=['https://h'] }}\n\
                 grants.http=['https://h']"
            ),
            "postgres.a.url_secret: names a secret that the sink can send over HTTP; remove hosts",
        ),
        (
            &format!("{LEAST}materialize.password_env = 'x'\nmaterialize.password_file = 'y'"),
            "materialize.password_file: conflicts with",
        ),
        (
            &format!("{LEAST}checkpoint.store = '/var/orders'"),
            "my.toml:4: checkpoint.store: not a valid checkpoint store; use \"file:PATH\"",
        ),
        (
            &format!("{LEAST}checkpoint.store = 'postgres:main'"),
            "checkpoint.store: names a connection that does not exist; add [postgres.main]",
        ),
    ] {
        let error = error(text);
        assert!(
            error.contains(says) && error.starts_with("dir/my.toml"),
            "{error}"
        );
    }
}

#[test]
fn a_file_that_is_not_there_is_named() {
    let error = Config::load(Path::new("/no/such.toml"), |_| None).unwrap_err();
    assert!(error.to_string().contains("/no/such.toml") && error.to_string().contains("--config"));
}

#[test]
fn no_value_is_shown_in_an_error_or_a_dump() {
    let url = "postgres://u:hunter2@h/db";
    for text in [
        format!("sink_id = 's'\nmaterialize = \"{url}\""),
        format!("sink_id = 's'\nmaterialize = '{url}\", x'"),
        format!("sink_id = 's'\nsource = '{url}'"),
        format!("sink_id = 's'\nmaterialize.url = ['{url}']"),
        format!("sink_id = 's'\nmaterialize.url = \"{url}"),
        format!("{LEAST}commit.interval = '{url}'"),
        format!("{LEAST}grants.http = '{url}'"),
    ] {
        let error = parse(&text).unwrap_err();
        assert!(!format!("{error}{error:?}").contains("hunter2"), "{error}");
    }
    let env = |_: &str| Some("hunter2".to_owned());
    let text = format!("{LEAST}{SECRET}materialize.password_env = 'B'");
    let text = text.replace("postgres://h", url);
    let config = Config::parse(&text, Path::new("f"), env).unwrap();
    assert_eq!(
        config.materialize_password().unwrap().as_deref(),
        Some("hunter2")
    );
    let secrets = config.secrets().unwrap();
    assert_eq!(
        (secrets[0].name.as_str(), secrets[0].value.as_str()),
        ("a", "hunter2")
    );
    assert!(!format!("{config:?}{secrets:?}").contains("hunter2"));
}

#[test]
fn the_connection_of_the_checkpoint_is_not_given_to_the_sink() {
    let text = format!(
        "{LEAST}postgres = {{ a.url = 'postgres://h', b.url = 'postgres://h' }}\n\
         checkpoint.store = 'postgres:b'"
    );
    let config = parse(&text).unwrap();
    let names: Vec<_> = config.postgres_for_sink().map(|(name, _)| name).collect();
    assert_eq!(names, ["a"]);
}

#[test]
fn the_file_of_a_checkpoint_is_beside_the_configuration() {
    let config = parse(&format!("{LEAST}checkpoint.store = 'file:a:b'")).unwrap();
    let store = config.checkpoint.store.unwrap();
    assert_eq!(store.to_string(), "file:dir/a:b");
}

#[test]
fn the_url_may_come_from_the_environment() {
    let text = "sink_id = 's'\nsource.object = 't'";
    let env = |name: &str| (name == "MATERIALIZE_URL").then(|| "postgres://e".to_owned());
    let config = Config::parse(text, Path::new("f"), env).unwrap();
    assert_eq!(config.materialize.url, "postgres://e");
    let config = Config::parse(LEAST, Path::new("f"), env).unwrap();
    assert_eq!(config.materialize.url, "postgres://h");
}

#[test]
fn a_url_of_the_environment_is_told_from_one_of_the_file() {
    let text = "sink_id = 's'\nsource.object = 't'";
    let env = |_: &str| Some("postgres://e".to_owned());
    let config = Config::parse(text, Path::new("my.toml"), env).unwrap();
    let error = config.refused_url("why").to_string();
    assert!(error.contains("my.toml: ") && error.contains("MATERIALIZE_URL"));
    let config = Config::parse(LEAST, Path::new("my.toml"), env).unwrap();
    assert_eq!(config.refused_url("why").to_string(), "my.toml: why");
}

#[test]
fn the_sinks_settings_become_json() {
    let config = parse(&format!(
        "{LEAST}sink = {{ a = 1, b = [2.5, true], c = 2026-01-02 }}"
    ));
    let expected = serde_json::json!({ "a": 1, "b": [2.5, true], "c": "2026-01-02" });
    assert_eq!(config.unwrap().sink, expected);
}

mod any_text {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn is_a_configuration_or_an_error_on_one_line(text in ".{0,300}") {
            if let Err(error) = parse(&text) {
                let shown = error.to_string();
                prop_assert!(shown.contains("my.toml"), "{shown}");
                prop_assert!(!shown.contains('\n'), "{shown}");
            }
        }

        /// The example with one value replaced.
        #[test]
        fn in_the_place_of_a_value_is_told_by_its_field(
            line in 0..EXAMPLE.lines().count(),
            value in prop_oneof![
                Just("-1"), Just("1e400"), Just("'x'"), Just("[]"), Just("{}"), Just("true"),
                Just("99999999999999999999"), Just("\"\\u0000\""), Just("[[1]]"), Just("''"),
            ],
        ) {
            let mut lines: Vec<String> = EXAMPLE.lines().map(Into::into).collect();
            let given = lines[line].trim_start_matches("# ").split_once(" = ");
            let Some((field, _)) = given.filter(|(name, _)| !name.contains(' ')) else {
                return Ok(());
            };
            lines[line] = format!("{field} = {value}");
            if let Err(error) = parse(&lines.join("\n")) {
                let shown = error.to_string();
                prop_assert!(!shown.contains('\n'), "{shown}");
            }
        }
    }
}

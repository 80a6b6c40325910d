//! Settings as people type them.

use std::time::Duration;

use super::*;

fn load_at(path: &Path, settings: &str) -> Result<Config, ConfigError> {
    let variables = [
        ("HOST", "h"),
        ("EMPTY", ""),
        ("TOKEN", "hunter2"),
        ("ODD", "'\nx = ${HOST}"),
    ];
    let env = |name: &str| {
        BTreeMap::from(variables)
            .get(name)
            .map(|value| value.to_string())
    };
    Config::parse(&format!("{LEAST}{settings}"), path, env)
}

fn load(settings: &str) -> Result<Config, ConfigError> {
    load_at(Path::new("my.toml"), settings)
}

#[test]
fn variables_are_expanded_once() {
    for (written, expanded) in [
        ("${HOST}", "h"),
        ("é${HOST}-${HOST:-x}${EMPTY}", "éh-h"),
        ("${NO:-a:b}${EMPTY:-c}${NO:-}", "a:bc"),
        ("$${HOST}", "${HOST}"),
        ("${ODD}", "'\nx = ${HOST}"),
        (
            "$$ $HOST ${{ x }} ${1} ${} ${a.b} ${HOST",
            "$$ $HOST ${{ x }} ${1} ${} ${a.b} ${HOST",
        ),
    ] {
        let config = load(&format!(
            "source.key = ['{written}']\nsink.url = '{written}'"
        ))
        .unwrap();
        assert_eq!(config.source.key, [expanded]);
        assert_eq!(config.sink["url"], expanded);
        assert_eq!(config.warnings().chain(config.unset_variables()).count(), 0);
    }
}

#[test]
fn a_whole_value_of_a_sink_can_be_escaped() {
    let config = load("sink.schema = '$${HOST}'").unwrap();
    assert_eq!(config.sink["schema"], "${HOST}");
    assert_eq!(config.warnings().count(), 0);
}

#[test]
fn free_text_of_a_sink_is_expanded_only_on_request() {
    for (switch, body, warnings) in [
        ("", "echo ${HOST}", 1),
        ("expand_env = false", "echo ${HOST}", 0),
        ("expand_env = true", "echo h", 0),
    ] {
        let config = load(&format!("{switch}\nsink.body = 'echo ${{HOST}}'")).unwrap();
        assert_eq!(config.sink["body"], body);
        assert_eq!(config.warnings().count(), warnings);
    }
}

#[test]
fn commands_passwords_and_existing_files_keep_their_meaning() {
    let folder = tempfile::tempdir().unwrap();
    let checkpoint = folder.path().join("${HOST}");
    std::fs::write(&checkpoint, "").unwrap();
    let settings = "checkpoint.store = 'file:${HOST}'\n\
        secrets.a.command = ['sh', '-c', 'HOST=own; echo ${HOST}']\n\
        postgres.a = { url = 'postgres://u:p${w}@h', password_secret = 'a' }";
    let config = load_at(&folder.path().join("my.toml"), settings).unwrap();
    assert_eq!(
        config.checkpoint.store,
        Some(CheckpointStore::File(checkpoint))
    );
    let connection = config.postgres_url(&config.postgres["a"]).unwrap();
    assert_eq!(
        connection,
        ("postgres://u:p${w}@h".into(), Some("own".into()))
    );
    assert_eq!(config.unset_variables().count(), 1);
}

#[test]
fn a_credential_in_the_settings_of_a_sink_points_to_secrets() {
    let config = load("sink.headers.authorization = 'Bearer ${TOKEN}'").unwrap();
    assert_eq!(config.sink["headers"]["authorization"], "Bearer hunter2");
    let warning: String = config
        .warnings()
        .map(|warning| warning.to_string())
        .collect();
    assert!(warning.contains("[secrets.NAME]") && !warning.contains("hunter2"));
}

#[test]
fn errors_name_the_setting_and_the_fix() {
    for (settings, expected) in [
        (
            "sink.url = 'https://${NO}/a'",
            "my.toml:4: sink.url: the environment variable NO is not set",
        ),
        ("commit.interval = '${NO}'", "variable NO is not set"),
        ("component.digest = '${NO}'", "variable NO is not set"),
        (
            "expand_env = true\nsink.a = '${NO}'",
            "variable NO is not set",
        ),
        ("materialize.password_env = '${TOKEN}'", "takes a name"),
        ("materialize.password = '${TOKEN}'", "use password_env"),
        ("commit.interval = '5M'", "minutes or months"),
        ("commit.interval = 5", "ms, s, min, h or days"),
        ("commit.interval = '5'", "ms, s, min, h or days"),
        ("sink.a =\u{a0}1", "non-breaking"),
        ("sink.a = “b”", "straight quotes"),
        ("```", "Markdown fence"),
        ("buffer.memory = 64", "64MiB"),
        (
            "postgres.a = { url = 'u', password_env = 'A', password_file = 'a' }",
            "set only one",
        ),
        (
            "postgres.a = { url = 'u', password_env = 1 }",
            "postgres.a.password_env: must be a string",
        ),
    ] {
        let error = load(settings).unwrap_err().to_string();
        assert!(
            error.contains(expected) && !error.contains("hunter2"),
            "{error}"
        );
    }
}

#[test]
fn units_of_durations_may_be_in_upper_case() {
    for (text, ms) in [
        ("10S", 10_000),
        ("1H", 3_600_000),
        ("5 Min", 300_000),
        ("5m", 300_000),
        ("1.5s 20MS", 1520),
    ] {
        assert_eq!(
            parse_duration(text),
            Ok(Duration::from_millis(ms)),
            "{text}"
        );
    }
}

#[test]
fn a_key_of_one_column_needs_no_list() {
    assert_eq!(load("source.key = 'id'").unwrap().source.key, ["id"]);
    assert_eq!(
        parse(&VIEWS.replace("['a']", "'a'")).unwrap().source.views[0].key,
        ["a"]
    );
}

#[test]
fn a_postgres_password_comes_from_a_variable_or_a_file_and_stays_in_the_host() {
    let folder = tempfile::tempdir().unwrap();
    std::fs::write(folder.path().join("password"), "\u{feff}hunter2\r\n").unwrap();
    let password = |setting| {
        let settings = format!("grants.http = ['https://h']\n[postgres.a]\nurl = 'u'\n{setting}");
        let config = load_at(&folder.path().join("my.toml"), &settings).unwrap();
        assert_eq!(config.secrets().unwrap(), []);
        config
            .postgres_url(&config.postgres["a"])
            .map(|(_, password)| password.unwrap())
    };
    assert_eq!(password("password_env = 'TOKEN'").unwrap(), "hunter2");
    assert_eq!(password("password_file = 'password'").unwrap(), "hunter2");
    let error = password("password_env = 'NO'").unwrap_err().to_string();
    assert!(error.contains(" postgres.a.password_env: "), "{error}");
}

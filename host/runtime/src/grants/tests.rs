//! Tests of the grants check. It sends no request, so the hosts named here are never contacted.
#![allow(clippy::unwrap_used)]

use std::path::Path;

use super::*;
use mz_sink_core::declaration::Declaration;

fn config(settings: &str) -> Config {
    let text = format!(
        "sink_id = 'a'\nmaterialize.url = 'postgres://u@mz.test/db'\nsource.object = 'o'\n\
         grants.http = ['https://a.test/hooks', {{ url = 'https://b.test/x/y', methods = ['POST'] }}]\n\
         secrets.key = {{ env = 'KEY', hosts = ['https://a.test/hooks/deep'] }}\n\
         postgres.main.url = 'postgres://u@db.test/db'\n[sink]\n{}",
        settings.replace("; ", "\n")
    );
    Config::parse(&text, Path::new("f"), |_| Some("0123456789abcdef".into())).unwrap()
}

fn summary(findings: Vec<Finding>) -> String {
    let lines = findings.iter();
    lines
        .map(|finding| format!("{:?} {}", finding.level, finding.message))
        .collect()
}

/// One case per line: `built-in sink | settings | expected start of the finding`. The last field is
/// empty if no finding is expected.
const CASES: &str = "\
webhook | url = 'https://a.test/hooks/1?id={{ row.id }}' |
webhook | url = 'https://A.test:443/{{ view }}' |
webhook | url = 'https://b.test/x/y{{ row.suffix }}' |
webhook | url = 'https://{{ row.host }}/a' |
webhook | url = 'https://c.test{{ row.path }}' |
webhook | url = '{% if row.a %}https://c.test/{% endif %}' |
webhook | url = 'https://c.test/hooks' | Error sink.url: HTTP to https://c.test is not granted
webhook | url = 'https://c.test/{{ view }}' | Error sink.url: HTTP to https://c.test is not granted
webhook | url = 'https://a.test/other/{{ view }}' | Error sink.url: at https://a.test, this sink may only
webhook | url = 'https://b.test/x' | Error sink.url: at https://b.test, this sink may only
webhook | url = 'https://b.test/x/y'; method = 'PUT' | Error sink.url: PUT to https://b.test is not granted
webhook | url = 'https://a.test/hooks'; headers.x-unusual = '{{ view }}' | Error sink.url:
webhook | url = 'https://a.test/hooks/deep'; headers.authorization = 'Bearer {{secret:key}}' |
webhook | url = 'https://a.test/hooks/{{ view }}'; headers.authorization = 'Bearer {{secret:key}}' |
webhook | url = 'https://a.test/hooks'; headers.authorization = 'Bearer {{secret:key}}' | Error sink.url:
webhook | url = 'https://a.test/hooks/{{ view }}'; headers.authorization = 'Bearer {{secret:no}}' | Error sink.url:
webhook | url = 'https://b.test/x/y'; delete.method = 'DELETE' | Warning sink.delete: DELETE to
opensearch | url = 'https://b.test' |
opensearch | url = 'https://c.test' | Error sink.url: HTTP to https://c.test
turbopuffer | base_url = 'https://a.test'; api_key_secret = 'key' |
turbopuffer | base_url = 'https://a.test' | Error sink.base_url:
turbopuffer | region = 'nowhere' | Error sink.region: HTTP to https://nowhere.turbopuffer.com
turbopuffer | transforms = [{ endpoint = 'turbopuffer' }] |
turbopuffer | transforms = [{ endpoint = 'https://c.test/v1' }] | Warning sink.transforms: HTTP to
postgres | schema = 'public' |
postgres | transforms = [{ endpoint = 'https://c.test/v1' }] | Warning sink.transforms: HTTP to
postgres | connection = 'other' | Error sink.connection: the postgres connection \"other\" is not granted
redis | | Error sink.connection: the redis connection \"main\" is not granted
redis-streams | | Error sink.connection: the redis connection \"main\" is not granted";

#[test]
fn only_certain_denials_of_built_in_sinks_are_reported() {
    for case in CASES.lines() {
        let parts: Vec<_> = case.split('|').map(str::trim).collect();
        let config = config(parts[1]);
        let requirements = requirements::of_builtin(parts[0], &config.sink);
        let found = summary(findings(&config, requirements));
        let matches = found.starts_with(parts[2]) && found.is_empty() == parts[2].is_empty();
        assert!(matches, "{case}\n{found}");
    }
    for builtin in crate::Builtin::all() {
        let case = format!("\n{} |", builtin.name);
        let source = format!("../../sinks/{}/src/lib.rs", builtin.name);
        let declares =
            || std::fs::read_to_string(source).is_ok_and(|code| code.contains("mz:grant"));
        assert!(CASES.contains(&case) || declares(), "{}", builtin.name);
    }
}

#[test]
fn any_component_can_declare_which_settings_need_a_grant() {
    let schema = r#"{"properties": {
        "url": {"mz:grant": "POST"}, "db": {"mz:grant": "postgres", "default": "main"}, "link": {}
    }}"#;
    let check = |settings| {
        let config = config(settings);
        summary(findings(
            &config,
            requirements::declared(&Declaration::parse(schema), &config.sink),
        ))
    };
    assert_eq!(check("url = 'https://b.test'; link = 'https://c.test'"), "");
    assert!(check("url = 'https://c.test'").starts_with("Error sink.url"));
    assert!(check("db = 'other'").starts_with("Error sink.db"));
}

#[test]
fn a_component_can_declare_the_exact_request_for_a_setting() {
    let schema = r#"{"properties": {"server": {"default": "https://b.test/ignored", "mz:grant": {
        "method": "POST", "path": "/x/<name>", "headers": {"authorization": "{{sign:<rule>}}"}
    }}}}"#;
    for (settings, is_granted) in [
        ("name = 'y'", true),
        ("name = 'z'", false),
        ("name = 'y'; server = 'https://c.test'", false),
        ("name = 'y'; rule = 'undefined'", false),
    ] {
        let config = config(settings);
        let requirements = requirements::declared(&Declaration::parse(schema), &config.sink);
        assert_eq!(requirements.len(), 1);
        let found = summary(findings(&config, requirements));
        assert_eq!(found.is_empty(), is_granted, "{settings}: {found}");
    }
}

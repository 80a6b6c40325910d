//! Settings that are no longer accepted, whose errors show the replacement.

use super::*;

#[test]
fn a_secret_without_hosts_is_refused_with_the_granted_hosts() {
    let settings = "grants.http = ['https://a/path']\nsecrets.key.env = 'KEY'";
    let error = error(&format!("{LEAST}{settings}"));
    assert!(error.contains("secrets.key.hosts: is missing"), "{error}");
    assert!(error.contains(r#"hosts = ["https://a"]"#), "{error}");
}

#[test]
fn http_private_is_refused_with_its_replacement() {
    for ranges in ["[]", "['10.0.0.0/8']"] {
        let error = error(&format!("{LEAST}grants.http_private = {ranges}"));
        let expected = "my.toml:4: grants.http_private: is now set per server";
        assert!(error.contains(expected), "{error}");
        assert!(error.contains("private = ["), "{error}");
    }
}

#[test]
fn stall_is_refused_with_its_replacement() {
    for setting in [
        "retry.on_failure",
        "source.on_history_loss",
        "source.on_key_violation",
        "source.on_view_error",
    ] {
        parse(&format!("{LEAST}{setting} = 'stop'")).unwrap();
        let error = error(&format!("{LEAST}{setting} = 'stall'"));
        let expected = format!(r#"my.toml:4: {setting}: "stall" is now called "stop""#);
        assert!(error.contains(&expected), "{error}");
    }
}

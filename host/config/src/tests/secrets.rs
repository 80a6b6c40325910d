//! Which secrets there are, and who may use them.

use super::*;

#[test]
fn a_secret_that_the_host_uses_itself_is_not_given_to_the_sink() {
    let text = format!(
        "{LEAST}{SECRET}secrets.b.env = 'B'\nsecrets.c.env = 'C'\nsecrets.d.env = 'D'\nsecrets.e.env = 'E'\n\
         postgres.x = {{ url_secret = 'b', password_secret = 'c' }}\n\
         signing.y = {{ type = 'standard-webhooks', secret = 'd', hosts = ['https://h'] }}\n\
         registries.z = {{ url = 'oci://h', username = 'u', password_secret = 'e' }}"
    );
    let env = |name: &str| Some(format!("value of {name}"));
    let config = Config::parse(&text, Path::new("f"), env).unwrap();
    let secrets = config.secrets().unwrap();
    let names: Vec<_> = secrets.iter().map(|secret| &secret.name).collect();
    assert_eq!(names, ["a"]);
    let (url, password) = config.postgres_url(&config.postgres["x"]).unwrap();
    assert_eq!(
        (url.as_str(), password.as_deref()),
        ("value of B", Some("value of C"))
    );
    assert_eq!(config.secret("d").unwrap(), "value of D");
}

#[test]
fn a_secret_goes_as_a_bearer_token_unless_the_operator_says_otherwise() {
    let sent = |more: &str| {
        let text = format!("{LEAST}{SECRET}").replace(" }", &format!("{more} }}"));
        let config = Config::parse(&text, Path::new("f"), |_| Some("value".into())).unwrap();
        let secret = config.secrets().unwrap().remove(0);
        (secret.header, secret.template)
    };
    assert_eq!(sent(""), ("authorization".into(), "Bearer {}".into()));
    assert_eq!(
        sent(", header = 'x-key', template = '{}'"),
        ("x-key".into(), "{}".into())
    );
}

#[test]
fn a_signing_rule_has_what_its_type_needs_and_nothing_else() {
    let parsed = |rule: &str| {
        let rules = format!("[signing]\nr = {{ secret = 'k', hosts = ['https://h'], {rule} }}");
        // Secrets that no rule uses would need hosts.
        let used = ["k", "i", "t"].into_iter();
        let used = used.filter(|name| rules.contains(&format!("'{name}'")));
        let secrets: String = used
            .map(|name| format!("secrets.{name}.env = 'E'\n"))
            .collect();
        parse(&format!(
            "{LEAST}grants.http = ['https://h']\n{secrets}{rules}"
        ))
    };
    let aws = "type = 'aws-v4', access_key_secret = 'i', region = 'r', service = 's'";
    for rule in [
        "type = 'standard-webhooks'",
        "type = 'hmac-sha256', header = 'x'",
        "type = 'hmac-sha256', header = 'x', template = '{hex}', message = '{body}'",
        aws,
        &format!("{aws}, session_token_secret = 't'"),
    ] {
        parsed(rule).unwrap();
    }
    for (rule, says) in [
        ("type = 'rsa'", "signing.r.type: unknown variant"),
        ("type = 'hmac-sha256'", "signing.r: header is required"),
        (
            "type = 'aws-v4', region = 'r'",
            "signing.r: access_key_secret is required",
        ),
        (
            "type = 'standard-webhooks', region = 'r'",
            "signing.r: region does not apply to this type",
        ),
        (
            "type = 'standard-webhooks', key = 'r'",
            "signing.r.key: unknown field",
        ),
        (
            &aws.replace("'i'", "'none'"),
            "signing.r.access_key_secret: names a secret that does not",
        ),
        (
            "type = 'standard-webhooks' }\nq = { type = 'standard-webhooks', secret = 'k', hosts = \
             ['https://h']",
            "signing.r.secret: is also the key of signing.q",
        ),
        (
            "type = 'standard-webhooks' }\nq = { type = 'standard-webhooks', secret = 'i', hosts = \
             ['https://x']",
            "signing.q.hosts[0]: is not covered by grants.http",
        ),
        (
            "type = 'standard-webhooks' }\nq = { type = 'standard-webhooks', secret = 'i', hosts = []",
            "signing.q.hosts: is missing",
        ),
    ] {
        let error = parsed(rule).unwrap_err().to_string();
        assert!(error.contains(says), "{error}");
    }
}

#[test]
fn a_missing_variable_is_named_when_it_is_needed() {
    let config = parse(&format!("{LEAST}{SECRET}")).unwrap();
    let error = config.secrets().unwrap_err().to_string();
    assert!(
        error.contains("secrets.a.env: the environment variable A_KEY is not set"),
        "{error}"
    );
}

#[test]
fn a_secret_in_the_place_of_its_variable_is_not_shown() {
    for key in [
        "tpuf-AbC",
        "sk_live_51Hx",
        "c2VjcmV0",
        "2AB",
        "ABC=",
        "wörd",
        &"A".repeat(65),
    ] {
        let text = format!("{LEAST}{SECRET}").replace("A_KEY", key);
        for value in [None, Some(String::new())] {
            let config = Config::parse(&text, Path::new("f"), |_| value.clone()).unwrap();
            let error = config.secrets().unwrap_err().to_string();
            assert!(
                error.contains("secrets.a.env: ") && !error.contains(key),
                "{error}"
            );
        }
    }
}

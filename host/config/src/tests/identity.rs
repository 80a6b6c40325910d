//! Signing rules with a cloud identity. These tests only parse.

use super::*;

const AWS: &str = "type = 'aws-v4', region = 'eu-west-1', service = 'sqs'";
const WEB: &str = "identity = { type = 'web-identity', role_arn = 'arn', token_file = 'token' }";
const KEY: &str = "secrets.key.file = 'key.json'\nsigning.r = { type = 'google', hosts = \
                   ['https://h'], identity = { type = 'service-account', secret = 'key' } }";

fn with_rule(settings: &str) -> String {
    format!("grants.http = ['https://h']\nsigning.r = {{ hosts = ['https://h'], {settings} }}")
}

fn cloud(config: &Config) -> Cloud {
    config.signing.identities["r"].cloud.clone()
}

#[test]
fn web_identity_defaults_to_the_sts_of_its_region() {
    for (region, sts) in [
        ("eu-west-1", "https://sts.eu-west-1.amazonaws.com"),
        ("cn-north-1", "https://sts.cn-north-1.amazonaws.com.cn"),
    ] {
        let rule = with_rule(&format!("{AWS}, {WEB}")).replace("eu-west-1", region);
        let expected = Cloud::Aws {
            identity: AwsIdentity::WebIdentity {
                role_arn: "arn".into(),
                token_file: "dir/token".into(),
                url: sts.parse().unwrap(),
            },
            region: region.into(),
            service: "sqs".into(),
        };
        assert_eq!(cloud(&parse(&format!("{LEAST}{rule}")).unwrap()), expected);
    }
}

#[test]
fn an_identity_has_what_its_type_needs_and_nothing_else() {
    let aws = |identity: &str| format!("{AWS}, identity = {{ {identity} }}");
    let google = |identity: &str| format!("type = 'google', identity = {{ {identity} }}");
    for (rule, says) in [
        (AWS.into(), "has no credentials"),
        (
            format!("{AWS}, {WEB}, secret = 'k'"),
            "conflicts with stored keys",
        ),
        (
            format!("{AWS}, {WEB}, scopes = []"),
            "scopes does not apply",
        ),
        (
            format!("{AWS}, {WEB}").replace("eu-west-1", "a.test/"),
            "not an AWS region",
        ),
        (aws("type = 'container'"), "identity.url is required"),
        (
            aws("type = 'container', url = 'http://u:p@h'"),
            "identity.url is invalid",
        ),
        (
            aws("type = 'container', url = 'http://h', secret = 'k'"),
            "identity.secret does not apply",
        ),
        (
            aws("type = 'service-account'"),
            "does not apply to an aws-v4 rule",
        ),
        (
            google("type = 'workload-identity'"),
            "identity.url is required",
        ),
        (
            google("type = 'workload-identity', url = 'http://h/a'"),
            "not a metadata server",
        ),
        (
            google("type = 'service-account', secret = 'k'"),
            "signing.r.identity.secret: names a secret",
        ),
        (
            google("type = 'service-account'") + ", scopes = ['a&b']",
            "not a list of OAuth scopes",
        ),
    ] {
        let error = error(&format!("{LEAST}{}", with_rule(&rule)));
        assert!(error.contains(says), "{error}");
    }
}

#[test]
fn the_key_of_an_identity_is_not_given_to_the_sink() {
    let config = parse(&format!("{LEAST}grants.http = ['https://h']\n{KEY}")).unwrap();
    assert_eq!(config.secrets().unwrap(), []);
}

#[test]
fn only_the_operator_gives_a_tenant_an_identity() {
    let directory = tempfile::tempdir().unwrap();
    let write = |name: &str, text: &str| {
        let path = directory.path().join(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, text).unwrap();
    };
    let sink = |of: &str| {
        let listing = tenants::read(directory.path(), None, |_| None).unwrap();
        let mut sinks = listing.sinks.into_iter();
        sinks.find(|(name, _)| name.tenant == of).unwrap().1
    };
    let tenant =
        "objects = ['a.b.*']\nmaterialize.url = 'postgres://h'\ngrants.http = ['https://h']\n";
    let own = "source.object = 'a.b.c'\n";
    for name in ["acme", "other"] {
        write(&format!("tenants/{name}.toml"), tenant);
        write(&format!("sinks/{name}/s.toml"), own);
        write(&format!("sinks/{name}/s.wasm"), "a component");
    }
    let before = sink("acme").unwrap().content;
    write("tenants/acme.toml", &format!("{tenant}{KEY}"));
    let acme = sink("acme").unwrap();
    assert_ne!(acme.content, before);
    assert!(sink("other").unwrap().config.signing.identities.is_empty());

    // The tenant may have supplied the key, so the key does not choose the endpoint.
    let pinned = Cloud::Google {
        identity: GoogleIdentity::ServiceAccount {
            secret: "key".into(),
            url: "https://oauth2.googleapis.com/token".parse().ok(),
        },
        scopes: vec!["https://www.googleapis.com/auth/cloud-platform".into()],
    };
    assert_eq!(cloud(&acme.config), pinned);

    write(
        "sinks/other/s.toml",
        &format!("{own}signing.r = {{ {AWS}, {WEB} }}"),
    );
    let error = sink("other").unwrap_err().to_string();
    assert!(error.contains("signing: only the operator"), "{error}");
}

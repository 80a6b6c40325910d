//! Configurations of the first release.

use super::*;

const FIRST_README: &str = r#"
sink_id = "auction-search"

[materialize]
url = "postgres://me@my.materialize.cloud:6875/materialize"
password_env = "MATERIALIZE_PASSWORD"

[source]
object = "materialize.market.auction_board"
key = ["auction_id"]

[grants]
http = ["https://gcp-us-central1.turbopuffer.com"]

[secrets.turbopuffer_api_key]
env = "TURBOPUFFER_API_KEY"

[sink]
region = "gcp-us-central1"
namespace = "auctions"
"#;

#[test]
fn a_secret_without_hosts_is_bound_to_the_granted_urls() {
    let config = parse(FIRST_README).unwrap();
    let secrets = config.secrets_by(|_| Ok("value".into())).unwrap();
    assert_eq!(
        secrets[0].hosts,
        ["https://gcp-us-central1.turbopuffer.com"]
    );
    assert!(config.deprecations()[0].starts_with("secrets.turbopuffer_api_key without hosts"));

    let ungranted = parse(&format!("{LEAST}secrets.a.env = 'A'")).unwrap();
    assert_eq!(ungranted.secrets().unwrap(), []);
    assert!(
        parse(&format!("{LEAST}{SECRET}"))
            .unwrap()
            .deprecations()
            .is_empty()
    );
}

#[test]
fn a_secret_that_may_be_a_database_password_still_needs_hosts() {
    let error = error(&format!("{FIRST_README}[postgres.a]\nurl = 'postgres://h'"));
    assert!(error.contains("hosts: is missing"), "{error}");
}

#[test]
fn http_private_applies_to_every_grant_and_adds_none() {
    let grants = "grants = { http = ['https://a', 'https://b'], http_private = ['10.0.0.0/8'] }";
    let config = parse(&format!("{LEAST}{grants}")).unwrap();
    let ranges: Vec<_> = config
        .grants
        .http
        .iter()
        .map(|grant| grant.private.clone())
        .collect();
    assert_eq!(ranges, [["10.0.0.0/8"]; 2]);
    assert!(config.deprecations()[0].starts_with("grants.http_private is deprecated"));
}

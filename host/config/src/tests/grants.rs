//! What a sink may reach.

use super::*;

#[test]
fn a_grant_is_a_url_or_a_table_with_one() {
    let text = "grants = { http = ['https://a', { url = 'https://b', methods = \
                ['GET'], private = ['10.0.0.0/8'] }] }";
    let grants = parse(&format!("{LEAST}{text}")).unwrap().grants.http;
    let [a, b] = &grants[..] else {
        panic!("{grants:?}")
    };
    assert_eq!((a.url.as_str(), &a.methods), ("https://a", &None));
    assert_eq!(b.methods.as_deref(), Some(&["GET".to_owned()][..]));
    assert_eq!(b.private, ["10.0.0.0/8"]);
}

#[test]
fn a_grant_that_cannot_be_read_is_told_with_its_place() {
    for (grants, says) in [
        (
            "grants.http = ['https://a', 5]",
            "grants.http[1]: invalid type: integer `5`, expected a URL, or a table",
        ),
        (
            "grants.http = [{ url = 'https://a', paths = [] }]",
            "grants.http[0].paths: unknown field",
        ),
        (
            "grants.http = [{ methods = ['GET'] }]",
            "grants.http[0].url: is missing; add it",
        ),
    ] {
        let error = error(&format!("{LEAST}{grants}"));
        assert!(error.contains(&format!("my.toml:4: {says}")), "{error}");
    }
}

#[test]
fn a_rate_has_a_number_for_each_thing_that_it_limits() {
    let parsed = |rate: &str| parse(&format!("{LEAST}limits.http_rate = {{ {rate} }}"));
    let some = "requests_per_second = 5, sent_per_second = '1KiB'";
    let rate = parsed(some).unwrap().limits.http_rate.per_second();
    let numbers = [
        rate.requests_per_second,
        rate.sent_per_second,
        rate.received_per_second,
    ];
    let numbers = numbers.map(|number| number.map_or(0, u32::from));
    assert_eq!(numbers, [5, 1024, 0]);
    for (rate, says) in [
        (
            "requests_per_second = 0",
            "expected a whole number from 1 to",
        ),
        ("sent_per_second = '0B'", "must be 1B to 4095MiB"),
        ("received_per_second = '4GiB'", "must be 1B to 4095MiB"),
        ("requests = 5", "unknown field"),
    ] {
        let error = parsed(rate).unwrap_err().to_string();
        assert!(error.contains(says), "{error}");
    }
}

#[test]
fn certificate_files_start_at_the_directory_of_the_configuration() {
    let config = parse(&format!(
        "{LEAST}grants.http = [{{ url = 'https://a', ca_file = 'ca.pem' }}]"
    ))
    .unwrap();
    assert_eq!(config.grants.http[0].ca_file, Some("dir/ca.pem".into()));
}

#[test]
fn the_password_of_the_proxy_is_not_given_to_the_sink() {
    let proxy = "grants.proxy = { url = 'http://p', username = 'u', password_secret = 'p' }";
    let text = format!("{LEAST}{proxy}\nsecrets.p.env = 'P'\n");
    assert_eq!(parse(&text).unwrap().secrets().unwrap(), []);
    let error = error(&format!("{text}secrets.p.hosts = ['https://a']"));
    assert!(error.contains("the sink can send over HTTP"), "{error}");
}

#[test]
fn a_rate_can_be_a_quota_for_a_period() {
    let parsed = |rate: &str| parse(&format!("{LEAST}limits.http_rate = {rate}"));
    for (rate, expected) in [
        ("'60/min'", &[(60, 60)][..]),
        ("'5/s, 15000 / day'", &[(5, 1), (15_000, 86_400)]),
        (
            "{ quota = '9/hour', requests_per_second = 1 }",
            &[(9, 3600)],
        ),
        ("{}", &[]),
    ] {
        let config = parsed(rate).unwrap();
        let quotas = config.limits.http_rate.quota.iter();
        let quotas = quotas.map(|quota| (quota.requests.get(), quota.period.as_secs()));
        assert_eq!(quotas.collect::<Vec<_>>(), expected, "{rate}");
    }
    for rate in ["'0/min'", "'60'", "'60/week'", "''", "60", "{ quota = '' }"] {
        let error = parsed(rate).unwrap_err().to_string();
        assert!(error.contains("limits.http_rate"), "{error}");
        assert!(error.contains("60/min"), "{error}");
    }
}

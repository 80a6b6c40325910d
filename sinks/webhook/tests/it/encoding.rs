//! A value is encoded once, and dates have time zones.

use serde_json::{Value, json};

use crate::orders::{refusal, write};

fn request(mut config: Value, values: &Value) -> Value {
    config["deletes"] = "ignore".into();
    let mut written = write(config, "put", values).unwrap();
    written.requests.pop().unwrap_or_default()
}

#[test]
fn the_result_of_a_url_filter_is_not_encoded_again() {
    let values = json!({ "tenant": "a b+é/%41&" });
    for (output, in_path, in_query) in [
        ("row.tenant", "a%20b%2B%C3%A9%2F%2541%26", None),
        (
            "row.tenant | url_encode",
            "a%20b%2B%C3%A9%2F%2541%26",
            Some("a+b%2B%C3%A9%2F%2541%26"),
        ),
        (
            "row.tenant | cgi_escape | default: 'x'",
            "a%20b%2B%C3%A9%2F%2541%26",
            Some("a+b%2B%C3%A9%2F%2541%26"),
        ),
        ("row.tenant | uri_escape", "a%20b%2B%C3%A9%2F%2541%26", None),
        (
            "row.tenant | url_encode | replace: '+', '%20'",
            "a%20b%2B%C3%A9%2F%2541%26",
            None,
        ),
        (
            "row.tenant | url_encode | url_decode",
            "a%20b%2B%C3%A9%2F%2541%26",
            None,
        ),
        ("'é' | url_encode | append: '/?%'", "%C3%A9%2F%3F%25", None),
        ("'é' | url_encode | url_encode", "%25C3%25A9", None),
    ] {
        let in_query = in_query.unwrap_or(in_path);
        let config = json!({
            "url": format!("https://h/{{{{ {output} }}}}?q={{{{ {output} }}}}"),
            "headers": { "content-type": "application/x-www-form-urlencoded" },
            "body": format!("q={{{{ {output} }}}}"),
        });
        let request = request(config, &values);
        assert_eq!(
            request["url"],
            format!("https://h/{in_path}?q={in_query}"),
            "{output}"
        );
        assert_eq!(request["body"], format!("q={in_query}"), "{output}");
    }
    let config = json!({ "headers": { "x": "{{ row.tenant | url_encode | append: '{%' }}" } });
    let header = json!(["x", "a+b%2B%C3%A9%2F%2541%26%7B%25"]);
    assert!(
        request(config, &values)["headers"]
            .as_array()
            .unwrap()
            .contains(&header)
    );
}

#[test]
fn an_encoded_value_cannot_change_which_resource_a_url_names() {
    for tenant in [json!(".."), json!(" "), json!(""), json!(null)] {
        let config = json!({ "url": "https://h/a/{{ row.tenant | url_encode }}", "method": "PUT" });
        assert_eq!(
            request(config, &json!({ "tenant": tenant })),
            Value::Null,
            "{tenant}"
        );
    }
}

#[test]
fn the_result_of_json_is_a_value_unless_it_stands_in_a_string() {
    let values = json!({ "tenant": "a\"b", "details": { "n": [1] } });
    for (body, expected) in [
        ("{{ row.details | json }}", r#"{"n":[1]}"#),
        (
            "{% assign text = row.tenant | json %}[{{ text }}]",
            r#"["a\"b"]"#,
        ),
        ("{{ row.budget | json }}", "null"),
        ("{{ row.details | json | as_json }}", r#"{"n":[1]}"#),
        (r#""{{ row.details | json }}""#, r#""{\"n\":[1]}""#),
        ("{{ row.details | json | upcase }}", r#""{\"N\":[1]}""#),
    ] {
        assert_eq!(
            request(json!({ "body": body }), &values)["body"],
            expected,
            "{body}"
        );
    }
}

#[test]
fn date_shifts_the_time_into_a_named_zone() {
    for (due, zone, expected) in [
        (
            "2026-01-31T15:04:00Z",
            ", 'America/New_York'",
            "31 10:04 -0500 America/New_York",
        ),
        (
            "2026-07-31T15:04:00Z",
            ", 'America/New_York'",
            "31 11:04 -0400 America/New_York",
        ),
        (
            "2026-01-31T20:04:00Z",
            ", 'asia/kolkata'",
            "01 01:34 +0530 asia/kolkata",
        ),
        (
            "2026-01-31T15:04:00Z",
            ", row.tenant",
            "31 16:04 +0100 Europe/Paris",
        ),
        ("2026-01-31T15:04:00Z", ", 360", "31 09:04 -0600 -0600"),
        ("2026-01-31T15:04:00Z", "", "31 15:04 +0000 UTC"),
    ] {
        let body = format!("{{{{ row.due | date: '%d %H:%M %z %Z'{zone} }}}}");
        let request = request(
            json!({ "body": body }),
            &json!({ "due": due, "tenant": "Europe/Paris" }),
        );
        assert_eq!(request["body"], format!("\"{expected}\""));
    }
    let error = refusal(json!({ "body": "{{ row.due | date: '%H', 'New York' }}" }));
    assert!(error.contains("such as Europe/Paris"), "{error}");
}

/// The outputs are those of LiquidJS 10.31.
#[test]
fn filters_take_the_arguments_that_liquidjs_takes() {
    let values = json!({
        "tenant": "12 kg", "due": "2026-07-01T15:04:05Z",
        "details": [{ "a": 1, "b": 1 }, { "a": null, "b": 2 }, { "a": 1, "b": 3 }],
    });
    for (output, expected) in [
        ("row.details | compact: 'a' | map: 'b'", "[1,3]"),
        ("row.details | uniq: 'a' | map: 'b'", "[1,2]"),
        ("row.tenant | plus: 1", "13"),
        ("row.budget | plus: 1", "1"),
        ("row.due | date: '%c'", r#""7/1/2026, 3:04:05 PM""#),
    ] {
        let body = format!("{{{{ {output} }}}}");
        assert_eq!(
            request(json!({ "body": body }), &values)["body"],
            expected,
            "{output}"
        );
    }
}

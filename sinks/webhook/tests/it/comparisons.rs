//! Comparisons mean the same in `when` and in templates, or are refused when the sink opens.

use serde_json::{Value, json};

use crate::host::Host;
use crate::orders::{refusal, write};

fn in_when(condition: &str) -> Value {
    json!({ "when": condition, "deletes": "ignore" })
}

fn in_body(condition: &str) -> Value {
    json!({ "body": format!("{{% if {condition} %}}true{{% else %}}false{{% endif %}}") })
}

fn holds(condition: &str, values: &Value) -> bool {
    let sent = write(in_when(condition), "put", values).unwrap();
    assert_eq!(sent.rejected, "[]", "{condition}");
    let is_sent = !sent.requests.is_empty();
    let rendered = write(in_body(condition), "put", values).unwrap();
    assert_eq!(
        rendered.requests[0]["body"],
        is_sent.to_string(),
        "{condition}"
    );
    is_sent
}

#[test]
fn times_and_intervals_compare_as_such_and_now_is_the_time_of_the_event() {
    for (condition, column, value, expected) in [
        (
            "row.due < 'now'",
            "due",
            "2026-01-31T11:59:59.999999Z",
            true,
        ),
        ("row.due < 'now'", "due", "2026-01-31T12:00:00Z", false),
        (
            "'now' < row.due",
            "due",
            "2026-01-31 12:00:00.000001+00",
            true,
        ),
        (
            "row.due <= timestamp",
            "due",
            "2026-01-31 12:00:00+00",
            true,
        ),
        (
            "row.due > '2026-01-31T12:00:00Z'",
            "due",
            "2026-01-31T12:00:00.5Z",
            true,
        ),
        (
            "row.due == '2026-01-31T13:00+01:00'",
            "due",
            "2026-01-31T12:00:00Z",
            true,
        ),
        (
            "row.due >= '2026-01-31 12:00'",
            "due",
            "2026-01-31T12:00:00Z",
            true,
        ),
        (
            "row.due > '2026-01-31'",
            "due",
            "+015000-01-01T00:00:00Z",
            true,
        ),
        ("row.day < '2026-01-31'", "day", "3000-01-01 BC", true),
        ("row.day == 'today'", "day", "2026-01-31", true),
        ("row.day < 'today'", "day", "2026-01-31", false),
        ("row.opens < '09:30'", "opens", "09:29:59.5", true),
        ("row.opens == '09:30'", "opens", "09:30:00", true),
        ("row.age > '3 hours'", "age", "10 days", true),
        ("row.age > '3 hours'", "age", "02:59:59.999999", false),
        ("row.age == '1.5h'", "age", "01:30:00", true),
        ("row.age > '4 days'", "age", "100:00:00", true),
        ("row.age == '14 Months'", "age", "1 year 2 mons", true),
        ("row.age == '-22 hours'", "age", "-1 days +02:00:00", true),
        ("row.age < '0s'", "age", "-00:00:00.5", true),
        ("row.tenant == 'today'", "tenant", "today", true),
        ("row.tenant < '1h'", "tenant", "5m", false),
    ] {
        let values = json!({ column: value });
        assert_eq!(
            holds(condition, &values),
            expected,
            "{condition} for {value}"
        );
    }
}

#[test]
fn an_order_comparison_with_null_is_false_and_its_negation_is_true() {
    let values = json!({ "total": "5" });
    for condition in [
        "row.total > row.budget",
        "row.budget <= row.total",
        "row.budget < 100",
        "row.budget >= 0",
        "row.due < 'now'",
        "row.age < '1 day'",
        "row.tenant < 'z'",
        "row.details.missing < 1",
    ] {
        assert!(!holds(condition, &values), "{condition}");
        assert!(holds(&format!("not {condition}"), &values), "{condition}");
    }
}

#[test]
fn types_that_cannot_match_are_refused_with_the_right_form() {
    for (condition, remedy) in [
        ("row.tenant == 5", "`row.tenant == '5'`"),
        ("5 != row.tenant", "`row.tenant == '5'`"),
        ("row.active == 1", "`row.active == true`"),
        ("row.active == 'true'", "`row.active == true`"),
        ("row.id == '7'", "remove the quotes"),
        ("row.total > 'a lot'", "write a number"),
        ("row.id == row.tenant", "the same type"),
        ("row.due > row.age", "the same type"),
        ("row.due > row.tenant", "the same type"),
        ("row.due > 5", "`row.due < 'now'`"),
        ("row.due > 'yesterday'", "'2026-01-31'"),
        ("row.day == '2026-02-30'", "'2026-01-31'"),
        ("row.opens < 'now'", "'17:30'"),
        ("row.age > 3600", "'3 hours'"),
        ("row.age > '3'", "'3 hours'"),
        ("row.age > '3 fortnights'", "'3 hours'"),
        ("row.tenant < 'now'", "make it a timestamp"),
        ("row.tags contains 5", "`row.tags contains '5'`"),
        ("row.total > nil", "`row.total == nil`"),
        ("row.tags == 'a'", "`contains`"),
        ("row.tags > 2", "`row.tags.size`"),
        ("row.ids contains '1'", "remove the quotes"),
        ("row.id contains 1", "`==`"),
        ("op == 'insert'", "use one of put, delete"),
        ("total > 5", "undefined variable: total"),
        ("kind == 'insert'", "before-after"),
    ] {
        for config in [in_when(condition), in_body(condition)] {
            let error = refusal(config);
            assert!(error.contains(remedy), "{condition}: {error}");
        }
    }
    for config in [
        json!({ "body": "{% case row.id %}{% when '7' %}1{% else %}2{% endcase %}" }),
        json!({ "body": "{% if resync and count > 9 %}{{ row.id == '7' }}{% else %}1{% endif %}" }),
        json!({ "url": "https://h/{% if row.id == '7' %}a{% endif %}" }),
        json!({ "delete": { "headers": { "x": "{% if row.id == '7' %}a{% endif %}" } } }),
    ] {
        assert!(refusal(config).contains("remove the quotes"));
    }
}

#[test]
fn types_that_can_match_are_accepted() {
    let values = json!({
        "tenant": "12", "total": "5.0", "active": true, "tags": ["a"], "ids": [1],
        "due": "2026-01-31T12:00:00Z", "details": { "n": 1, "at": "2026-01-01" },
    });
    for condition in [
        "row.total == 5 and row.total == '5' and row.total < row.id",
        "row.tenant > 5 and row.tenant contains 2 and row.tenant != empty",
        "row.active and row.active == true and row.budget == nil and row.day == blank",
        "row.tags contains 'a' and row.ids contains 1 and row.tags.size == 1",
        "row.details.n == 1 and row.details.at < row.due",
        "row.id != '9007199254740993' and row.due contains '2026'",
    ] {
        assert!(holds(condition, &values), "{condition}");
    }
}

#[test]
fn only_a_template_may_name_a_column_that_is_yet_to_come() {
    let condition = "row.discount > 5";
    assert!(refusal(in_when(condition)).contains("undefined variable: row.discount"));
    let written = write(in_body(condition), "put", &json!({})).unwrap();
    assert_eq!(written.requests[0]["body"], "false");
}

#[test]
fn a_dead_letter_names_its_cause_without_a_value_of_the_row() {
    let values = json!({
        "tenant": "canary", "due": "2026-01-31T12:00:00Z", "ids": vec![1; 1500],
        "details": { "at": "canary", "list": [{ "a": 1 }] },
    });
    for (body, cause) in [
        (
            "{{ row.details.color }}",
            "undefined variable: row.details.color",
        ),
        (
            "{{ row.details[row.tenant] }}",
            "undefined variable: row.details.[…]",
        ),
        ("{{ row.due > row.details.at }}", "not such a time"),
        (
            "{% if row.tenant == '1' %}1{% else %}{{ row.due | date: '%H', row.tenant }}{% endif %}",
            "time zone",
        ),
        (
            "{{ row.details.list | where: row.tenant }}",
            "lacks the property",
        ),
        (
            "1{% for a in row.ids %}{% for b in row.ids %}{% endfor %}{% endfor %}",
            "a loop over a long list",
        ),
    ] {
        let written = write(json!({ "body": body, "deletes": "ignore" }), "put", &values);
        let rejected = written
            .unwrap_or_else(|error| panic!("{body}: {error}"))
            .rejected;
        assert!(
            rejected.contains(cause) && !rejected.contains("canary"),
            "{body}: {rejected}"
        );
    }
}

#[test]
fn strings_of_unknown_types_are_ordered_as_times_if_both_spell_one() {
    let values = json!({ "tenant": "now", "details": { "due": "2099-01-01T00:00:00Z", "n": 1 } });
    for (assigned, condition) in [
        ("row.day | default: '2099-01-01'", "x > 'now'"),
        ("row.details.due", "x > 'today'"),
        ("row.details.due | date: '%Y-%m-%d'", "x > 'now'"),
        ("row.details.due", "x > '2099-01-01T01:00:00+02:00'"),
        ("row.age | default: '10 days'", "x > '3 hours'"),
        ("row.tenant", "x > 'm'"),
        ("timestamp | date: '%F'", "x == 'today'"),
        ("row.details | json | as_json", "x.n == 1"),
    ] {
        let body = format!(
            "{{% if row.id == 7 %}}{{% assign x = {assigned} %}}{{{{ {condition} }}}}{{% else %}}0{{% endif %}}"
        );
        let written = write(json!({ "body": body }), "put", &values).unwrap();
        assert_eq!(
            written.requests[0]["body"], "true",
            "{assigned}: {condition}"
        );
    }
}

#[test]
fn a_list_in_the_text_form_and_a_misspelled_uuid_are_refused() {
    let views = json!([["v", [0], ["id uuid", "tags text[]"]]]);
    for (when, remedy) in [
        ("row.tags contains 'tea'", Some("source.typed_values")),
        ("row.tags.size > 0", Some("source.typed_values")),
        ("row.tags != empty", Some("source.typed_values")),
        ("row.tags != '{}'", None),
        (
            "row.id == 'A0EEBC99-9C0B-4EF8-BB6D-6BB9BD380A11'",
            Some("lower case"),
        ),
        ("row.id == 'a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11'", None),
    ] {
        let config = json!({ "url": "https://h", "when": when, "deletes": "ignore" });
        let error = Host::default()
            .open(&config, &views)
            .err()
            .map(|error| error.to_string());
        assert_eq!(error.is_some(), remedy.is_some(), "{when}: {error:?}");
        assert!(
            error
                .unwrap_or_default()
                .contains(remedy.unwrap_or_default()),
            "{when}"
        );
    }
}

//! A deletion is never judged or addressed by a column that it lacks.

use serde_json::{Value, json};

use crate::orders::{refusal, write};

fn is_sent(config: Value, values: &Value) -> bool {
    let written = write(config, "delete", values).unwrap();
    assert_eq!(written.rejected, "[]");
    !written.requests.is_empty()
}

#[test]
fn a_setting_that_needs_more_than_the_key_is_refused_and_each_way_on_works() {
    for config in [
        json!({ "when": "row.tenant == 'north'" }),
        json!({ "when": "row.id > 100 and not row.tenant" }),
        json!({ "when": "op == 'delete' and row['tenant'] < 'x'" }),
        json!({ "url": "https://h/{{ row.tenant | default: 'none' }}" }),
        json!({ "url": "https://h/?tenant={{ row.tenant }}" }),
        json!({ "url": "https://h/{% if row.id > 100 %}{{ row.tenant }}{% endif %}" }),
        json!({ "url": "https://h/{% case row.tenant %}{% when 'a' %}a{% endcase %}" }),
        json!({ "url": "https://h/{{ row.id | append: row.tenant }}" }),
        json!({ "headers": { "x-tenant": "{{ row.tenant }}" } }),
    ] {
        let error = refusal(config.clone());
        assert!(error.contains("uses row.tenant, but a deletion"), "{error}");
        for (name, value) in [("event_format", "before-after"), ("deletes", "ignore")] {
            assert!(
                error.contains(&format!("sink.{name} = \"{value}\"")),
                "{error}"
            );
            let mut config = config.clone();
            config[name] = value.into();
            let values = json!({ "tenant": "north", "mz_kind": "insert" });
            assert_eq!(write(config, "put", &values).unwrap().rejected, "[]");
        }
    }
}

#[test]
fn a_setting_that_decides_by_the_operation_or_the_key_is_accepted() {
    for (config, expected) in [
        (
            json!({ "when": "op == 'delete' or row.total >= 1000" }),
            true,
        ),
        (json!({ "when": "row.total >= 1000 or op != 'put'" }), true),
        (json!({ "when": "op == 'put' and row.total < 100" }), false),
        (
            json!({ "when": "row.id == 7 or op == 'put' and row.active" }),
            true,
        ),
        (json!({ "when": "view != 'orders' and row.active" }), false),
        (
            json!({ "url": "https://h/{% if row.active and op == 'put' %}{{ row.tenant }}{% endif %}" }),
            true,
        ),
        (
            json!({ "url": "https://h/{% unless op == 'put' %}gone{% else %}{{ row.tenant }}{% endunless %}" }),
            true,
        ),
        (
            json!({ "url": "https://h/{% case op %}{% when 'delete' %}gone{% else %}{{ row.tenant }}{% endcase %}" }),
            true,
        ),
        (
            json!({ "headers": { "x-tenant": "{{ row.tenant }}" }, "delete": { "headers": {} } }),
            true,
        ),
        (json!({ "body": "{{ row.tenant }}" }), true),
        (
            json!({ "when": "op == 'put'", "url": "https://h/{{ row.tenant }}" }),
            false,
        ),
    ] {
        assert_eq!(is_sent(config.clone(), &json!({})), expected, "{config}");
    }
}

#[test]
fn a_condition_omits_a_deletion_with_an_unknown_row_only_if_no_row_could_match() {
    let values = json!({ "mz_kind": "unknown" });
    for (when, expected) in [
        ("row.tenant == 'north'", true),
        ("before.total > 100", true),
        ("not before.tenant == nil", true),
        ("kind == 'delete' and before.id == 7", true),
        ("kind == 'unknown'", true),
        ("before.id == 8 and row.tenant == 'north'", false),
        ("kind == 'insert'", false),
        (
            "after.tenant == 'north' and before.tenant != 'north'",
            false,
        ),
    ] {
        let config = json!({ "when": when, "event_format": "before-after" });
        assert_eq!(is_sent(config, &values), expected, "{when}");
    }
}

#[test]
fn a_deletion_whose_address_needs_its_unknown_row_becomes_a_dead_letter() {
    let config =
        json!({ "url": "https://h/?tenant={{ row.tenant }}", "event_format": "before-after" });
    let written = write(config, "delete", &json!({ "mz_kind": "unknown" })).unwrap();
    assert!(written.requests.is_empty());
    assert!(
        written
            .rejected
            .contains("the deleted row's tenant is not known")
    );
}

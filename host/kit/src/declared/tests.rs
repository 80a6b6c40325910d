use mz_sink_core::declared::DeclaredColumns;

use super::*;
use crate::scenario::Step;

fn table(columns: &str) -> DeclaredTable {
    let declaration = DeclaredColumns::parse(&format!(r#"{{"mz:columns": {columns}}}"#));
    let declaration = declaration.expect("valid").expect("a declaration");
    DeclaredTable::new("users".into(), &declaration.views[0], &["id".into()])
}

fn skipped(table: DeclaredTable) -> Vec<String> {
    let scenarios = Scenario::all();
    let adapted = adapt(&[table], &scenarios).expect("built-in scenarios");
    let skipped = scenarios
        .into_iter()
        .zip(adapted)
        .filter(|(_, adapted)| adapted.is_err());
    skipped.map(|(scenario, _)| scenario.name).collect()
}

#[test]
fn every_generated_value_is_valid_for_its_type() {
    let types = "bool,int2,int,int8,uint2,uint4,uint8,real,float8,numeric,text,bytea,uuid,jsonb,date,time,\
        timestamp,timestamptz,interval,mz_timestamp,tsrange,text[],int list list,map[text=>numeric],jsonb[]";
    let scenarios = Scenario::all();
    for ty in types.split(',') {
        let table = table(&format!(r#"{{"id": "{ty}", "value": "{ty}"}}"#));
        for scenario in adapt(&[table], &scenarios).expect(ty).into_iter().flatten() {
            for step in &scenario.steps {
                let Step::Batch(times) = step else { continue };
                for change in times.iter().flatten() {
                    assert_eq!(
                        scenario.views[0].check(&change.row),
                        Ok(()),
                        "{}",
                        scenario.name
                    );
                }
            }
        }
    }
}

#[test]
fn values_are_as_hard_inside_a_container_as_outside() {
    let scenarios = Scenario::all();
    for (ty, name, expected) in [
        ("jsonb", "numbers", r#"{"n":9007199254740997}"#),
        ("jsonb", "texts", r#"{"a":["it's \"so\""]}"#),
        ("jsonb[]", "numbers", "{9007199254740999}"),
        ("bigint list list", "numbers", "{{9007199254740993}}"),
        ("float8[]", "all-types", "{NaN}"),
        ("map[text=>text]", "texts", r#"{a=>"Grüße, 東京 🍵"}"#),
        ("int list list", "nested-types", "{{NULL}}"),
        (
            "record(n: bigint,t: text)",
            "numbers",
            "(9007199254740993,x00x)",
        ),
    ] {
        let table = table(&format!(r#"{{"id": "int not null", "value": "{ty}"}}"#));
        let original = scenarios.iter().find(|scenario| scenario.name == name);
        let scenario = adapt_builtin(&[table], original.expect(name)).expect(ty);
        let mut values = scenario.all_changes().map(|change| change.row.get(1));
        let expected = Some(expected.to_owned());
        assert!(
            values.any(|value| value == Some(&expected)),
            "{ty}: {scenario}"
        );
    }
}

#[test]
fn samples_replace_hard_values_but_not_null() {
    let mut table = table(r#"{"id": "int not null", "email": "text"}"#);
    assert!(!skipped(table.clone()).contains(&"texts".into()));
    assert_eq!(
        table.set_samples("email", &["u{n}@a.test".into()]),
        Ok(true)
    );
    assert_eq!(table.value("email", "text", 7), "u2137000007@a.test");
    assert!(table.set_samples("id", &["seven".into()]).is_err());
    assert_eq!(
        table.set_samples("id", &["1", "2", "3", "4"].map(String::from)),
        Ok(true)
    );
    let skipped = skipped(table);
    for (name, is_skipped) in [
        ("texts", true),
        ("full-call", true),
        ("null-values", false),
        ("changes", false),
    ] {
        assert_eq!(skipped.contains(&name.into()), is_skipped, "{name}");
    }
}

#[test]
fn a_custom_scenario_loses_its_undeclared_columns_and_needs_the_declared_ones() {
    let text = "view v (total integer, other text, id text) key (id)\nbatch\n+ v [1, \"a\", \"k\"]\n- v [\"k\"]";
    let scenarios = [Scenario::parse("own", text).expect("valid")];
    let adapted = adapt(&[table(r#"{"total": "bigint"}"#)], &scenarios).expect("fits");
    let text = adapted[0].as_ref().expect("applies").to_string();
    let expected = "(id text, total bigint) key (id)\nbatch\n+ v [\"k\", \"1\"]\n- v [\"k\"]\n";
    assert!(text.ends_with(expected), "{text}");
    let error = adapt(&[table(r#"{"total": "text"}"#)], &scenarios).expect_err("another type");
    assert!(
        error
            .to_string()
            .ends_with(r#""v" needs the column "total" of the type text"#),
        "{error}"
    );
}

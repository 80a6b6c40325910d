//! Tests the detection of stored values that have the wrong JSON type.

use mz_sink_guest::mistyped::is_mistyped;
use mz_sink_guest::text::Type;

#[test]
fn sdk_output_is_well_typed_and_its_lookalike_is_not() {
    let array = |ty| Type::Array(Box::new(ty));
    for (ty, text, lookalike) in [
        (Type::Int32, "1", r#""1""#),
        (Type::Int64, "9007199254740993", r#""9007199254740992""#),
        (Type::Float64, "NaN", r#""0.5""#),
        (Type::Boolean, "t", r#""true""#),
        (Type::Text, "1", "1"),
        (Type::Numeric, "1.5", "1.5"),
        (array(Type::Int32), "{{1,NULL},{2,3}}", r#"[[1],["2"]]"#),
        (array(Type::Text), "{{a},{1}}", "[1]"),
        (Type::Map(Box::new(Type::Int32)), "{a=>1}", r#"{"a":"1"}"#),
        (
            Type::Record(vec![("a".into(), Type::Int32)]),
            "(1)",
            r#"{"a":"1"}"#,
        ),
    ] {
        let mut json = Vec::new();
        ty.write_json(text, &mut json);
        assert!(!is_mistyped(&ty, &String::from_utf8_lossy(&json)), "{text}");
        assert!(!is_mistyped(&ty, "null"), "{text}");
        assert!(is_mistyped(&ty, lookalike), "{lookalike}");
    }
}

//! What a component may be made of is known before it is compiled.

use crate::support::{Guest, default_engine, new_engine, save};
use mz_sink_sandbox::{ComponentLimits, EngineOptions, LoadError, SinkComponent};

fn load(component: &[u8], limits: ComponentLimits) -> Result<SinkComponent, LoadError> {
    let engine = new_engine(EngineOptions {
        limits,
        ..EngineOptions::default()
    });
    let dir = tempfile::tempdir().expect("a directory");
    SinkComponent::load(&engine.expect("an engine"), &save(dir.path(), component))
}

/// The setting that a component is refused for, and what it has.
fn refused(text: &str, limits: ComponentLimits) -> (&'static str, String) {
    let component = wat::parse_str(text).expect("valid WAT");
    match load(&component, limits).expect_err("it is refused") {
        LoadError::Limit { setting, found, .. } => (setting, found),
        other => panic!("{other}"),
    }
}

/// No component at all is within these.
const NOTHING: ComponentLimits = ComponentLimits {
    size: 1 << 20,
    nesting: 0,
    modules: 0,
    functions: 0,
    types: 0,
    imports: 0,
    exports: 0,
    definitions: 0,
    instances: 0,
    instance_size: 0,
    memories: 0,
    tables: 0,
    table_elements: 0,
};

#[test]
fn everything_has_a_setting_of_its_own() {
    let enough = ComponentLimits::default();
    type Change = fn(&mut ComponentLimits);
    let cases: [(&str, Change, &str); 16] = [
        ("(component)", |l| l.size = 7, "size"),
        ("(component (component))", |l| l.nesting = 0, "nesting"),
        ("(component (core module))", |l| l.modules = 0, "modules"),
        (
            "(component (core module (func)))",
            |l| l.functions = 0,
            "functions",
        ),
        ("(component (type u8))", |l| l.types = 0, "types"),
        (
            r#"(component (core module (import "a" "b" (func))))"#,
            |l| l.imports = 0,
            "imports",
        ),
        (
            r#"(component (core module (func (export "a"))))"#,
            |l| l.exports = 0,
            "exports",
        ),
        (
            "(component (instance))",
            |l| l.definitions = 0,
            "definitions",
        ),
        (
            "(component (core module $m) (core instance (instantiate $m)))",
            |l| l.instances = 0,
            "instances",
        ),
        (
            "(component (core module (func)))",
            |l| l.instance_size = 31,
            "instance_size",
        ),
        (
            r#"(component (core module (import "a" "b" (global i32))))"#,
            |l| l.instance_size = 31,
            "instance_size",
        ),
        (
            "(component (core module (global i64 (i64.const 0))))",
            |l| l.instance_size = 15,
            "instance_size",
        ),
        (
            "(component (core module (elem funcref (ref.null func))))",
            |l| l.instance_size = 15,
            "instance_size",
        ),
        (
            "(component (core module (memory 0)))",
            |l| l.memories = 0,
            "memories",
        ),
        (
            "(component (core module (table 0 funcref)))",
            |l| l.tables = 0,
            "tables",
        ),
        (
            "(component (core module (table 1 funcref)))",
            |l| l.table_elements = 0,
            "table_elements",
        ),
    ];
    for (text, change, setting) in cases {
        let mut limits = enough;
        change(&mut limits);
        assert_eq!(refused(text, limits).0, setting, "{text}");
    }
    let (setting, _) = refused("(component (core module))", NOTHING);
    assert_eq!(setting, "nesting");
}

/// A component that instantiates the one before it twice, so many times over.
fn doubled(levels: usize) -> String {
    let mut text = "(component (component $c0 (core module $m (memory 0) (table 3 funcref))
                      (core instance (instantiate $m)))"
        .to_owned();
    for level in 1..=levels {
        let before = level - 1;
        text += &format!(
            "(component $c{level} (instance (instantiate $c{before}))
               (instance (instantiate $c{before})))"
        );
    }
    text + &format!("(instance (instantiate $c{levels})))")
}

#[test]
fn what_is_instantiated_again_counts_again() {
    let limits = ComponentLimits {
        memories: 63,
        tables: 64,
        ..ComponentLimits::default()
    };
    let found = refused(&doubled(6), limits);
    assert_eq!(found, ("memories", "has 64 memories".to_owned()));
    let limits = ComponentLimits {
        table_elements: 3 * 64 - 1,
        memories: 64,
        tables: 64,
        ..ComponentLimits::default()
    };
    let found = refused(&doubled(6), limits);
    assert_eq!(found.0, "table_elements");
    let limits = ComponentLimits {
        instance_size: 640,
        tables: 64,
        ..ComponentLimits::default()
    };
    let globals = doubled(6).replace("(memory 0)", "(global i32 (i32.const 0))");
    assert_eq!(refused(&globals, limits).0, "instance_size");
    // 2^80 are more than any number here can hold.
    let limits = ComponentLimits {
        nesting: u64::MAX,
        definitions: u64::MAX,
        instances: u64::MAX - 1,
        memories: u64::MAX,
        tables: u64::MAX,
        table_elements: u64::MAX,
        ..ComponentLimits::default()
    };
    assert_eq!(refused(&doubled(80), limits).0, "instances");
}

#[test]
fn a_component_that_is_handed_on_is_refused_wherever_it_comes_from() {
    for text in [
        r#"(component (component (import "c" (component $c)) (instance (instantiate $c))))"#,
        r#"(component (component (import "m" (core module $m)) (core instance (instantiate $m))))"#,
        r#"(component
             (component $outer (component $inner) (export "inner" (component $inner)))
             (instance $i (instantiate $outer))
             (alias export $i "inner" (component $inner))
             (instance (instantiate $inner)))"#,
    ] {
        let component = wat::parse_str(text).expect("valid WAT");
        let error = load(&component, ComponentLimits::default()).expect_err("it is refused");
        assert!(matches!(error, LoadError::HandedOn { .. }), "{error}");
    }
}

#[test]
fn a_definition_around_a_component_can_be_instantiated_in_it() {
    let text = "(component
        (core module $m (memory 0))
        (component $c (core instance (instantiate $m)) (core instance (instantiate $m)))
        (component (instance (instantiate $c))))";
    let limits = ComponentLimits {
        memories: 1,
        ..ComponentLimits::default()
    };
    assert_eq!(refused(text, limits).0, "memories");
}

#[test]
fn the_pinned_digest_comes_first() {
    let dir = tempfile::tempdir().expect("a directory");
    let engine = default_engine();
    let file = save(dir.path(), b"anything");
    let error = SinkComponent::load_pinned(&engine, &file, Some("sha256:00"));
    let error = error.expect_err("it is another file");
    assert!(matches!(error, LoadError::Digest { .. }), "{error}");
    let file = save(dir.path(), &Guest::default().build());
    let component = SinkComponent::load(&engine, &file).expect("a sink");
    SinkComponent::load_pinned(&engine, &file, Some(component.digest())).expect("the same");
}

#[test]
fn what_is_no_regular_file_is_not_read() {
    let engine = default_engine();
    for path in ["/dev/zero", "/dev/null", "/tmp"] {
        let error = SinkComponent::load(&engine, path.as_ref()).expect_err("no file");
        assert!(error.to_string().contains("not a regular file"), "{error}");
    }
}

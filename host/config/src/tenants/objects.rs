//! Which objects of Materialize the sinks of a tenant may read.

use mz_sink_core::catalog::{is_allowed, split_name};

/// Whether one of the patterns allows the object. A pattern is a full name, `database.schema.object`,
/// in which `*` stands for any part, or `*` alone for everything.
///
/// An object must have its full name, because the server would look for a short one in several
/// schemas.
pub(super) fn allow(patterns: &[String], object: &str) -> bool {
    let full_name = split_name(object).and_then(|parts| parts.try_into().ok());
    is_allowed(patterns, full_name.as_ref())
}

#[cfg(test)]
mod tests {
    use super::allow;

    #[test]
    fn an_object_needs_its_full_name_and_a_pattern_that_fits() {
        let patterns = [
            "materialize.acme.*".to_owned(),
            "shared.public.rates".to_owned(),
        ];
        for (object, is_allowed) in [
            ("materialize.acme.orders", true),
            ("Materialize.\"acme\".orders", true),
            ("shared.public.rates", true),
            ("materialize.other.orders", false),
            ("materialize.\"acme.x\".orders", false),
            ("acme.orders", false),
            ("orders", false),
            ("materialize.acme.a.b", false),
            ("materialize.acme.\"orders", false),
            ("", false),
        ] {
            assert_eq!(allow(&patterns, object), is_allowed, "{object}");
        }
        assert!(allow(&["*".into()], "orders"));
        assert!(!allow(&[], "materialize.acme.orders"));
    }
}

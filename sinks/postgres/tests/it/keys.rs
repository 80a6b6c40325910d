//! Keys that differ in Materialize never become one row.

use crate::rows::view;
use crate::world::{World, defaults, permanent};

fn world(source: &str, target: &str, more: &str) -> World {
    let views = vec![view("t", &format!("k {source}, v text"), &["k"])];
    let create = format!(
        "CREATE COLLATION nocase (provider = icu, locale = 'und-u-ks-level2', deterministic = false);
         CREATE TABLE t (k {target} PRIMARY KEY, v text); {more}"
    );
    World::new(views, defaults(), &create)
}

#[test]
fn a_negative_zero_neither_replaces_nor_deletes_the_row_of_zero() {
    for (source, target, zero, negative, is_rejected) in [
        ("double precision", "float8", "0", "-0", true),
        ("real", "float4", "0", "-0", true),
        ("double precision", "numeric", "0", "-0", true),
        ("double precision[]", "float8[]", "{1,0}", "{1,-0}", true),
        ("text", "float8", "0", "-0", true),
        ("double precision", "text", "0", "-0", false),
        ("text", "text", "0", "-0", false),
    ] {
        let mut world = world(source, target, "");
        world.start().unwrap();
        let rows = [format!("0 + {zero}|a"), format!("0 + {negative}|b")];
        let rows = [&*rows[0], &*rows[1]];
        // Into the empty table, through a temporary one, and as changes.
        for is_snapshot in [true, true, false] {
            world.commit(&world.rows(&rows), is_snapshot).unwrap();
            let (values, rejections) = if is_rejected {
                (vec!["a"], vec![(1, "equal-keys")])
            } else {
                (vec!["a", "b"], vec![])
            };
            assert_eq!(world.query("SELECT v FROM t ORDER BY v"), values);
            assert_eq!(world.rejections(), rejections, "{source} as {target}");
        }
        world.write(&[&format!("0 - {negative}|NULL")]).unwrap();
        assert_eq!(world.query("SELECT * FROM t"), [format!("{zero}|a")]);
    }
}

#[test]
fn a_key_in_which_different_values_are_equal_is_refused() {
    let index = "CREATE UNIQUE INDEX ON t (k COLLATE nocase)";
    for (source, target, more) in [
        ("interval", "interval", ""),
        ("interval[]", "interval[]", ""),
        ("text", "numeric", ""),
        ("text", "numrange", ""),
        ("text", "jsonb", ""),
        ("text[]", "bpchar[]", ""),
        ("text", "text COLLATE nocase", ""),
        ("text", "text", index),
    ] {
        let (code, _) = permanent(world(source, target, more).start());
        assert_eq!(code, "table-does-not-fit", "{source} as {target}");
    }
}

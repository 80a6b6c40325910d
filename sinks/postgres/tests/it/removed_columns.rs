//! Columns that leave their view, and snapshots that would lose too many rows.

use serde_json::json;

use crate::deployment::{deployed, t};
use crate::world::{World, defaults, permanent};

const BEFORE: &str = "id integer, price integer, email text";
const AFTER: &str = "id integer, cost integer";
const ROWS: [&str; 2] = ["0 + 1|10|ada@", "0 + 2|11|alan@"];
const ALL: &str = "SELECT id, price, email, cost FROM t ORDER BY 1";

#[test]
#[ignore = "needs PostgreSQL"]
fn live_rows_lose_the_values_of_removed_columns_unless_they_are_kept() {
    for (settings, announcement, expected) in [
        (
            defaults(),
            "by NULL; to keep the last values, set `on_removed_column = \"keep\"`",
            "1|NULL|NULL|20",
        ),
        (
            json!({ "on_removed_column": "keep" }),
            "`on_removed_column = \"keep\"` keeps",
            "1|10|ada@|20",
        ),
    ] {
        let mut world = deployed(t(BEFORE), settings, &ROWS);
        world.run("ALTER TABLE t ALTER email SET NOT NULL");
        world.views = t(AFTER);
        let warnings = world.warnings().unwrap().join("\n");
        assert!(
            warnings.contains("the columns \"email\", \"price\""),
            "{warnings}"
        );
        assert!(warnings.contains(announcement), "{warnings}");
        world.deploy(&["0 + 1|20"]).unwrap();
        assert_eq!(world.query(ALL), [expected]);
        assert_eq!(world.warnings().unwrap(), [""; 0]);
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_column_that_left_earlier_and_those_of_the_application_are_untouched() {
    let mut world = deployed(t(BEFORE), json!({ "on_removed_column": "keep" }), &ROWS);
    world
        .swap("id integer, price integer", &["0 + 1|10", "0 + 2|11"])
        .unwrap();
    world.run("ALTER TABLE t ADD mine text DEFAULT 'm', ADD twice int GENERATED ALWAYS AS (price * 2) STORED");
    world.config = defaults();
    // The second row is rejected, and stays as a stale one.
    world
        .swap("id integer, note text", &["0 + 1|a", "0 + 2|\0"])
        .unwrap();
    assert_eq!(
        world.query("SELECT id, price, twice, email, mine FROM t ORDER BY 1"),
        ["1|NULL|NULL|ada@|m", "2|NULL|NULL|alan@|m"]
    );
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_column_is_cleared_when_it_leaves_again_and_without_owning_the_table() {
    let mut world = deployed(t(BEFORE), defaults(), &ROWS);
    world.swap("id integer", &["0 + 1"]).unwrap();
    world.swap(BEFORE, &ROWS).unwrap();
    world.disown();
    world.swap("id integer", &["0 + 1"]).unwrap();
    assert_eq!(world.query("TABLE t"), ["1|NULL|NULL"]);

    // Neither later changes nor later snapshots clear the column again.
    world.run("UPDATE t SET email = 'mine'");
    world.deploy(&["0 + 1"]).unwrap();
    world.write(&["0 + 1"]).unwrap();
    assert_eq!(world.query("TABLE t"), ["1|NULL|mine"]);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_marked_row_keeps_its_values_until_it_returns() {
    let mut world = deployed(t(BEFORE), json!({ "soft_delete_column": "gone" }), &ROWS);
    world.run("INSERT INTO t VALUES (3, 12, 'grace@', now())");
    world.swap(AFTER, &["0 + 1|20"]).unwrap();
    assert_eq!(
        world.query(ALL),
        ["1|NULL|NULL|20", "2|11|alan@|NULL", "3|12|grace@|NULL"]
    );
    world.deploy(&["0 + 1|20", "0 + 2|21"]).unwrap();
    world.write(&["0 + 3|22"]).unwrap();
    assert_eq!(
        world.query(ALL),
        ["1|NULL|NULL|20", "2|NULL|NULL|21", "3|NULL|NULL|22"]
    );
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_changed_rename_clears_the_column_that_it_leaves_behind() {
    let settings = json!({ "tables": { "t": { "rename": { "email": "old" } } } });
    let mut world = deployed(t(BEFORE), settings, &ROWS);
    world.rename(json!({ "email": "new" }));
    world.deploy(&["0 + 1|10|ada@"]).unwrap();
    assert_eq!(world.query("SELECT old, new FROM t"), ["NULL|ada@"]);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_column_that_cannot_be_cleared_stops_the_snapshot_and_the_advice_works() {
    for obstacle in [
        "ALTER TABLE t ADD CHECK (email IS NOT NULL)",
        "ALTER TABLE t ADD UNIQUE (email); CREATE TABLE mine (email text REFERENCES t (email) \
         ON UPDATE CASCADE); INSERT INTO mine VALUES ('ada@')",
    ] {
        let mut world = deployed(t(BEFORE), defaults(), &ROWS);
        world.run(obstacle);
        let (code, text) = permanent(world.swap(AFTER, &["0 + 1|20"]));
        assert_eq!(code, "ddl-refused", "{text}");
        assert!(
            text.contains("`on_removed_column = \"keep\"`") && !text.contains("ada@"),
            "{text}"
        );
        assert_eq!(
            world.query("TABLE t ORDER BY 1"),
            ["1|10|ada@", "2|11|alan@"]
        );
        world.config["on_removed_column"] = "keep".into();
        world.deploy(&["0 + 1|20"]).unwrap();
        assert_eq!(world.query(ALL), ["1|10|ada@|20"]);
    }
}

/// Takes a snapshot of 40 rows, of which the first `rejected` have U+0000.
fn snapshot(world: &mut World, rejected: usize) -> crate::world::Outcome {
    let text = |id| if id < rejected { "\0" } else { "good" };
    let rows = Vec::from_iter((0..40).map(|id| format!("0 + {id}|{}", text(id))));
    world.deploy(&Vec::from_iter(rows.iter().map(String::as_str)))
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_snapshot_is_withheld_only_if_it_takes_many_more_rows_from_readers() {
    for settings in [defaults(), json!({ "soft_delete_column": "gone" })] {
        let mut world = World::new(t("id integer, v text"), settings, "");
        let live = "SELECT count(*) FROM t WHERE to_jsonb(t)->>'gone' IS NULL";
        for rejected in [20, 20, 0, 10] {
            snapshot(&mut world, rejected).unwrap();
            assert_eq!(world.query(live), [(40 - rejected).to_string()]);
        }
        let (code, text) = permanent(snapshot(&mut world, 21));
        assert_eq!(code, "snapshot-rejected");
        assert!(
            text.contains("21 of the 40 rows") && text.contains("lose 11 of their 30"),
            "{text}"
        );
        assert_eq!(world.query(live), ["30"]);
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn rows_that_stay_as_stale_ones_are_no_loss() {
    let mut world = World::new(t("id integer, v text"), defaults(), "");
    snapshot(&mut world, 0).unwrap();
    world.run("ALTER TABLE t ADD mine text");
    snapshot(&mut world, 40).unwrap();
    assert_eq!(world.query("SELECT count(*) FROM t"), ["40"]);
}

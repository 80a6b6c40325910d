//! An error names its table and column, and only the host's last failure gets the key.

use serde_json::json;

use crate::rows::view;
use crate::world::{World, defaults, permanent};

#[test]
#[ignore = "needs PostgreSQL"]
fn a_value_that_does_not_fit_is_named_by_table_column_and_key() {
    let tables = "CREATE DOMAIN positive AS int CHECK (VALUE > 0);
        CREATE TABLE b (id int, part text, note text, code varchar(3), n smallint, p positive, PRIMARY KEY (id, part))";
    let columns = "id integer, part text, note text, code text, n integer, p integer";
    let views = vec![
        view("a", "id integer", &["id"]),
        view("b", columns, &["id", "part"]),
    ];
    let mut world = World::new(views, defaults(), tables);
    for (values, column) in [("long|1|1", "code"), ("abc|70000|1", "n"), ("abc|1|0", "p")] {
        let rows = [
            "0 + 1",
            "1 + 1|a|x|abc|1|1",
            &format!("1 + 2|secret|x|{values}"),
        ];
        let column = format!("the column {column:?}");
        world.config = defaults();
        world.start().unwrap();
        for write in [World::snapshot, World::write] {
            let (_, text) = permanent(write(&mut world, &rows));
            assert!(
                text.contains(r#"table "public"."b""#) && text.contains(&column),
                "{text}"
            );
            let key = std::mem::take(&mut *world.server.failed_row.lock().unwrap());
            assert_eq!(
                key,
                r#"the row of the table "public"."b" has the key ("id", "part") = (2, secret)"#
            );
            assert!(!(text + &world.server.logs.lock().unwrap().concat()).contains("secret"));
        }
        world.config = json!({ "on_violation": "reject" });
        world.start().unwrap();
        world.snapshot(&rows).unwrap();
        assert!(
            matches!(&world.rejected[..], [(2, _, text)] if text.contains(&column)),
            "{:?}",
            world.rejected
        );
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_row_without_a_partition_is_written_once_that_exists() {
    let table = "CREATE TABLE t (day date PRIMARY KEY) PARTITION BY RANGE (day)";
    let mut world = World::open(vec![view("t", "day date", &["day"])], defaults(), table);
    let (_, text) = permanent(world.write(&["0 + 2027-02-01"]));
    assert!(
        text.contains("Create a partition") && !text.contains("trigger"),
        "{text}"
    );
    assert!(
        world
            .server
            .failed_row
            .lock()
            .unwrap()
            .ends_with("(2027-02-01)")
    );
    world.run(
        "CREATE TABLE february PARTITION OF t FOR VALUES FROM ('2027-02-01') TO ('2027-03-01')",
    );
    world.write(&["0 + 2027-02-01"]).unwrap();
}

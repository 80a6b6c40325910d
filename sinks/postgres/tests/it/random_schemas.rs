//! For random schemas of an application, one `check` and its script let `run` succeed, and change no value.

use proptest::prelude::*;
use proptest::sample::select;
use proptest::test_runner::{Config, RngAlgorithm, TestRng, TestRunner};
use serde_json::json;

use crate::inspection::script;
use crate::rows::view;
use crate::world::World;

const TABLES: usize = 3;

/// Each list has alternatives for the table `#`, which has the columns `k`, `up`, `v` and `own`. `^` is the
/// table before it.
const FEATURES: [&[&str]; 5] = [
    &[
        "",
        "ALTER TABLE # ADD PRIMARY KEY (k)",
        "ALTER TABLE # ADD PRIMARY KEY (k) DEFERRABLE",
        "ALTER TABLE # ADD id serial PRIMARY KEY",
        "ALTER TABLE # ADD id int GENERATED ALWAYS AS IDENTITY PRIMARY KEY, ADD UNIQUE (k)",
    ],
    &[
        "",
        "ALTER TABLE # ADD UNIQUE (v)",
        "ALTER TABLE # ALTER v SET NOT NULL, ADD UNIQUE (v) DEFERRABLE",
        "CREATE UNIQUE INDEX ON # (lower(v)); CREATE INDEX ON # (up, k)",
    ],
    &[
        "",
        "",
        "ALTER TABLE # ADD gone timestamp",
        "ALTER TABLE # ADD w text",
    ],
    &[
        "",
        "CREATE TRIGGER keep BEFORE INSERT OR UPDATE ON # FOR EACH ROW EXECUTE FUNCTION keep()",
    ],
    &[
        "",
        "CREATE UNIQUE INDEX ON ^ (k); ALTER TABLE # ADD FOREIGN KEY (up) REFERENCES ^ (k)",
        "CREATE UNIQUE INDEX ON ^ (k); ALTER TABLE # ADD FOREIGN KEY (up) REFERENCES ^ (k) ON DELETE CASCADE",
    ],
];

fn schema() -> impl Strategy<Value = String> {
    let tables = prop::collection::vec(FEATURES.map(select), TABLES);
    tables.prop_map(|tables| {
        let mut sql =
            "CREATE FUNCTION keep() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NEW; END'"
                .to_owned();
        for (at, features) in tables.iter().enumerate() {
            // No foreign key can refer to a deferrable constraint.
            let parent = (0..at).rfind(|parent| !tables[*parent][0].contains("DEFERRABLE"));
            let features = features
                .iter()
                .filter(|feature| parent.is_some() || !feature.contains('^'));
            let create = "CREATE TABLE # (k int, up int, v text, own text);
                INSERT INTO # VALUES (1, 1, 'a', 'x'), (2, 2, 'b', 'y')";
            for statement in [&create].into_iter().chain(features) {
                let statement = statement.replace('^', &format!("t{}", parent.unwrap_or_default()));
                sql += &format!("; {}", statement.replace('#', &format!("t{at}")));
            }
        }
        sql
    })
}

/// Runs `check`, its script and a snapshot of `rows` in each view. Returns the stored values.
fn deploy(world: &mut World, rows: &[&str]) -> Vec<String> {
    let values = |world: &World| {
        let select = |at| format!("SELECT k, up, v, own FROM t{at} ORDER BY k;");
        world.query(&String::from_iter((0..TABLES).map(select)))
    };
    let before = values(world);
    world.run(&script(&world.check().1));
    assert_eq!(values(world), before);
    world.check().0.unwrap();
    let of_view = |at| rows.iter().map(move |row| format!("{at} + {row}"));
    let rows = Vec::from_iter((0..TABLES).flat_map(of_view));
    world
        .deploy(&Vec::from_iter(rows.iter().map(String::as_str)))
        .unwrap();
    values(world)
}

#[test]
#[ignore = "needs PostgreSQL"]
fn after_check_and_its_script_a_run_succeeds_and_no_value_has_changed() {
    let config = Config {
        cases: if std::env::var_os("E2E_FULL").is_some() {
            16
        } else {
            4
        },
        max_shrink_iters: 32,
        failure_persistence: None,
        ..Config::default()
    };
    let mut runner =
        TestRunner::new_with_rng(config, TestRng::deterministic_rng(RngAlgorithm::ChaCha));
    let views =
        |columns| Vec::from_iter((0..TABLES).map(|at| view(&format!("t{at}"), columns, &["k"])));
    let outcome = runner.run(&(schema(), any::<[bool; 3]>()), |(schema, [is_owner, is_archive, gains_column])| {
        let config = json!({ "on_existing": "replace", "soft_delete_column": is_archive.then_some("gone") });
        let mut world = World::new(views("k integer, up integer, v text"), config, &schema);
        if !is_owner {
            world.disown();
            let role = format!("{}_other", world.database.name());
            world.run(&format!("GRANT CREATE ON SCHEMA public TO {role}"));
        }
        let stored = deploy(&mut world, &["1|1|a", "2|2|b"]);
        assert_eq!(stored, ["1|1|a|x", "2|2|b|y"].repeat(TABLES));

        // The sink becomes an archive if it is none yet, and a new row takes the values of one that leaves.
        world.config["soft_delete_column"] = "gone".into();
        if gains_column {
            world.views = views("k integer, up integer, v text, w text");
        }
        let stored = deploy(&mut world, &["1|1|a", "3|3|b"]);
        assert_eq!(stored, ["1|1|a|x", "2|2|b|y", "3|3|b|NULL"].repeat(TABLES));
        Ok(())
    });
    outcome.unwrap();
}

//! A property test over random foreign-key graphs, referential actions and batches.
//!
//! `POSTGRES_SEEDS=1000` runs more seeds than the default.

use std::collections::BTreeMap;

use proptest::prelude::RngExt;
use proptest::test_runner::{RngAlgorithm, TestRng};
use serde_json::json;

use crate::rows::view;
use crate::world::{World, defaults};

const COLUMNS: &str = "id integer, u integer, note text, p0 integer, p1 integer";
const ACTIONS: [&str; 5] = [
    "CASCADE",
    "SET NULL",
    "SET DEFAULT",
    "RESTRICT",
    "NO ACTION",
];
const UNIQUE: [&str; 4] = ["", "UNIQUE", "UNIQUE DEFERRABLE", "UNIQUE NOT NULL"];

/// The values of `u`, `note`, `p0` and `p1`, by table and id.
type Rows = BTreeMap<(usize, usize), Vec<String>>;

struct Table {
    unique: &'static str,
    parents: [Option<usize>; 2],
}

struct Case<'w> {
    world: &'w mut World,
    rng: TestRng,
    tables: Vec<Table>,
    /// Whether some updates have values that are rejected.
    has_bad_rows: bool,
    views: Rows,
    last_value: usize,
}

#[test]
#[ignore = "needs PostgreSQL"]
fn tables_equal_their_views_and_rows_of_the_application_keep_their_parents() {
    let seeds: u64 = std::env::var("POSTGRES_SEEDS").map_or(16, |seeds| seeds.parse().unwrap());
    let mut world = World::new(Vec::new(), defaults(), "");
    for seed in 0..seeds {
        println!("seed {seed}");
        let mut case = Case {
            world: &mut world,
            rng: TestRng::from_seed(RngAlgorithm::ChaCha, &seed.to_le_bytes().repeat(4)),
            tables: Vec::new(),
            has_bad_rows: seed % 2 == 1,
            views: Rows::new(),
            last_value: 0,
        };
        case.create();
        for _ in 0..6 {
            case.change_views();
            case.write_and_check(false);
            case.damage();
            case.write_and_check(true);
        }
    }
}

impl Case<'_> {
    fn below(&mut self, end: usize) -> usize {
        self.rng.random_range(0..end)
    }

    fn create(&mut self) {
        let count = 1 + self.below(4);
        let mut sql = String::new();
        let mut keys = String::new();
        for at in 0..count {
            let unique = UNIQUE[self.below(UNIQUE.len())];
            sql += &format!(
                "CREATE TABLE t{at} (id int PRIMARY KEY, u int {unique}, \
                   note text CHECK (note <> 'bad'), p0 int, p1 int);
                 CREATE TABLE app{at} (id int REFERENCES t{at} ON DELETE {});\n",
                ACTIONS[self.below(3)]
            );
            let parents = [0, 1].map(|column| {
                let parent = Some(self.below(count + 1)).filter(|parent| *parent < count)?;
                keys += &format!(
                    "ALTER TABLE t{at} ADD FOREIGN KEY (p{column}) REFERENCES t{parent} \
                     ON DELETE {} ON UPDATE {} DEFERRABLE;\n",
                    ACTIONS[self.below(7) % 5],
                    ACTIONS[self.below(5)]
                );
                Some(parent)
            });
            self.tables.push(Table { unique, parents });
        }
        println!("{sql}{keys}");
        self.world
            .run(&format!("DROP OWNED BY CURRENT_USER; {sql}{keys}"));
        self.world.views = (0..count)
            .map(|at| view(&format!("t{at}"), COLUMNS, &["id"]))
            .collect();
        let rejects = self.has_bad_rows || self.below(3) == 0;
        self.world.config = json!({ "on_violation": if rejects { "reject" } else { "stop" } });
        self.world.in_chunk = [1, 3, 100][self.below(3)];
        self.world.start().unwrap();
    }

    fn ids(&self, table: usize) -> Vec<usize> {
        self.views
            .keys()
            .filter(|key| key.0 == table)
            .map(|key| key.1)
            .collect()
    }

    fn set(&mut self, key: (usize, usize), column: usize, value: String) -> String {
        std::mem::replace(&mut self.views.get_mut(&key).unwrap()[column], value)
    }

    /// Moves the views to another state in which all foreign keys hold.
    fn change_views(&mut self) {
        for table in 0..self.tables.len() {
            let old = self.ids(table);
            let mut freed = Vec::new();
            for id in &old {
                let key = (table, *id);
                let other = (table, old[self.below(old.len())]);
                let can_swap = !self.tables[table].unique.ends_with("NOT NULL");
                match self.below(7) {
                    0 | 1 => freed.push(self.views.remove(&key).unwrap().remove(0)),
                    2 if can_swap && self.views.contains_key(&other) => {
                        let value = self.set(other, 0, self.views[&key][0].clone());
                        self.set(key, 0, value);
                    }
                    3 if self.has_bad_rows => {
                        let note = ["bad", "\0"][self.below(2)];
                        self.set(key, 1, note.into());
                    }
                    _ => {}
                }
            }
            for id in (0..8).filter(|id| !old.contains(id)) {
                if self.below(2) == 0 {
                    self.last_value += 1;
                    let value = match freed.pop() {
                        Some(reused) if !self.has_bad_rows => reused,
                        _ => self.last_value.to_string(),
                    };
                    let row = [&value, "ok", "NULL", "NULL"].map(String::from);
                    self.views.insert((table, id), row.into());
                }
            }
        }
        for (key, row) in self.views.clone() {
            for (column, parent) in (2..).zip(self.tables[key.0].parents) {
                let ids = parent.map(|parent| self.ids(parent)).unwrap_or_default();
                if !row[column].parse().is_ok_and(|id| ids.contains(&id)) || self.below(5) == 0 {
                    let id = ids.get(self.below(ids.len() + 1));
                    self.set(key, column, id.map_or("NULL".into(), usize::to_string));
                }
            }
        }
    }

    /// Corrects the bad values in the views, and moves stored rows under a parent that no view has.
    fn damage(&mut self) {
        self.views.values_mut().for_each(|row| row[1] = "ok".into());
        let table = self.below(self.tables.len());
        if let Some(parent) = self.tables[table].parents[0] {
            self.world.run(&format!(
                "INSERT INTO t{parent} VALUES (99, -1); UPDATE t{table} SET p0 = 99 WHERE id % 3 = 0"
            ));
        }
    }

    fn stored(&self, prefix: &str) -> Rows {
        let query = |at| format!("SELECT {at}, * FROM {prefix}{at} WHERE id IS NOT NULL;");
        let rows = self
            .world
            .query(&(0..self.tables.len()).map(query).collect::<String>());
        let parse = |row: &String| {
            let mut values = row.split('|').map(String::from);
            let mut number = || values.next().unwrap().parse().unwrap();
            ((number(), number()), values.collect())
        };
        rows.iter().map(parse).collect()
    }

    /// Writes the difference between tables and views, for some of them as a snapshot.
    fn write_and_check(&mut self, is_repair: bool) {
        let count = self.tables.len();
        let refer = |at| format!("INSERT INTO app{at} SELECT id FROM t{at} EXCEPT TABLE app{at};");
        self.world.run(&(0..count).map(refer).collect::<String>());
        let before = self.stored("t");
        let mut snapshots = Vec::new();
        for table in 0..count as u32 {
            if !is_repair && self.below(3) == 0 {
                snapshots.push(table);
            }
        }
        let mut batch = BTreeMap::new();
        for key @ (table, id) in before.keys().chain(self.views.keys()) {
            match (self.views.get(key), snapshots.contains(&(*table as u32))) {
                (Some(row), is_snapshot) if is_snapshot || before.get(key) != Some(row) => {
                    batch.insert(*key, format!("{table} + {id}|{}", row.join("|")))
                }
                (None, false) => batch.insert(*key, format!("{table} - {id}")),
                _ => None,
            };
        }
        let (keys, changes): (Vec<_>, Vec<_>) = batch
            .iter()
            .map(|(key, change)| (*key, change.as_str()))
            .unzip();
        println!("{changes:?}, snapshots of {snapshots:?}");
        let rows = self.world.rows(&changes);
        self.world
            .commit_with(&rows, snapshots, if is_repair { 0 } else { 10 })
            .unwrap();

        let after = self.stored("t");
        let mut expected = self.views.clone();
        assert!(self.world.rejected.is_empty() || self.has_bad_rows && !is_repair);
        // A rejected update keeps its old row, and that row keeps its ancestors.
        let rejected = self
            .world
            .rejected
            .iter()
            .map(|(at, ..)| keys[*at as usize]);
        let mut stale: Vec<_> = rejected.filter(|key| expected.contains_key(key)).collect();
        while let Some(key) = stale.pop() {
            expected.insert(key, before[&key].clone());
            let parents = self.tables[key.0].parents.iter().zip(&before[&key][2..]);
            let parents = parents.filter_map(|(table, id)| Some(((*table)?, id.parse().ok()?)));
            stale.extend(parents.filter(|parent| !expected.contains_key(parent)));
        }
        assert_eq!(after, expected);
        let remaining = before.keys().filter(|key| expected.contains_key(key));
        assert_eq!(
            Vec::from_iter(self.stored("app").keys()),
            Vec::from_iter(remaining)
        );
    }
}

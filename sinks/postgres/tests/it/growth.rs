//! The server's work for a commit does not grow with the table, whichever statements the commit uses.

use serde_json::json;

use crate::lookups::is_in_share;
use crate::rows::view;
use crate::world::{World, defaults};

/// The table's sizes, as its number of days. Most partitioned tables have a partition for each.
const DAYS: [usize; 2] = [3, 24];

const ROWS_PER_DAY: usize = 300;

/// The number of changes of one kind in a batch.
const CHANGES: usize = 20;

/// The key of the view, the columns of its index, and the partitioning of the table.
const SHAPES: [(&[&str], &str, &str); 13] = [
    (&["id"], "(id)", ""),
    (&["tenant", "item", "day"], "(tenant, item, day)", ""),
    (
        &["tenant", "item", "day"],
        "(tenant, item, day)",
        "RANGE (day)",
    ),
    (
        &["tenant", "item", "day"],
        "(tenant, item, day)",
        "LIST (day)",
    ),
    (
        &["tenant", "item", "day"],
        "(tenant, item, day)",
        "HASH (day)",
    ),
    (
        &["tenant", "item", "day"],
        "(day, tenant, item DESC)",
        "RANGE (day)",
    ),
    (
        &["tenant", "item", "day"],
        "(tenant, day, item)",
        "HASH (item)",
    ),
    (
        &["tenant", "zone", "id"],
        "(tenant, zone, id)",
        "RANGE (id)",
    ),
    (&["tenant", "zone", "id"], "(tenant, zone, id)", "HASH (id)"),
    (
        &["tenant", "zone", "item", "day"],
        "(tenant, zone, item, day DESC)",
        "RANGE (day)",
    ),
    (
        &["tenant", "zone", "id"],
        "(tenant, zone, id) NULLS NOT DISTINCT",
        "HASH (id)",
    ),
    (
        &["zone", "id"],
        "(id, zone) NULLS NOT DISTINCT",
        "LIST (zone)",
    ),
    (&[], "(mz_row_id)", ""),
];

const OTHER_INDEXES: &str = "CREATE INDEX ON t (day); CREATE INDEX ON t (tenant, day);
    CREATE INDEX ON t (tenant, id); CREATE INDEX ON t (gone)";

/// Each makes the sink write in another way.
const WRITERS: [&str; 3] = [
    "",
    "ALTER TABLE t ADD own serial",
    "CREATE TRIGGER keep BEFORE INSERT OR UPDATE ON t FOR EACH ROW EXECUTE FUNCTION keep()",
];

/// No statistics, fresh ones, and those of an empty table.
const STATISTICS: [&str; 3] = ["", "ANALYZE t", "BEGIN; DELETE FROM t; ANALYZE t; ROLLBACK"];

/// The counters of the table `t` and its partitions.
const COUNTERS: &str = "
SELECT sum(seq_tup_read) + sum((SELECT sum(idx_tup_read) FROM pg_stat_user_indexes i WHERE i.relid = t.relid)),
  sum(seq_scan + idx_scan), sum(heap_blks_hit + heap_blks_read + idx_blks_hit + idx_blks_read)
FROM pg_stat_user_tables t JOIN pg_statio_user_tables USING (relid) WHERE t.relname ~ '^t[0-9]*$'";

const FLUSH: &str = "SELECT pg_stat_force_next_flush()";

/// What the server has read.
#[derive(Debug, Clone, Copy)]
pub struct Cost {
    pub rows: usize,
    scans: usize,
    blocks: usize,
}

impl World {
    fn counters(&self) -> Cost {
        self.server.run_on_idle(FLUSH);
        self.run(FLUSH);
        let line = self.query(COUNTERS).remove(0);
        let mut numbers = line.split('|').map(|number| number.parse().unwrap());
        Cost {
            rows: numbers.next().unwrap(),
            scans: numbers.next().unwrap(),
            blocks: numbers.next().unwrap(),
        }
    }

    /// The cost of committing each of these batches.
    pub fn cost(&mut self, batches: &[Vec<String>]) -> Cost {
        let before = self.counters();
        for changes in batches {
            self.commit(&self.rows(changes), false).unwrap();
        }
        let after = self.counters();
        Cost {
            rows: after.rows - before.rows,
            scans: after.scans - before.scans,
            blocks: after.blocks - before.blocks,
        }
    }
}

/// One table, which is measured at each size.
#[derive(Debug)]
struct Case {
    key: &'static [&'static str],
    index: &'static str,
    partitioning: &'static str,
    other_indexes: &'static str,
    writer: &'static str,
    statistics: &'static str,
    is_archive: bool,
}

impl Case {
    fn create(&self, days: usize) -> String {
        let mut sql = "DROP TABLE IF EXISTS t, mz_wasm_sink;
            CREATE TABLE t (id int, tenant int, zone int, item int, day int, v text, gone timestamptz"
            .to_owned();
        if self.key.is_empty() {
            sql += ", mz_row_id uuid, mz_count bigint NOT NULL";
        }
        if self.partitioning.is_empty() {
            sql += ") WITH (autovacuum_enabled = off);";
        } else {
            sql += &format!(") PARTITION BY {};", self.partitioning);
            // The planner reads a block of each empty index, so every partition must get rows. With two
            // partitions, each of them grows.
            let partitions = match self.partitioning {
                "HASH (id)" => 2,
                "HASH (day)" => days / 3,
                _ => days,
            };
            for day in 0..partitions {
                let bound = self.bound(day, partitions);
                sql += &format!(
                    "CREATE TABLE t{day} PARTITION OF t FOR VALUES {bound} WITH (autovacuum_enabled = off);"
                );
            }
        }
        let Self {
            index,
            other_indexes,
            writer,
            ..
        } = self;
        format!("{sql} CREATE UNIQUE INDEX ON t {index}; {other_indexes}; {writer}")
    }

    fn bound(&self, day: usize, partitions: usize) -> String {
        let ids = 2 * ROWS_PER_DAY;
        match self.partitioning {
            "RANGE (day)" => format!("FROM ({day}) TO ({})", day + 1),
            "RANGE (id)" => format!("FROM ({}) TO ({})", day * ids, (day + 1) * ids),
            "LIST (zone)" if day == 1 => "IN (NULL)".into(),
            "LIST (day)" | "LIST (zone)" => format!("IN ({day})"),
            _ => format!("WITH (MODULUS {partitions}, REMAINDER {day})"),
        }
    }

    /// A change of a row of day 1. The table begins with the even items.
    fn change(&self, op: char, item: usize, v: &str) -> String {
        let id = 2 * ROWS_PER_DAY + item;
        let zone = if self.index.contains("NULLS") {
            "NULL"
        } else {
            "0"
        };
        format!("0 {op} {id}|0|{zone}|{item}|1|{v}")
    }

    /// Fills a new table, in which all rows have the same tenant. The sink writes day 1. In an archive, the
    /// other days are marked.
    fn load(&self, world: &mut World, days: usize) {
        world.run(&self.create(days));
        let columns = "id integer, tenant integer, zone integer, item integer, day integer, v text";
        world.views = vec![view("t", columns, self.key)];
        world.config = json!({ "soft_delete_column": self.is_archive.then_some("gone") });
        world.start().unwrap();
        let rows = (0..ROWS_PER_DAY).map(|n| self.change('+', 2 * n, "old"));
        world
            .commit(&world.rows(&Vec::from_iter(rows)), true)
            .unwrap();
        let items = 2 * ROWS_PER_DAY;
        let zone = if self.partitioning == "LIST (zone)" {
            "day"
        } else {
            "0"
        };
        let gone = if self.is_archive { "now()" } else { "NULL" };
        let counted = if self.key.is_empty() {
            ", md5(day || ' ' || item)::uuid, 1"
        } else {
            ""
        };
        world.run(&format!(
            "INSERT INTO t SELECT day * {items} + item, 0, {zone}, item, day, 'old', {gone}{counted}
             FROM generate_series(0, {days} - 1) day, generate_series(0, {items} - 1, 2) item WHERE day <> 1"
        ));
        world.run(self.statistics);
        // The first use of an index reads its metapage.
        world
            .write(&[&self.change('+', 500, "new"), &self.change('-', 502, "old")])
            .unwrap();
    }

    /// The cost of each kind of commit in a table of so many `days`, with the most probes that it may need.
    fn measure(&self, world: &mut World, days: usize) -> Vec<(&'static str, Cost, usize)> {
        self.load(world, days);
        let batch = |op: char, first: usize, v: &str| {
            Vec::from_iter((0..CHANGES).map(|n| self.change(op, first + 2 * n, v)))
        };
        let one_by_one = batch('-', 400, "old").into_iter().take(5);
        let kinds = [
            ("updates", vec![batch('+', 0, "new")]),
            ("inserts", vec![batch('+', 101, "new")]),
            ("deletes", vec![batch('-', 200, "old")]),
            ("deletes of absent keys", vec![batch('-', 301, "old")]),
            ("single deletes", one_by_one.map(|row| vec![row]).collect()),
        ];
        let mut costs = Vec::new();
        for (kind, batches) in kinds {
            // Puts prove that a table has live rows, unless its rows are counted or pass a trigger.
            let probes = if self.key.is_empty() {
                batches.len()
            } else {
                self.writer.contains("TRIGGER").into()
            };
            costs.push((kind, world.cost(&batches), probes));
        }
        world.start().unwrap();
        let delete = vec![self.change('-', 504, "old")];
        costs.push(("a delete after a restart", world.cost(&[delete]), 1));
        costs
    }

    /// The most that a probe for live rows costs. It opens each partition at both ends, and reads 100 rows
    /// there, as well as the old versions of changed ones.
    fn probe(&self) -> Cost {
        let partitions = if self.partitioning.is_empty() {
            1
        } else {
            DAYS[1]
        };
        let scans = 2 * partitions;
        let rows = 200 + scans + 3 * CHANGES;
        let blocks = rows + 3 * scans;
        Cost {
            rows,
            scans,
            blocks,
        }
    }
}

fn assert_no_growth() {
    let keep = "CREATE FUNCTION keep() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NEW; END'";
    let mut world = World::new(Vec::new(), defaults(), keep);
    // Each shape meets all statistics, with and without other indexes. The rest rotates.
    for number in (0..SHAPES.len() * 6).filter(is_in_share) {
        let shape = number / 6;
        let (key, index, partitioning) = SHAPES[shape];
        let case = Case {
            key,
            index,
            partitioning,
            other_indexes: ["", OTHER_INDEXES][number / 3 % 2],
            writer: WRITERS[(number + shape) % 3],
            statistics: STATISTICS[number % 3],
            is_archive: (number + shape / 3) % 2 == 1,
        };
        let [small, large] = DAYS.map(|days| case.measure(&mut world, days));
        let probe = case.probe();
        for ((kind, small, probes), (_, large, _)) in small.into_iter().zip(large) {
            let context = format!("{kind}: from {small:?} to {large:?} in {case:?}");
            assert!(large.rows <= 3 * CHANGES + probes * probe.rows, "{context}");
            assert!(
                large.scans <= 3 * CHANGES + probes * probe.scans,
                "{context}"
            );
            // A larger index can have one more level.
            let max_blocks = small.blocks * 3 / 2 + CHANGES + probes * probe.blocks;
            assert!(large.blocks <= max_blocks, "{context}");
        }
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn the_work_of_a_commit_does_not_grow_with_the_table() {
    assert_no_growth();
}

#[test]
#[ignore = "needs PostgreSQL 18: the step `pgvector` of `cargo xtask test` runs it"]
fn the_work_of_a_commit_does_not_grow_with_the_table_in_postgresql_18() {
    assert_no_growth();
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_change_reads_one_of_many_partitions() {
    const PARTITIONS: usize = 180;
    const ITEMS: usize = 20;
    let mut tables = "CREATE TABLE t (own serial, tenant int, item int, day int, v text, PRIMARY KEY (tenant, item, day))
        PARTITION BY RANGE (day); CREATE INDEX ON t (day);"
        .to_owned();
    for day in 0..PARTITIONS {
        let bound = format!("FROM ({day}) TO ({})", day + 1);
        tables += &format!(
            "CREATE TABLE t{day} PARTITION OF t FOR VALUES {bound} WITH (autovacuum_enabled = off);"
        );
    }
    let columns = "tenant integer, item integer, day integer, v text";
    let views = vec![view("t", columns, &["tenant", "item", "day"])];
    let mut world = World::open(views, defaults(), &tables);
    let each_day =
        |op: char, item: usize| (0..PARTITIONS).map(move |day| format!("0 {op} 0|{item}|{day}|v"));
    let all = Vec::from_iter((0..ITEMS).flat_map(|item| each_day('+', item)));
    world.commit(&world.rows(&all), true).unwrap();
    for (item, statistics) in STATISTICS.into_iter().enumerate() {
        world.run(statistics);
        for op in ['+', '-'] {
            // One lookup locks the row, and one changes it.
            let cost = world.cost(&[each_day(op, item).collect()]);
            let context = format!("{op} {statistics}: {cost:?}");
            assert!(
                cost.rows <= 2 * PARTITIONS && cost.scans <= 2 * PARTITIONS,
                "{context}"
            );
            assert!(cost.blocks <= 20 * PARTITIONS, "{context}");
        }
    }
}

/// An archive with 20,000 rows, of which those with these ids are live.
fn archive(live: std::ops::Range<usize>) -> World {
    let views = vec![view("t", "id integer", &["id"])];
    let table =
        "CREATE TABLE t (id int PRIMARY KEY, gone timestamptz) WITH (autovacuum_enabled = off)";
    let mut world = World::open(views, json!({ "soft_delete_column": "gone" }), table);
    world.snapshot(&[]).unwrap();
    world.run("INSERT INTO t SELECT generate_series(0, 19999), now()");
    let puts = Vec::from_iter(live.map(|id| format!("0 + {id}")));
    world.commit(&world.rows(&puts), false).unwrap();
    world
}

#[test]
#[ignore = "needs PostgreSQL"]
fn an_archive_is_probed_once_for_many_deletes_wherever_its_live_rows_are() {
    for first in [0, 10_000, 19_980] {
        let mut world = archive(first..first + 20);
        let deletes =
            |from: usize| Vec::from_iter((from..from + 5).map(|id| vec![format!("0 - {id}")]));
        let before_restart = world.cost(&deletes(first + 10));
        assert!(before_restart.rows <= 18, "{first}: {before_restart:?}");
        world.start().unwrap();
        let after_restart = world.cost(&deletes(first));
        assert!(after_restart.rows <= 250, "{first}: {after_restart:?}");
        let later = world.cost(&deletes(first + 5));
        assert!(later.rows <= 18, "{first}: {later:?}");
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn an_archive_that_drains_again_and_again_is_never_searched() {
    let mut world = archive(0..0);
    let cycle = [vec!["0 + 10000".to_owned()], vec!["0 - 10000".to_owned()]];
    for _ in 0..3 {
        let cost = world.cost(&cycle);
        assert!(cost.rows <= 250, "{cost:?}");
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn an_emptied_archive_stops_the_sink_only_if_it_is_known_to_have_had_a_live_row() {
    // A put proves a live row. A probe finds one at an end, but not in the middle.
    for (first, change, stops) in [
        (10_000, "0 + 10000", true),
        (0, "0 - 0", true),
        (19_998, "0 - 19999", true),
        (10_000, "0 - 10000", false),
    ] {
        let mut world = archive(first..first + 2);
        world.start().unwrap();
        world.write(&[change]).unwrap();
        world.run("TRUNCATE t");
        world.start().unwrap();
        world.take_suspicions();
        assert_eq!(world.write(&[]).is_err(), stops, "{change}");
        if !stops {
            assert_eq!(world.take_suspicions(), "once");
        }
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn an_archive_whose_counted_live_rows_have_all_left_can_be_purged() {
    let mut world = archive(0..3);
    for id in 0..3 {
        world.write(&[&format!("0 - {id}")]).unwrap();
    }
    world.run("DELETE FROM t WHERE gone IS NOT NULL");
    world.start().unwrap();
    world.write(&["0 + 1"]).unwrap();
}

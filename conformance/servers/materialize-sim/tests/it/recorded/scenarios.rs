//! All recorded scenarios: the events in addition to their statements, and the differences of the
//! simulator.

/// A recording and how it is replayed.
pub struct Scenario {
    /// The name of its file in one of the `wire` folders of `conformance/fixtures/recordings`.
    pub name: &'static str,
    /// Whether it is from a server with default flags.
    pub stock: bool,
    /// The version of that server, if it is not the simulator's default.
    pub version: Option<&'static str>,
    /// The number in the catalog id of the first object that it creates.
    pub first_id: u64,
    /// The events that affected the real server in addition to the statements.
    pub outside: &'static [Outside],
    /// Why rows with the same timestamp are compared in any order, if they are.
    pub any_order: Option<&'static str>,
    /// The statements to which the simulator responds differently. The rest of the transaction of
    /// such a statement is not compared.
    pub differs: &'static [Differs],
}

/// Statements whose responses differ, with the reason.
pub struct Differs {
    /// The beginning of the statements.
    pub statement: &'static str,
    /// Which of these statements, counted from 1; `None` for all.
    pub only: Option<usize>,
    pub because: &'static str,
}

impl Scenario {
    /// Whether the response to the last of these statements is known to differ.
    pub fn lists(&self, statements: &[&str]) -> bool {
        self.differs.iter().any(|listed| listed.covers(statements))
    }
}

impl Differs {
    /// Whether this entry is about the last of these statements.
    pub fn covers(&self, statements: &[&str]) -> bool {
        let alike = |statement: &&&str| statement.starts_with(self.statement);
        let number = statements.iter().filter(alike).count();
        statements.last().iter().any(alike) && self.only.is_none_or(|only| only == number)
    }
}

/// All statements with this beginning.
const fn all(statement: &'static str, because: &'static str) -> Differs {
    Differs {
        statement,
        only: None,
        because,
    }
}

/// The n-th statement with this beginning.
const fn nth(only: usize, statement: &'static str, because: &'static str) -> Differs {
    Differs {
        statement,
        only: Some(only),
        because,
    }
}

/// An event that happened before or during a statement with this beginning.
pub struct Outside {
    pub when: When,
    pub statement: &'static str,
    pub act: Act,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum When {
    Before,
    During,
}

#[derive(Clone, Copy)]
pub enum Act {
    /// A cancel request for this connection.
    Cancel(&'static str),
    /// The server is stopped and started again.
    Restart,
    /// SERIALIZABLE transactions read this far in the past.
    ReadBehind { ms: u64 },
    /// A table with this name exists from an earlier run.
    Exists { table: &'static str },
    /// The server has this environment id.
    Environment { id: &'static str },
    /// The table has the rows of the next FETCH.
    Contents { table: &'static str },
}

const PART_SIZES: &str = "parts have other sizes; a test in `views` compares their numbers";

const PLAIN: Scenario = Scenario {
    name: "",
    stock: false,
    version: None,
    first_id: 1,
    outside: &[],
    any_order: None,
    differs: &[],
};

const STOCK: Scenario = Scenario {
    stock: true,
    version: Some("v26.35.0-dev.0 (ba61edf15)"),
    ..PLAIN
};

const V26_39: Scenario = Scenario {
    version: Some("v26.39.0-dev.0 (f34efdcd8)"),
    ..STOCK
};

const V26_40: Scenario = Scenario {
    version: Some("v26.40.0-dev.0 (1b5caa399)"),
    ..STOCK
};

const NO_VIEW: &str = "views have no subqueries, unsafe functions or assertions";

const EXTENDED: Differs = all(
    "[extended]",
    "the host sends simple queries; the rest is refused with 0A000, never answered wrongly",
);

/// The scenarios of all `wire` folders.
pub const SCENARIOS: &[Scenario] = &[
    Scenario {
        name: "session_start",
        ..PLAIN
    },
    Scenario {
        name: "snapshot_then_stream",
        ..PLAIN
    },
    Scenario {
        name: "diff_multiplicity",
        ..PLAIN
    },
    Scenario {
        name: "resume_without_snapshot",
        ..PLAIN
    },
    Scenario {
        name: "history_lost",
        first_id: 4,
        ..PLAIN
    },
    Scenario {
        name: "upsert_envelope",
        differs: &[all(
            "DECLARE c CURSOR FOR SUBSCRIBE u ENVELOPE DEBEZIUM",
            "behind a flag that is off by default, and not used by the host",
        )],
        ..PLAIN
    },
    Scenario {
        name: "bounded_up_to",
        ..PLAIN
    },
    Scenario {
        name: "constant_collection",
        first_id: 8,
        ..PLAIN
    },
    Scenario {
        name: "empty_table",
        ..PLAIN
    },
    Scenario {
        name: "by_id",
        first_id: 10,
        ..PLAIN
    },
    Scenario {
        name: "object_dropped",
        ..PLAIN
    },
    Scenario {
        name: "poisoned_dataflow",
        ..PLAIN
    },
    Scenario {
        name: "result_too_large",
        ..PLAIN
    },
    Scenario {
        name: "fell_behind",
        ..PLAIN
    },
    Scenario {
        name: "cancelled",
        outside: &[Outside {
            when: When::During,
            statement: "FETCH 1000 c WITH (timeout = '10s')",
            act: Act::Cancel("client"),
        }],
        ..PLAIN
    },
    Scenario {
        name: "session_limits",
        ..PLAIN
    },
    Scenario {
        name: "indexed_object",
        first_id: 19,
        ..PLAIN
    },
    Scenario {
        name: "schema_swap",
        first_id: 21,
        ..PLAIN
    },
    Scenario {
        name: "replacement",
        first_id: 23,
        differs: &[nth(
            2,
            "SELECT o.id, o.name, o.type, g.global_id",
            "mz_storage_shards knew the shard of the first replacement a little later",
        )],
        ..PLAIN
    },
    Scenario {
        name: "catalog",
        first_id: 27,
        differs: &[all(
            "EXPLAIN TIMESTAMP",
            "a text for people; the host reads frontiers from mz_frontiers",
        )],
        ..PLAIN
    },
    Scenario {
        name: "type_formats",
        any_order: Some("the order of packed rows is not simulated for every type"),
        outside: &[Outside {
            when: When::Before,
            statement: "BEGIN",
            act: Act::Contents { table: "ty" },
        }],
        differs: &[
            all(
                "INSERT INTO ty",
                "literals are refused with other errors, and extreme floats are not; what a \
                 SUBSCRIBE sends is loaded by the replay",
            ),
            EXTENDED,
        ],
        ..PLAIN
    },
    Scenario {
        name: "extended_protocol",
        differs: &[EXTENDED],
        ..PLAIN
    },
    Scenario {
        name: "copy_out",
        differs: &[all(
            "COPY (SUBSCRIBE co WITH (PROGRESS) UP TO 1796084349419) TO STDOUT WITH (FORMAT binary)",
            "the host uses FETCH, which the client paces; the benchmark copies text",
        )],
        ..PLAIN
    },
    Scenario {
        name: "one_as_of_for_two",
        first_id: 35,
        outside: &[Outside {
            when: When::Before,
            statement: "BEGIN READ ONLY ISOLATION LEVEL SERIALIZABLE",
            act: Act::ReadBehind { ms: 166 },
        }],
        ..PLAIN
    },
    Scenario {
        name: "privileges",
        outside: &[Outside {
            when: When::Before,
            statement: "DROP TABLE IF EXISTS pr",
            act: Act::Exists { table: "pr" },
        }],
        differs: &[all(
            "SELECT count(*) FROM mz_internal.mz_frontiers",
            "a real server counts several hundred objects of its own",
        )],
        ..PLAIN
    },
    Scenario {
        name: "server_restart",
        outside: &[Outside {
            when: When::During,
            statement: "FETCH 100000 c",
            act: Act::Restart,
        }],
        ..PLAIN
    },
    Scenario {
        name: "verify_queries",
        first_id: 72,
        differs: &[all(
            "SHOW CREATE TABLE",
            "a text for people, not used by the host",
        )],
        ..PLAIN
    },
    Scenario {
        name: "retention_unavailable",
        ..STOCK
    },
    Scenario {
        name: "least_privilege",
        ..STOCK
    },
    Scenario {
        name: "transaction_holds_history",
        differs: &[nth(
            2,
            "FETCH",
            "the real server had not yet compacted what the first hold released",
        )],
        ..STOCK
    },
    Scenario {
        name: "indexed_with_hold",
        first_id: 1555,
        ..STOCK
    },
    Scenario {
        name: "hold_and_ddl",
        ..STOCK
    },
    Scenario {
        name: "timedomain",
        outside: &[Outside {
            when: When::Before,
            statement: "BEGIN READ ONLY ISOLATION LEVEL SERIALIZABLE",
            act: Act::ReadBehind { ms: 1000 },
        }],
        ..STOCK
    },
    Scenario {
        name: "known_keys",
        ..STOCK
    },
    Scenario {
        name: "error_in_history",
        ..STOCK
    },
    Scenario {
        name: "temporary_errors",
        first_id: 1552,
        ..STOCK
    },
    Scenario {
        name: "refresh_every",
        first_id: 2056,
        ..STOCK
    },
    Scenario {
        name: "leap_second",
        ..STOCK
    },
    Scenario {
        name: "more_slices",
        ..STOCK
    },
    Scenario {
        name: "sliced_snapshot",
        first_id: 1543,
        ..STOCK
    },
    Scenario {
        name: "windowed_catch_up",
        ..STOCK
    },
    Scenario {
        name: "watch_names",
        first_id: 1028,
        // The real server skipped an id.
        outside: &[Outside {
            when: When::Before,
            statement: "DROP MATERIALIZED VIEW",
            act: Act::Exists { table: "u1031" },
        }],
        differs: &[all(
            "CREATE ROLE",
            "the role remained from an earlier scenario; the simulator keeps no list of roles",
        )],
        ..V26_39
    },
    Scenario {
        name: "environment_identity",
        outside: &[Outside {
            when: When::Before,
            statement: "CREATE TABLE",
            act: Act::Environment {
                id: "local-az1-00000000-0000-0000-0000-000000000007-0",
            },
        }],
        ..V26_39
    },
    Scenario {
        name: "cheap_hold",
        differs: &[all(
            "EXPLAIN SELECT",
            "the simulator has no planner; the host does not read physical plans",
        )],
        ..V26_39
    },
    Scenario {
        name: "float_zero_keys",
        differs: &[all(
            "SELECT k::text",
            "a SELECT compares floats as text and ignores casts; a real server finds both zeros, \
             and returns the literal in place of each",
        )],
        ..V26_39
    },
    Scenario {
        name: "row_digests",
        outside: &[Outside {
            when: When::Before,
            statement: "BEGIN READ ONLY",
            act: Act::Contents { table: "ra.t" },
        }],
        differs: &[
            all(
                "INSERT INTO ra.t",
                "ARRAY and LIST literals are refused; what a SUBSCRIBE sends is loaded by the replay",
            ),
            nth(
                1,
                "FETCH",
                "a numeric without a scale has the type modifier of v26.23; v26.39 sends -1",
            ),
            all(
                "SELECT id, r::text, seahash",
                "both refuse it, but for different unknown functions",
            ),
            all(
                "SELECT id, ROW(id, v)",
                "of the digests, only md5 of a whole row is simulated; the others are refused",
            ),
        ],
        ..V26_39
    },
    Scenario {
        name: "plain_views",
        first_id: 1033,
        ..V26_39
    },
    Scenario {
        name: "bucket_digests",
        differs: &[
            all(
                "SELECT id, ROW(id, v)",
                "only the sums of these hashes are simulated",
            ),
            all("EXPLAIN SELECT", "the simulator has no planner"),
        ],
        ..V26_40
    },
    Scenario {
        name: "key_ranges",
        differs: &[
            all("CREATE ROLE", "the role remained from an earlier scenario"),
            nth(1, "EXPLAIN FILTER", PART_SIZES),
            nth(2, "EXPLAIN FILTER", PART_SIZES),
            nth(3, "EXPLAIN FILTER", "the hash of a single value is refused"),
            nth(4, "EXPLAIN FILTER", PART_SIZES),
        ],
        ..V26_40
    },
    Scenario {
        name: "constant_plain_view",
        ..V26_40
    },
    Scenario {
        name: "stale_catalog",
        first_id: 1122,
        ..V26_40
    },
    Scenario {
        name: "view_error_texts",
        differs: &[
            all("CREATE MATERIALIZED VIEW ra.e2", NO_VIEW),
            all("CREATE MATERIALIZED VIEW ra.e3", NO_VIEW),
            all("CREATE MATERIALIZED VIEW ra.e4", NO_VIEW),
            all("SELECT mz_now() FROM ra.e2", NO_VIEW),
            all("SELECT mz_now() FROM ra.e4", NO_VIEW),
            all("DECLARE c CURSOR FOR SUBSCRIBE ra.e2", NO_VIEW),
            all("DECLARE c CURSOR FOR SUBSCRIBE ra.e4", NO_VIEW),
        ],
        ..V26_40
    },
    Scenario {
        name: "totals_and_null_groups",
        version: Some("v26.40.0-dev.0 (d24c1e506)"),
        differs: &[nth(
            2,
            "DECLARE c CURSOR FOR SUBSCRIBE ra.total",
            "both refuse the empty key as a syntax error, in other words",
        )],
        ..V26_40
    },
];

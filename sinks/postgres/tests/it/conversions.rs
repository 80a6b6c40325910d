//! Existing columns of other types than those that the sink would choose.

use mz_sink_compare::Form;
use mz_sink_core::types::Envelope;
use serde_json::{Value, json};

use crate::rows::{self, view};
use crate::server::RUNTIME;
use crate::world::{World, permanent};

const TYPES: &str = "
    CREATE TYPE mood AS ENUM ('sad', 'ok');
    CREATE DOMAIN feeling AS mood;
    CREATE DOMAIN price AS numeric(6, 2) NOT NULL CHECK (VALUE > 0);
    CREATE DOMAIN net_price AS price;
    CREATE DOMAIN code AS varchar(3);
    CREATE TYPE pair AS (a numeric(3, 1), b int);
    CREATE EXTENSION citext";

/// The type in the view; the type in the table; values that fit; values that do not. `verify` cannot
/// compare a column whose line ends in `opaque`.
const VALUES: &str = r#"
    text; mood; sad|ok|NULL; happy
    text; feeling; ok; OK
    text; code; abc; abcd|abc  |abcde
    text; char(3); a |abc; abcd
    text; "char"; a; ab
    text; citext; Ab;
    text; json; {"b": 1,  "a": 2}; {
    text; jsonb; {"bb": 1e2,"c":1.50}; x
    text; uuid; A0EEBC99-9C0B-4EF8-BB6D-6BB9BD380A11; x
    text; integer; 007|-1; 1.5|x
    text; numeric(4,1); 1.50|1e2; 1.55
    text; real; 0.10|NaN; 0.123456789
    text; date; 2026-01-31|20260131; 2026-01-31 12:00; opaque
    text; timestamptz; 2026-01-31T01:02:03Z; 2026-01-31T01:02:03.1234567Z; opaque
    text; time; 10:00|1:02 PM|24:00|040506; 2020-01-01 10:00|10:00+02; opaque
    text; timetz[]; {10:00+02,NULL}; {"2020-01-01 10:00"}; opaque
    text; daterange; [2020-01-01 00:00, 2020-01-03]|("Jan 1, 2020",)|EMPTY; [2020-01-01 10:00,2020-01-03)|(,2020-01-03 10:00); opaque
    text; tsrange; [2020-01-01 10:00,infinity); [2020-01-01 10:00+02,); opaque
    text; regclass; pg_class; secret|secret.t|a b; opaque
    text; regtype; int; secret; opaque
    double precision; bigint; 1e15|-4611686018427387904|-0; 1.5|1e19|NaN|1e-7
    real; integer; 1e9; 1e10
    double precision[]; bigint[]; {1e+15,NULL,2}; {1.5}
    text; inet; 10.0.0.1|10.0.0.0/8; x; opaque
    text; tsvector; b a; 'secret; opaque
    text; bit(3); 101; 1010|10; opaque
    text; box; (1,1),(0,0)|(2,2),(0,0); x; opaque
    text; xml; <a/>; <a; opaque
    text; pair; (1.5,2); (1.55,2)
    text; integer[]; {1, 2}; {x}
    jsonb; json; {"a":[1,"x"],"bb":null};
    jsonb; text; {"a":1};
    boolean; text; t|f;
    uuid; varchar(36); a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11;
    bytea; text; \x00ff;
    bigint; smallint; 1|-32768|NULL; 32768
    bigint; real; 16777216|1073741824; 16777217
    bigint; double precision; 1000000000000000; 9007199254740993
    bigint; varchar(2); 12; 123
    integer; numeric(4,1); 999; 1000
    numeric; numeric(6,2); 1.5|NaN|NULL; 1.005|10000
    numeric; net_price; 1.25; 1.255|-1|NULL
    numeric; integer; 5; 5.5
    numeric; money; 1234.5; 1.005
    numeric; double precision; 0.1|0.00000001; 0.12345678901234567891
    double precision; real; 0.1|0.10000000149011612|Infinity|-0; 0.123456789|1e300
    double precision; numeric(5,2); 0.1|-0; 0.125
    timestamp without time zone; timestamp(6); 2026-01-31 01:02:03.123456;
    timestamp without time zone; timestamp(3); 2026-01-31 01:02:03.123; 2026-01-31 01:02:03.1234
    timestamp without time zone; timestamptz; 2026-03-08 02:30:00;
    timestamp without time zone; date; 2026-01-31 00:00:00; 2026-01-31 00:00:01
    timestamp with time zone; timestamp(0); 2026-01-31 01:02:03+00; 2026-01-31 01:02:03.5+00
    timestamp with time zone; text; 2026-01-31 01:02:03+00;
    date; timestamptz; 2026-01-31;
    time; time(0); 01:02:03; 01:02:03.5
    time; interval; 01:02:03;
    interval; interval day; 1 month 2 days; 1 day 01:00:00
    interval; text; 2 months;
    text[]; mood[]; {sad,NULL}|{}; {x}
    text[]; varchar(2)[]; {ab,NULL}; {abc}|{"ab "}
    text[]; text; {a,"b c"};
    integer[]; bigint[]; {{1,2},{3,4}};
    numeric[]; price[]; {1.5,2}; {1.555}|{-1}
    list; integer[]; {1,NULL}; {x}
    list; text[]; {a,null};
    list; json; {a,b};
    map; text; {a=>1};
    int4range; int8range; [1,5);"#;

const VECTORS: &str = "
    real[]; vector(2); {0.1,1e-7}|{1,-2}|NULL; {1}|{1,NaN}|{1,NULL}|{{1,2}}|{}
    double precision[]; vector(2); {0.1,0.10000000149011612}; {0.123456789012,1}
    integer[]; vector; {1,2,3}; {16777217}
    list; vector(2); {0.5,1}; {a,b}
    text; vector(2); [0.10, 1.0]; [1]|[0.123456789012,1]
    jsonb; vector(2); [0.5,1]; {}
    real[]; halfvec(2); {0.5,1}; {0.1,1}";

const GEOMETRIES: &str = r#"
    text; geometry(Point,4326); POINT(1 2)|point(0.1 1e-7)|POINT EMPTY|{"type":"Point","coordinates":[1.5,2]}|0101000000000000000000F03F0000000000000040|NULL; secret|LINESTRING(0 0,1 1)|POINT(1 2 3)|{"type":"secret"}|01FF
    jsonb; geometry(Point,4326); {"coordinates":[1,2.5],"type":"Point"}; {"type":"Feature"}|1
    text; geometry(MultiPolygon,3857); POLYGON((0 0,1 0,1 1,0 0))|{"type":"MultiPolygon","coordinates":[[[[0,0],[9,0],[9,9],[0,0]],[[2,1],[3,1],[3,2],[2,1]]]]}; POINT(1 2)
    text; geometry; POINTM(1 2 3)|POINT ZM (1 2 3 4)|GEOMETRYCOLLECTION(POINT(1 2),LINESTRING EMPTY)|{"type":"LineString","coordinates":[[1,2],[1,2,3]]}|CURVEPOLYGON(CIRCULARSTRING(0 0,1 1,0 0))|MULTICURVE((0 0,1 1))|TIN(((0 0 0,0 1 0,1 1 0,0 0 0))); x
    text; geography(Point,4326); POINT(-73.985656 40.748433)|POINT(190.1 100)|POINT(180 -90); x
    text; geometry(Point,4326)[]; {"POINT(1 2)"}; {x}; opaque"#;

/// A database whose settings would change values if the sink relied on them.
fn world() -> World {
    let world = World::new(Vec::new(), json!({ "on_violation": "reject" }), TYPES);
    for setting in [
        "timezone = 'America/New_York'",
        "datestyle = 'SQL, DMY'",
        "extra_float_digits = -3",
    ] {
        world.run(&format!(
            "ALTER DATABASE {} SET {setting}",
            world.database.name()
        ));
    }
    world
}

fn open(world: &mut World, columns: &str, key: &[&str], table: &str) -> crate::world::Outcome {
    world.run(&format!(
        "DROP TABLE IF EXISTS t, mz_wasm_sink; CREATE TABLE t ({table})"
    ));
    world.views = vec![view("t", columns, key)];
    world.start()
}

/// Asserts that `verify` finds exactly these rows. Returns the columns that it cannot compare.
fn verify(world: &mut World, expected: &[&str]) -> Vec<String> {
    let page = Value::from(world.read_back(0, 2)).to_string();
    let view = &world.views[0];
    let form = Form::new(view, Envelope::Upsert, &page).unwrap();
    let rows = world.rows(expected);
    let rows: Vec<_> = rows
        .iter()
        .map(|row| form.of_chunk(&rows::chunk(view, row), 0))
        .collect();
    assert!(
        form.of_page(&page).unwrap() == rows,
        "{page} != {expected:?}"
    );
    form.left_out().to_vec()
}

fn check_values(world: &mut World, cases: &str) {
    world.in_chunk = 3;
    for case in cases.lines().skip(1) {
        println!("{case}");
        let fields: Vec<_> = case.split(';').map(str::trim).collect();
        let values = fields[2].split('|').chain(fields[3].split_terminator('|'));
        let rows: Vec<_> = (0..)
            .zip(values)
            .map(|(id, v)| format!("0 + {id}|{v}"))
            .collect();
        let rows: Vec<_> = rows.iter().map(String::as_str).collect();
        let good = fields[2].split('|').count();
        let table = format!("id int PRIMARY KEY, v {}", fields[1]);
        open(
            world,
            &format!("id integer, v {}", fields[0]),
            &["id"],
            &table,
        )
        .unwrap();
        for count in [good, rows.len()] {
            world.run("DELETE FROM t");
            for write in [World::snapshot, World::snapshot, World::write] {
                write(world, &rows[..count]).unwrap();
                let rejected = world.rejections().into_iter().map(|(at, _)| at as usize);
                assert!(rejected.eq(good..count), "{:?}", world.rejected);
                assert!(!format!("{:?}", world.rejected).contains("secret"));
                assert_eq!(verify(world, &rows[..good]).len(), fields.len() - 4);
            }
        }
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_value_is_stored_so_that_it_verifies_or_is_a_violation() {
    check_values(&mut world(), VALUES);
}

#[test]
#[ignore = "needs pgvector: the step `pgvector` of `cargo xtask test` runs it"]
fn pgvector_columns_are_written_and_created() {
    let mut world = world();
    RUNTIME.block_on(async {
        let superuser = world.database.connect_as_superuser().await.unwrap();
        superuser
            .batch_execute("CREATE EXTENSION vector")
            .await
            .unwrap();
    });
    check_values(&mut world, VECTORS);
    world.run("DROP TABLE t, mz_wasm_sink");
    world.views = vec![view("t", "id integer, v real[]", &["id"])];
    world.config = json!({ "tables": { "t": { "types": { "v": "vector(2)" } } } });
    world.start().unwrap();
    world.snapshot(&["0 + 1|{1,0}"]).unwrap();
    world.run("CREATE INDEX ON t USING hnsw (v vector_l2_ops)");
    world.write(&["0 + 2|{0,0.9}"]).unwrap();
    assert_eq!(
        world.query("TABLE t ORDER BY v <-> '[0,1]'"),
        ["2|[0,0.9]", "1|[1,0]"]
    );
    assert_eq!(permanent(world.write(&["0 + 3|{1}"])).0, "row-refused");
}

#[test]
#[ignore = "needs PostGIS: the step `pgvector` of `cargo xtask test` runs it"]
fn postgis_columns_store_what_insert_does_and_verify() {
    let mut world = world();
    RUNTIME.block_on(async {
        let superuser = world.database.connect_as_superuser().await.unwrap();
        superuser
            .batch_execute("CREATE EXTENSION postgis")
            .await
            .unwrap();
    });
    check_values(&mut world, GEOMETRIES);
    world.run("DROP TABLE t, mz_wasm_sink");
    world.views = vec![view("t", "id integer, v text", &["id"])];
    world.config = json!({ "tables": { "t": { "types": { "v": "geometry(Point,4326)" } } } });
    world.start().unwrap();
    world.snapshot(&["0 + 1|POINT(1 2)"]).unwrap();
    world.write(&["0 + 2|SRID=4326;POINT(1 2)"]).unwrap();
    assert_eq!(
        world.query("SELECT ST_AsEWKT(v) FROM t"),
        ["SRID=4326;POINT(1 2)"; 2]
    );
    let other_system = world.write(&["0 + 3|SRID=3857;POINT(1 2)"]);
    assert!(matches!(
        other_system,
        Err(mz_sink_guest::Error::Permanent(_))
    ));
    world.run("UPDATE t SET v = 'POINT(1 3)' WHERE id = 2");
    verify(&mut world, &["0 + 1|POINT(1 2)", "0 + 2|POINT(1 3)"]);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_configured_type_must_exist_and_never_rounds() {
    let mut world = world();
    world.views = vec![view("t", "id integer, v numeric", &["id"])];
    let config = |ty: &str| json!({ "tables": { "t": { "types": { "v": ty } } } });
    for ty in ["vector(3)", "int, w int", "int --", ""] {
        world.config = config(ty);
        assert_eq!(permanent(world.start()).0, "no-type", "{ty}");
    }
    world.config = config("numeric(4, 2)");
    world.start().unwrap();
    world.snapshot(&["0 + 1|1.5"]).unwrap();
    let (code, text) = permanent(world.write(&["0 + 1|1.555"]));
    assert_eq!(code, "does-not-fit");
    assert!(
        text.contains("numeric(4,2)") && !text.contains("555"),
        "{text}"
    );
    assert_eq!(world.query("TABLE t"), ["1|1.50"]);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_key_that_does_not_fit_never_touches_another_row() {
    let mut world = world();
    let uuid = "a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11";
    for (source, target, good, bad) in [
        ("bigint", "smallint", "1", "65537"),
        ("numeric", "numeric(4,1)", "1.5", "1.51"),
        ("text", "uuid", uuid, &uuid.to_uppercase()),
        ("text", "integer", "1", "01"),
        ("text", "feeling", "ok", "x"),
        ("text", "inet", "10.0.0.1", "10.0.0.1/32"),
        ("text", "char(3)", "a", "a "),
        ("text", "code", "abc", "abcd"),
        (
            "timestamp without time zone",
            "date",
            "2026-01-31 00:00:00",
            "2026-01-31 01:00:00",
        ),
    ] {
        let table = format!("id {target} PRIMARY KEY, v text");
        open(&mut world, &format!("id {source}, v text"), &["id"], &table).unwrap();
        let kept = format!("0 + {good}|good");
        for write in [World::snapshot, World::snapshot, World::write] {
            write(&mut world, &[&kept, &format!("0 + {bad}|bad")]).unwrap();
            assert!(matches!(world.rejections()[..], [(1, _)]), "{target}");
        }
        world.write(&[&format!("0 + {bad}|\0")]).unwrap();
        world.write(&[&format!("0 - {bad}")]).unwrap();
        assert!(verify(&mut world, &[&kept]).is_empty());
        world.write(&[&format!("0 - {good}")]).unwrap();
        verify(&mut world, &[]);
    }
    let (_, text) = permanent(open(
        &mut world,
        "id text",
        &["id"],
        "id citext PRIMARY KEY",
    ));
    assert!(text.contains("different keys"), "{text}");
}

#[test]
#[ignore = "needs PostgreSQL"]
fn each_of_several_equal_rows_that_do_not_fit_is_rejected() {
    let mut world = world();
    let table = "v price, mz_row_id uuid PRIMARY KEY, mz_count bigint";
    open(&mut world, "v numeric", &[], table).unwrap();
    world
        .write(&["0 + 1.001", "0 + 1", "0 + -1", "0 +@1 1.001", "0 +@1 -1"])
        .unwrap();
    assert!(
        world
            .rejections()
            .iter()
            .map(|(at, _)| *at)
            .eq([0, 2, 3, 4])
    );
    world.write(&["0 - 1.001"]).unwrap();
    assert_eq!(world.query("SELECT v, mz_count FROM t"), ["1.00|1"]);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_replaced_nul_verifies_in_every_type_that_can_have_one() {
    let mut world = world();
    world.config = json!({ "on_nul": "replace" });
    let cases = "
        text; text; a\0b|\u{fffd};
        text; char(3); a\0;
        jsonb; jsonb; {\"\\u0000\":\"\\\\u0000\",\"a\":\"\\u0000\"};
        text[]; text[]; {a\0,b};
        list; jsonb; {\0,b};
        map; jsonb; {\0=>1,a=>\0};";
    check_values(&mut world, cases);
}

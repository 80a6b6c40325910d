use super::*;

/// The type, the literal, and the stored text unless it is refused.
const CASES: &str = r#"timestamptz|2026-01-01|2026-01-01 00:00:00+00
timestamptz|2024-02-29 12:34:56.789012+05:30|2024-02-29 07:04:56.789012+00
timestamptz|2026-01-01T01:00 +0530|2025-12-31 19:30:00+00
timestamptz|2024-02-28 23:00:00.50-8|2024-02-29 07:00:00.5+00
timestamptz|2016-12-31T23:59:60Z|2016-12-31 23:59:60.1+00
timestamptz|44-03-15 00:00:00+00 BC|0044-03-15 00:00:00+00 BC
timestamptz|2026-01-01 00:00 Nowhere
timestamp|15000-12-31 1:02+05|15000-12-31 01:02:00
timestamp(3)|2024-01-01 00:00:00.1239|2024-01-01 00:00:00.124
date|2026-1-2 10:00|2026-01-02
date|4713-01-01 BC|4713-01-01 BC
date|2026-02-29
time|9:30|09:30:00
time|25:00
interval|0|00:00:00
interval|14 mons 1.5d 90 minutes|1 year 2 months 1 day 13:30:00
interval|-1 day +23:00:00|-1 days +23:00:00
interval|1 month -1 day|1 month -1 days
interval|soon
smallint|32768
uint8|-1
mz_timestamp|now
real|0.10|0.1
real|1e39
float8|-inf|-Infinity
float8|many
numeric|1.50|1.5
numeric|3|3
numeric|100|100
numeric|-0.00|0
numeric|+.15e3|150
numeric(12,2)|-9.995|-10
numeric|1e39
numeric|1,5
bytea|hi|\x6869
bytea|\xAB|\xab
bytea|\xA
uuid|A0EEBC999C0B4EF8BB6D6BB9BD380A11|a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11
uuid|1
jsonb|{"b": {}, "a": [2.50, 9007199254740993, "\u00e9"]}|{"a":[2.5,9007199254740993,"é"],"b":{}}
jsonb|{a}
text[]|{ a , "b,c",null,"NULL",""}|{a,"b,c",NULL,"NULL",""}
timestamptz[]|{{2026-01-01}}|{{"2026-01-01 00:00:00+00"}}
int[]|{1,x}
int[]|{1"#;

#[test]
fn a_literal_is_stored_in_its_canonical_form_or_refused() {
    for case in CASES.lines() {
        let parts: Vec<_> = case.split('|').collect();
        let stored = stored_text(&Column::declared("c", parts[0]).unwrap(), parts[1]);
        assert_eq!(stored.ok().as_deref(), parts.get(2).copied(), "{case}");
    }
}

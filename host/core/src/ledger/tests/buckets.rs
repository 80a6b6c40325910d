use proptest::prelude::*;

use super::*;
use crate::ledger::record::RecordHasher;
use crate::statements;
use ColumnType as T;

const BUCKETS: usize = 16;

fn other(name: &str) -> T {
    T::Other(name.into())
}

fn sums(view: &View, envelope: Envelope, rows: &[Vec<Option<&str>>]) -> BucketSums {
    let layout = Layout::of(view, envelope);
    let mut key = Vec::new();
    let mut codec = RowCodec::new(view, &layout, 1);
    let mut buckets = BucketCodec::new(view, &layout, 1, BUCKETS);
    let mut sums = BucketSums::new(layout.salt(1), BUCKETS);
    for chunk in rows.iter().map(|values| row(view, values)) {
        codec.key(&chunk, 0, &mut key);
        let (bucket, sum) = buckets.sum(&key, &[codec.version(&chunk, 0)], 8).unwrap();
        sums.buckets[bucket] += sum;
    }
    sums
}

#[test]
fn fields_are_written_as_in_the_recordings_row_digests_and_float_digits() {
    for (ty, value, field) in [
        (T::Int32, "1", "1"),
        (T::Boolean, "t", "t"),
        (T::Text, "x   ", r#""x   ""#),
        (T::Text, "", r#""""#),
        (T::Text, r#"q"(,)\ é"#, r#""q""(,)\\ é""#),
        (T::Numeric(None), "1.5", "1.5"),
        (T::Float64, "1e+20", "1e+20"),
        (T::Float64, "-0", "-0"),
        (T::Float64, "0.30000000000000004", "0.30000000000000004"),
        (
            T::TimestampTz,
            "2019-12-31 23:02:03.456+00",
            r#""2019-12-31 23:02:03.456+00""#,
        ),
        (T::Interval, "1 day", r#""1 day""#),
        (T::Bytes, r"\x00ff", r#""\\x00ff""#),
        (T::Json, r#"{"a":null,"b":1}"#, r#""{""a"":null,""b"":1}""#),
        (other("text[]"), r#"{"a b",NULL}"#, r#"{"a b",NULL}"#),
        (other("list"), "{1,2}", "{1,2}"),
    ] {
        let chunk = row(&view(&[("k", ty.clone())]), &[Some(value)]);
        let mut hasher = RecordHasher::new("salt");
        hasher.push(chunk.columns[0].get(0), &ty);
        hasher.push_text(Some(value.as_bytes()), &ty);
        hasher.push_text(None, &ty);
        let expected = format!("salt({field},{field},)");
        assert_eq!(
            hasher.finish(),
            seahash::hash(expected.as_bytes()),
            "{expected}"
        );
    }
}

#[test]
fn buckets_and_statements_are_those_of_the_recording_bucket_digests() {
    let view = view(&[("id", T::Int32), ("v", T::Text)]);
    let rows = |ids: &[&'static str]| Vec::from_iter(ids.iter().map(|id| vec![Some(*id), None]));
    let ledger = sums(&view, Envelope::Upsert, &rows(&["1", "3", "4"]));
    let server = sums(&view, Envelope::Upsert, &rows(&["2", "3", "4"]));
    // The rows with ids 1 and 2 differ. They hash to buckets 2 and 13, so the bitmap is `0420` in
    // hex.
    let bucket = r#"(seahash(ROW("id")::text) % 16)::int"#;
    assert_eq!(
        statements::in_buckets(&view, &ledger.compare(&server).unwrap().bitmap),
        format!(r"get_bit('\x0420'::bytea, {bucket}) = 1")
    );
    // The salt is pinned here, because changing it would invalidate stored digests.
    let digest = r#"seahash('57d5ac00c4197607189c051448af1a642518ea7f2f790ad3d6d693b1f25299ee' || ROW("id", "v")::text)"#;
    assert_eq!(
        statements::bucket_sums("t", &view, &ledger.salt, ledger.buckets.len(), 5),
        format!("SELECT {bucket}, count(*), sum({digest}) FROM t GROUP BY 1 AS OF 5")
    );
    assert_eq!(
        ledger.compare(&sums(&view, Envelope::Upsert, &rows(&["3"]))),
        None
    );
}

#[test]
fn a_bucket_with_a_key_in_doubt_differs_from_an_empty_one() {
    let view = view(&[("id", T::Int32)]);
    let counted = |time, diff| Version::new(time, State::Counted { diff, ordinal: 0 });
    for (envelope, versions, is_empty) in [
        (
            Envelope::Upsert,
            vec![Version::new(1, State::Deleted)],
            true,
        ),
        (
            Envelope::Upsert,
            vec![Version::new(1, State::InFlight)],
            false,
        ),
        (
            Envelope::Upsert,
            vec![Version::new(1, State::Rejected)],
            false,
        ),
        (Envelope::Diff, vec![counted(1, 2), counted(7, -2)], true),
        (Envelope::Diff, vec![counted(8, 2), counted(9, -2)], false),
        (Envelope::Diff, vec![counted(1, -1)], false),
    ] {
        let mut codec = BucketCodec::new(&view, &Layout::of(&view, envelope), 1, BUCKETS);
        let (_, sum) = codec.sum(&[0], &versions, 8).unwrap();
        assert_eq!(sum == Sum::default(), is_empty, "{versions:?}");
    }
}

#[test]
fn rows_that_differ_only_in_delimiters_have_different_digests() {
    let texts = [
        "", ",", "\"", "\"\"", "\\", "\",\"", "a", "a,", ",a", "{", "{,{", ")", " ",
    ];
    let values: Vec<_> = texts.map(Some).into_iter().chain([None]).collect();
    for ty in [T::Text, other("name")] {
        let mut hasher = RecordHasher::new("");
        let mut seen = BTreeMap::new();
        for pair in values
            .iter()
            .flat_map(|a| values.iter().map(move |b| [a, b]))
        {
            for value in pair {
                hasher.push_text(value.map(str::as_bytes), &ty);
            }
            assert_eq!(seen.insert(hasher.finish(), pair), None, "{pair:?}");
        }
    }
}

/// Generates rows from only two distinct values, so that duplicate rows and swapped values are
/// common.
fn rows() -> impl Strategy<Value = Vec<Vec<Option<&'static str>>>> {
    let value = prop::sample::select(vec![None, Some("")]);
    prop::collection::vec(prop::collection::vec(value, 2), 0..4)
}

proptest! {
    #[test]
    fn sums_are_equal_only_for_equal_rows(mut a in rows(), mut b in rows()) {
        let view = view(&[("k", T::Text), ("a", T::Text)]);
        for envelope in [Envelope::Upsert, Envelope::Diff] {
            let total = |rows| {
                let mut total = Sum::default();
                sums(&view, envelope, rows).buckets.into_iter().for_each(|sum| total += sum);
                total
            };
            let is_equal = total(&a) == total(&b);
            a.sort();
            b.sort();
            prop_assert_eq!(is_equal, a == b);
        }
    }
}

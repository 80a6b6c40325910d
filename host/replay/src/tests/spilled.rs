//! The rows of a large repair leave the memory while the view is read.

use super::*;

#[test]
fn rows_that_were_taken_are_outdated_if_their_keys_change_afterwards() {
    let view = view(TYPES);
    let key_column = &view.columns[0].name;
    let wrong = |key: i64| {
        let key = [(key_column.clone(), Some(key.to_string()))];
        wrong_row("s", &view, key.into()).unwrap()
    };
    let mut replay = replay(Envelope::Upsert, 100, (0..=300).map(wrong).collect());
    replay.ignores_timestamps = true;
    let decoder = decoder_for(TYPES, Envelope::Upsert);
    replay.accept(&decoder, &progress(98)).unwrap();
    let wide = "x".repeat(10_000);
    let mut taken = Vec::new();
    for key in 0..300 {
        replay.accept(&decoder, &change(98, key, &wide)).unwrap();
        taken.extend(replay.take_rows());
    }
    replay.accept(&decoder, &change(99, 7, "new")).unwrap();
    let replayed = replay.finish().unwrap();

    assert_eq!(taken.len(), 2);
    assert_eq!(Vec::from_iter(&replayed.outdated), [&wrong(7).key]);
    let rest = written(&replayed);
    assert!(rest.contains(&(99, Op::Put, 7, Some("new".into()))));
    assert!(rest.contains(&(99, Op::Delete, 300, None)));
    let chunks = taken.iter().chain(replayed.rows.iter().map(|rows| &**rows));
    let ordinals = chunks.flat_map(|rows| rows.ordinals.iter().copied());
    assert!(ordinals.eq(0..302));
    assert!(
        taken
            .iter()
            .all(|rows| rows.timestamps.iter().all(|time| *time == 99))
    );
}

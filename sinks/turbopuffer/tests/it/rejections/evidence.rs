//! What it takes to blame a row, and what happens if its old document cannot be hidden.

use mz_sink_guest::{HttpError, Request};

use super::*;

fn has_live_rows(request: &Request) -> bool {
    let deleted = &body(request)["upsert_columns"]["deleted"];
    deleted
        .as_array()
        .is_some_and(|values| values.contains(&json!(false)))
}

fn is_probe(request: &Request) -> bool {
    body(request)["upsert_columns"]["title"] == json!(["probe"])
}

fn deletes(rows: u32) -> ChunkBatch {
    let mut batch = puts(rows);
    let columns = batch.chunks[0].columns().to_vec();
    batch.chunks = vec![chunk(0, columns, rows, &Vec::from_iter(0..rows))];
    batch
}

#[test]
fn a_server_that_accepts_only_tombstones_stops_the_sink_and_no_document_is_hidden() {
    for world in worlds() {
        world.write(as_snapshot(rows_at(60, &["a"; 60]))).unwrap();
        let before = world.active();
        for (mut batch, mut accepted) in [
            (rows_at(70, &["b"]), 0),
            (rows_at(70, &["b"; 60]), 0),
            (as_snapshot(rows_at(70, &["b"; 60])), 1),
        ] {
            world.intercept(move |_, request| {
                let is_over_quota = has_live_rows(request) && {
                    accepted -= 1;
                    accepted < 0
                };
                is_over_quota.then(|| raw(400, "over quota.", &[]))
            });
            let failure = permanent(world.run(&mut batch));
            let end = format!("over quota”. {FIX_THE_CAUSE}");
            assert!(failure.text().ends_with(&end), "{failure}");
            assert_eq!((rejected(&batch), world.active()), (vec![], before.clone()));
        }
    }
}

#[test]
fn a_long_run_of_rejections_stops_the_sink_although_probes_pass() {
    let world = World::new(json!({}));
    world.write(as_snapshot(rows_at(60, &["a"; 60]))).unwrap();
    let before = world.active();
    reject_value(&world, "CANARY");
    let after_one_request = [&["a"; 10][..], &["CANARY"; 33]].concat();
    for mut batch in [
        rows_at(70, &["CANARY"; 33]),
        as_snapshot(rows_at(70, &after_one_request)),
    ] {
        let failure = permanent(world.run(&mut batch));
        assert_eq!(failure.code, "all-rows-rejected");
        assert!(failure.text().contains("33 consecutive rows"), "{failure}");
        assert!(failure.text().contains(". Run `mz-wasm-sink dlq show`"));
        assert!(!failure.text().contains("CANARY"));
        assert_eq!(
            (batch.server_messages.len(), world.active()),
            (1, before.clone())
        );
    }
}

#[test]
fn a_run_is_blamed_if_it_is_short_or_a_live_row_is_accepted_after_it() {
    let long = [&["CANARY"; 40][..], &["b"]].concat();
    for (values, bad) in [(&["CANARY"; 32][..], 32), (&long, 40)] {
        let world = World::new(json!({}));
        world.write(as_snapshot(rows_at(60, &["a"; 41]))).unwrap();
        reject_value(&world, "CANARY");
        let mut batch = rows_at(70, values);
        world.run(&mut batch).unwrap();
        let hidden = world
            .active()
            .into_iter()
            .filter(|document| document["deleted"] == true);
        assert_eq!((batch.rejected.len(), hidden.count()), (bad, bad));
    }
}

#[test]
fn a_view_whose_only_row_is_bad_is_loaded() {
    let world = World::new(json!({}));
    reject_value(&world, "CANARY");
    let mut batch = as_snapshot(rows_at(60, &["CANARY"]));
    world.run(&mut batch).unwrap();
    assert_eq!((rejected(&batch), titles(&world)), (vec![0], json!([])));
}

#[test]
fn readers_never_see_a_probe_even_if_it_arrives_late() {
    let world = World::new(json!({}));
    world.write(snapshot(1)).unwrap();
    reject_value(&world, "CANARY");
    let late = std::rc::Rc::new(std::cell::Cell::new(None));
    let delayed = late.clone();
    world.intercept(move |_, request| {
        (is_probe(request) && has_live_rows(request)).then(|| {
            delayed.set(Some(request.clone()));
            Err(HttpError::MaybeSent("timeout".into()))
        })
    });
    let result = world.write(rows_at(95, &["CANARY"]));
    assert!(matches!(result, Err(Error::Retryable(_))));
    assert_eq!(world.deliver(&late.take().unwrap()).unwrap().status, 200);
    let live = world
        .active()
        .into_iter()
        .filter(|document| document["deleted"] == false);
    assert_eq!(live.count(), 1);
}

#[test]
fn a_rejected_tombstone_stops_the_sink_unless_its_key_certainly_has_no_document() {
    let too_long = "x".repeat(5000);
    for (lookup_fails, outcome) in [
        (false, "readers still see"),
        (true, "readers may still see"),
    ] {
        // A delete, a row that the server rejects, and one that the sink rejects.
        for mut batch in [deletes(1), rows_at(70, &["b"]), rows_at(70, &[&too_long])] {
            let world = World::new(json!({"filterable": ["title"]}));
            world.write(as_snapshot(rows_at(60, &["a"]))).unwrap();
            world.intercept(move |_, request| {
                let body = body(request);
                let is_lookup = body["filters"][1][0] == json!(["id", "Eq", 1]);
                (body["upsert_columns"]["id"] == json!([1]) || (lookup_fails && is_lookup))
                    .then(|| raw(400, "CANARY", &[]))
            });
            let failure = permanent(world.run(&mut batch));
            assert_eq!(failure.code, "tombstone-rejected");
            assert!(failure.text().contains(outcome), "{failure}");
            assert!(!failure.text().contains("CANARY"));
            assert_eq!((rejected(&batch), titles(&world)), (vec![0], json!(["a"])));
        }
    }
}

#[test]
fn a_run_of_more_than_a_thousand_rejections_does_not_wait_for_an_accepted_row() {
    let world = World::new(json!({}));
    world.write(snapshot(1)).unwrap();
    world.intercept(|_, request| {
        let is_rejected = body(request)["upsert_columns"]["title"][0] == "CANARY";
        is_rejected.then(|| raw(400, "", &[]))
    });
    let values = [&["CANARY"; 1100][..], &["b"]].concat();
    let failure = permanent(world.write(rows_at(95, &values)));
    assert_eq!(failure.code, "all-rows-rejected");
    assert_eq!(titles(&world), json!(["x"]));
}

#[test]
fn an_embeddings_service_that_begins_to_reject_every_text_makes_no_dead_letters() {
    let world = World::embedding(SERVICE);
    let mut requests = 0..;
    world.intercept(move |_, request| {
        (request.url == SERVICE && requests.next()? > 0).then(|| raw(400, "over quota", &[]))
    });
    let mut batch = snapshot(8);
    assert_eq!(permanent(world.run(&mut batch)).code, "embeddings-refused");
    assert_eq!(batch.rejected, []);
}

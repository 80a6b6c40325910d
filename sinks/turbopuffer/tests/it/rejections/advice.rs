//! What errors show of the server's message, and what they advise.

use mz_sink_guest::ReadBack;

use super::*;

#[test]
fn a_400_for_every_write_is_not_reported_as_a_schema_conflict() {
    for includes_control in [false, true] {
        let world = World::new(json!({}));
        world.write(snapshot(1)).unwrap();
        world.intercept(move |_, request| {
            let is_spared = request.url.ends_with("/query")
                || (request.url.ends_with("-control") && !includes_control);
            (!is_spared).then(|| answer(400, json!({"error": "billing is overdue"})))
        });
        let failure = permanent(world.write(rows_at(95, &["a"])));
        assert_eq!(failure.code, "refused");
        let end = format!("billing is overdue”. {FIX_THE_CAUSE}");
        assert!(failure.text().ends_with(&end), "{failure}");
    }
}

#[test]
fn an_unexpected_status_for_rows_is_explained_by_a_probe() {
    let billing = "Check the account's billing, and try again";
    for (status, advice) in [(402, billing), (451, FIX_THE_CAUSE)] {
        for world in worlds() {
            world.write(snapshot(1)).unwrap();
            world.intercept(move |_, request| {
                let body = body(request);
                let columns = body.get("upsert_columns").or(body.get("patch_columns"))?;
                Some(raw(
                    status,
                    &format!("no {}", columns["title"][0].as_str()?),
                    &[],
                ))
            });
            let failure = permanent(world.write(rows_at(95, &["CANARY"])));
            let end = format!(": “no probe”. {advice}");
            assert!(failure.text().ends_with(&end), "{failure}");
        }
    }
}

#[test]
fn errors_of_queries_with_keys_omit_the_servers_message() {
    for status in [400, 403, 422, 500] {
        let world = World::embedding("turbopuffer");
        let mut sink = world.run(&mut snapshot(3)).unwrap();
        let cursor = sink.rows(0, None, 2).unwrap().next;
        world.intercept(move |_, request| {
            (body(request)["filters"][0] == "And").then(|| raw(status, "CANARY", &[]))
        });
        let paged = sink.rows(0, cursor.as_deref(), 2).map(drop).unwrap_err();
        assert!(!paged.to_string().contains("CANARY"), "{paged}");
        // This looks for embeddings to reuse.
        let written = world.write(rows_at(95, &["a"]));
        assert!(!format!("{written:?}").contains("CANARY"), "{written:?}");
    }
}

#[test]
fn a_rejected_page_is_too_large_unless_it_has_one_row() {
    for (status, code) in [(400, "refused"), (413, "request-too-large")] {
        let world = World::new(json!({}));
        let mut sink = world.run(&mut snapshot(3)).unwrap();
        world.intercept(move |_, _| Some(raw(status, "too much", &[])));
        assert_eq!(permanent(sink.rows(0, None, 2)).code, "page-too-large");
        let failure = permanent(sink.rows(0, None, 1));
        assert_eq!(failure.code, code);
        assert!(!failure.text().contains("max_request_bytes"), "{failure}");
    }
}

#[test]
fn advice_is_a_sentence_of_its_own() {
    for (status, advice) in [
        (401, "Check the secret that holds the API key"),
        (
            403,
            "The API key needs the read permission; use a key that has it",
        ),
    ] {
        for text in ["denied", "denied."] {
            let host = FakeHost::default();
            host.answers(raw(status, text, &[]));
            let failure = permanent(open(&host, json!({}), vec![titled()]));
            let end = format!(": “denied”. {advice}");
            assert!(failure.text().ends_with(&end), "{failure}");
        }
    }
}

#[test]
fn a_wrong_path_and_a_rejected_encryption_key_name_their_settings() {
    let mut world = World::new(json!({}));
    world.settings["base_url"] = json!(format!("{}/v2", world.server.url()));
    let context = mz_sink_guest::Context {
        sink_id: "sink-1".into(),
        config: config(world.settings.clone()),
        views: vec![titled()],
    };
    let failure = permanent(turbopuffer_sink::Turbopuffer::open(&world, context).map(drop));
    assert!(failure.text().contains(". Check `base_url`"), "{failure}");

    let world = World::new(json!({"encryption": {"key_name": "bad"}}));
    let failure = permanent(world.write(snapshot(1)));
    assert!(
        failure.text().contains("check `encryption.key_name`"),
        "{failure}"
    );
}

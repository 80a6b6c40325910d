//! A changed schema reaches the namespaces that get no writes.

use mz_sink_guest::HttpError;

use super::*;

/// With one request in flight, a page has 32.
const TENANTS: usize = 40;

/// A loaded sink whose settings have since made `title` filterable.
fn changed(rows: &[impl AsRef<str>]) -> World {
    let mut world = world();
    world.settings["requests_in_flight"] = json!(1);
    world.write(as_snapshot(chunked(60, rows, 100))).unwrap();
    world.settings["filterable"] = json!(["title"]);
    world
}

fn many() -> World {
    changed(&Vec::from_iter(
        (0..TENANTS).map(|tenant| format!("{tenant} 1 x")),
    ))
}

/// The number of namespaces that accept a filter on `title`.
fn filterable(world: &World) -> usize {
    let query = json!({"filters": ["title", "Eq", "x"], "limit": 1});
    let accepts = |name: &&String| {
        let path = format!("/v2/namespaces/{name}/query");
        world.call("POST", &path, &query)["rows"].is_array()
    };
    world.namespaces().iter().filter(accepts).count()
}

fn warnings(world: &World) -> String {
    let (mut sink, _) = world.open(world.view.clone());
    world.warnings(&mut sink).concat()
}

fn maintain(world: &World) -> Result<(), Error> {
    world.open(world.view.clone()).0.maintain(100)
}

fn is_declaration(request: &mz_sink_guest::Request) -> bool {
    body(request)["schema"]["title"].is_object() && !has_rows(request)
}

#[test]
fn each_commit_updates_a_page_of_tenants_and_check_warns_until_the_last() {
    let world = many();
    for updated in [32, TENANTS] {
        assert!(warnings(&world).contains("has not reached every namespace"));
        world.write(at(70, &[])).unwrap();
        assert_eq!(filterable(&world), updated);
    }
    assert_eq!(warnings(&world), "");
    world.intercept(|_, request| is_declaration(request).then(|| panic!("declared again")));
    world.run(&mut at(80, &[])).unwrap().maintain(100).unwrap();
}

#[test]
fn an_interrupted_update_continues_after_the_last_tenant_that_it_recorded() {
    let world = many();
    let mut declared = 0;
    world.intercept(move |_, request| {
        declared += usize::from(is_declaration(request));
        (declared > 35).then(|| Err(HttpError::Denied("killed".into())))
    });
    maintain(&world).unwrap_err();
    let urls = record(&world);
    maintain(&world).unwrap();
    let of_tenants = urls
        .take()
        .into_iter()
        .filter(|url| url.contains(&world.active_name()));
    assert_eq!((of_tenants.count(), filterable(&world)), (8, TENANTS));
}

#[test]
fn a_setting_that_is_changed_back_before_any_commit_is_applied_again() {
    let mut world = changed(&["a 1 x", "b 1 x"]);
    maintain(&world).unwrap();
    world.settings["filterable"] = json!([]);
    world.crash_after(1);
    world.write(at(70, &["a 2 x"])).unwrap_err();
    world.intercept(|_, _| None);
    assert_eq!(filterable(&world), 1);
    world.settings["filterable"] = json!(["title"]);
    maintain(&world).unwrap();
    assert_eq!(filterable(&world), 2);
}

#[test]
fn what_a_stale_worker_declares_is_corrected() {
    let mut world = changed(&["a 1 x", "b 1 x"]);
    maintain(&world).unwrap();
    let settings = world.settings.clone();
    world.settings["filterable"] = json!([]);
    let newer = settings.clone();
    let mut has_run = false;
    world.intercept(move |world, request| {
        if is_declaration(request) && !std::mem::replace(&mut has_run, true) {
            let context = mz_sink_guest::Context {
                sink_id: "sink-1".into(),
                config: config(newer.clone()),
                views: vec![world.view.clone()],
            };
            let (mut sink, _) = turbopuffer_sink::Turbopuffer::open(world, context).unwrap();
            sink.maintain(100).unwrap();
        }
        None
    });
    maintain(&world).unwrap();
    assert_eq!(filterable(&world), 0);
    world.settings = settings;
    maintain(&world).unwrap();
    assert_eq!(filterable(&world), 2);
}

#[test]
fn a_tenant_that_rejects_the_schema_is_reported_and_holds_no_other_back() {
    let long = format!("b 1 {}", "x".repeat(5000));
    let world = changed(&["a 1 x", &long, "c 1 x"]);
    maintain(&world).unwrap();
    assert_eq!(filterable(&world), 2);
    assert!(warnings(&world).contains("1 namespaces of `v` rejected"));
}

#[test]
fn a_namespace_that_rejects_the_schema_still_gets_its_changes() {
    let long = format!("b 1 {}", "x".repeat(5000));
    for mut world in [world(), routed(World::embedding(SERVICE))] {
        world.write(load(&["a 1 x", &long])).unwrap();
        world.settings["filterable"] = json!(["title"]);
        let mut batch = at(70, &["a 2 y", "b 2 y", "b 3 z"]);
        world.run(&mut batch).unwrap();
        assert_eq!(batch.rejected, []);
        assert_eq!(
            ["a", "b"].map(|tenant| titles(&world, tenant).len()),
            [2, 3]
        );
        assert_eq!(filterable(&world), 1);
        assert!(warnings(&world).contains("1 namespaces of `v` rejected"));
    }
}

#[test]
fn a_single_namespace_is_updated_without_a_write_of_rows() {
    let mut world = World::new(json!({}));
    world.write(snapshot(1)).unwrap();
    assert_eq!(warnings(&world), "");
    world.settings["filterable"] = json!(["title"]);
    assert!(warnings(&world).contains("has not reached"));
    maintain(&world).unwrap();
    assert_eq!((filterable(&world), &*warnings(&world)), (1, ""));
}

//! The comparison and the process handling that the other tests rely on.

use e2e::differences;

fn row(id: &str, name: Option<&str>) -> Vec<Option<String>> {
    vec![Some(id.into()), name.map(Into::into)]
}

#[test]
fn the_proof_sees_what_is_missing_wrong_or_too_much() {
    let columns = ["id".to_owned(), "name".to_owned()];
    let document = |id: u64, name: Option<&str>| serde_json::json!({"id": id, "name": name});
    let rows = [row("1", Some("a")), row("2", None)];
    let right = [document(2, None), document(1, Some("a"))];
    assert!(differences(&columns, &rows, &right).is_empty());
    assert_eq!(differences(&columns, &rows, &right[..1]).len(), 1);
    assert_eq!(differences(&columns, &rows[..1], &right).len(), 1);
    let wrong = [document(1, Some("b")), document(2, None)];
    assert_eq!(differences(&columns, &rows, &wrong).len(), 2);
}

#[tokio::test]
async fn a_process_outlives_the_thread_that_started_it() {
    let folder = e2e::folder().unwrap();
    let path = folder.path().to_owned();
    let start = move || e2e::Host::start_with(&["--version".as_ref()], &path).unwrap();
    let host = std::thread::spawn(start).join().unwrap();
    host.end(e2e::PATIENCE).await.unwrap().assert_clean();
}

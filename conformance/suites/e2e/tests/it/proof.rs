//! The comparison that the other tests rely on.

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

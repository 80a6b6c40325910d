use std::cell::RefCell;

use mz_sink_guest::testing::JsonBatch;

use super::*;

#[test]
fn rows_are_written_by_key_and_the_checkpoint_last() {
    let changes = RefCell::new(Vec::new());
    let store = |request: Request| {
        let status = if request.method == "GET" { 404 } else { 204 };
        if request.method == "PATCH" {
            changes
                .borrow_mut()
                .push(String::from_utf8(request.body).unwrap());
        }
        Ok(Response {
            status,
            headers: vec![],
            body: vec![],
        })
    };
    let id = Column {
        name: "id".into(),
        ty: ColumnType::Int32,
        nullable: false,
    };
    let context = Context {
        sink_id: "test".into(),
        config: Config {
            url: "http://kv".into(),
            store: "s".into(),
        },
        views: vec![View {
            name: "orders".into(),
            columns: vec![id],
            key: vec![0],
        }],
    };
    let (mut sink, checkpoint) = Kv::open(store, context).unwrap();
    assert_eq!(checkpoint, None);

    let rows = r#"[
        {"i": 0, "view": 0, "ts": 1, "ord": 0, "op": "put", "n": 1, "row": {"id": 7}},
        {"i": 1, "view": 0, "ts": 1, "ord": 1, "op": "delete", "n": 1, "row": {"id": 8}}
    ]"#;
    sink.write(&mut JsonBatch::new([rows]), None, "next")
        .unwrap();
    let expected = [
        r#"{"set":{"orders/[\"7\"]":{"id": 7},"orders/[\"8\"]":null}}"#,
        r#"{"set":{"checkpoint":"next"}}"#,
    ];
    assert_eq!(*changes.borrow(), expected);
}

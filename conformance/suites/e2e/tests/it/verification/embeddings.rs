//! A repair computes its embeddings before it pauses delivery.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};

use axum::http::StatusCode;
use axum::{Json, Router};

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn delivery_continues_while_a_repair_waits_for_the_embeddings_service() {
    static IS_THROTTLING: AtomicBool = AtomicBool::new(false);
    static THROTTLED: AtomicUsize = AtomicUsize::new(0);
    static EMBEDDED: AtomicUsize = AtomicUsize::new(0);
    let embed = async |Json(request): Json<Value>| {
        if IS_THROTTLING.load(Relaxed) {
            THROTTLED.fetch_add(1, Relaxed);
            return Err(StatusCode::TOO_MANY_REQUESTS);
        }
        let texts = request["input"].as_array().unwrap().len();
        EMBEDDED.fetch_add(texts, Relaxed);
        Ok(Json(
            json!({ "data": vec![json!({ "embedding": [1, 0] }); texts] }),
        ))
    };
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(axum::serve(listener, Router::new().fallback(embed)).into_future());

    let mut fixture = Fixture::without_history().await;
    fixture.edit_config(|config| {
        edited(&config, "http = [", &format!("http = ['{url}', "))
            + &format!(
                "\n[[sink.transforms]]\nattribute = 'meaning'\nsources = ['v']\n\
                 endpoint = '{url}'\nmodel = 'any'\ndimensions = 2\n"
            )
    });
    for command in ["resnapshot --yes", "run --once"] {
        ended(&fixture.world, command).await.assert(0, &[]);
    }
    let world = &fixture.world;
    fixture.namespace = world.target.committed().await.unwrap().unwrap().namespace;
    let mut host = start(world, &format!("run {REPAIRS}"));
    host.until_logged(MATCHES).await;

    IS_THROTTLING.store(true, Relaxed);
    fixture
        .write(json!({ "patch_rows": [{ "id": "2", "k": 7 }] }))
        .await;
    host.until_logged("verification: repaired 1 row").await;
    assert_eq!(THROTTLED.load(Relaxed), 0);

    fixture.tamper().await;
    host.until("a throttled request", async |_| THROTTLED.load(Relaxed) > 0)
        .await;
    world.sql(&["DELETE FROM t WHERE k = 3"]).await.unwrap();
    host.until("the delivered change", async |_| {
        fixture.values().await == ["tampered", "two"]
    })
    .await;
    IS_THROTTLING.store(false, Relaxed);
    host.until("a second repair", async |host| {
        host.output().matches("verification: repaired").count() == 2
    })
    .await;
    assert_eq!(fixture.values().await, ["one", "two"]);
    assert_eq!(EMBEDDED.load(Relaxed), 4);
}

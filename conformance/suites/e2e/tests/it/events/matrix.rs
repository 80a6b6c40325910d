//! The Matrix sink, an example in Python.

use e2e::{API_KEY, edited};
use event_receiver::Fault;
use serde_json::{Value, json};

use super::{CHECKPOINT, Events, stopped};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn a_chat_message_that_comes_again_has_the_same_transaction_id() {
    let events = Events::start("matrix").await;
    events.insert(0).await;
    let url = events.receiver.url();
    let settings = format!("server = \"{url}\"\nroom = \"!room:example\"");
    let config = events.config("", CHECKPOINT);
    let config = edited(&config, &format!("url = \"{url}/hook\""), &settings);
    let config = edited(&config, "turbopuffer_api_key", "matrix_token");
    let mut host = events.host(&config);
    events.committed(&mut host).await;
    events.receiver.order([Fault::LoseAnswer]);
    events.insert(1).await;
    let comes_again = |_: &_| events.receiver.received().len() == 2;
    events.until(&mut host, "a repeat", comes_again).await;
    stopped(host).await;

    let [first, again] = &events.receiver.received()[..] else {
        panic!("there are other messages")
    };
    assert_eq!((&again.path, &again.body), (&first.path, &first.body));
    let (room, id) = first.path.rsplit_once('/').unwrap();
    assert_eq!(
        room,
        "/_matrix/client/v3/rooms/%21room%3Aexample/send/m.room.message"
    );
    assert_eq!(id.len(), 64);
    assert_eq!(first.header("authorization"), format!("Bearer {API_KEY}"));
    let message: Value = serde_json::from_slice(&first.body).unwrap();
    assert_eq!(
        message,
        json!({ "msgtype": "m.text", "body": "k: 1, v: v1" })
    );
}

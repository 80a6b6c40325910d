//! What an exchange charges to the memory budget.

use super::*;

/// The connection may let go of a request a little after its response has come.
async fn is_given_back(budget: &Budget) {
    let given_back = async {
        while budget.held() > 0 {
            tokio::task::yield_now().await;
        }
    };
    let in_time = tokio::time::timeout(Duration::from_secs(10), given_back).await;
    in_time.expect("some memory is never given back");
}

#[tokio::test]
async fn a_request_and_its_answer_are_held_until_they_are_dropped() {
    let url = server(Some(b"echo")).await;
    let budget = budget();
    let mut request = get(&url);
    request.method = "POST".into();
    request.body = vec![b'x'; 500];
    let exchange = client(&url).start(request, &budget).ok().unwrap();
    assert!(budget.held() > 500);
    let response = exchange.wait().await.ok().unwrap();
    assert!(response.body.len() > 500 && budget.held() >= response.body.len());
    drop(response);
    is_given_back(&budget).await;
}

#[tokio::test]
async fn headers_that_nobody_has_asked_for_yet_are_held_too() {
    let url = server(Some(
        b"HTTP/1.1 200 OK\r\nx-long: aaaaaaaaaaaaaaaaaaaaaaaaaaaa\r\ncontent-length: 0\r\n\r\n",
    ))
    .await;
    let budget = budget();
    let exchange = client(&url).start(get(&url), &budget).ok().unwrap();
    let response = exchange.wait().await.ok().unwrap();
    let permit = response.headers.into_parts().1;
    drop(response.body);
    while budget.held() >= 1000 {
        tokio::task::yield_now().await;
    }
    assert!(budget.held() >= 66, "{}", budget.held());
    drop(permit);
    is_given_back(&budget).await;
}

#[tokio::test]
async fn an_answer_is_taken_only_as_far_as_the_budget_goes() {
    let url = server(Some(b"echo")).await;
    let budget = Budget::new(20 << 10, Default::default());
    let mut request = get(&url);
    request.headers = vec![("x".into(), "y".repeat(500))];
    let client = client(&url);
    // What an exchange takes besides leaves too little for the answer.
    let rest = budget.take(3 << 10).unwrap();
    match client.start(request, &budget).ok().unwrap().wait().await {
        Err(HttpError::Limit(met)) => assert_eq!(met.limit, Limit::HostMemory),
        other => panic!("{:?}", other.err()),
    }
    drop(rest);
    is_given_back(&budget).await;
}

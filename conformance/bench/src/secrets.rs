//! Measures what it costs to look for secrets in answers.

use std::convert::Infallible;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use http_body_util::Full;
use hyper::Response;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use mz_sink_http::{
    Binding, HttpClient, HttpGrant, HttpOptions, HttpPolicy, Mask, Request, Secret,
};
use mz_sink_sandbox::budget::Budget;
use tokio::net::TcpListener;

const KEY: &str = "tpuf_4cVt0mXhJ7p2sKqLw9ZrYb8NfE6dGa1U";

/// One row of an answer.
const ROW: &str =
    r#"{"id":1234,"name":"Jane \"J\" Doe","url":"https://example.com/a%20b?c=d&e=f","v":0.12345},"#;

/// What a target answers to a write.
const ANSWER: &str = r#"{"status":"OK","message":"upserted","rows_affected":1000,"billing":{"billable_logical_bytes_written":123456}}"#;

#[derive(clap::Args)]
pub struct Arguments {
    /// Megabytes of text to search.
    #[arg(long, default_value_t = 1000)]
    megabytes: usize,
    /// Requests in each round.
    #[arg(long, default_value_t = 5000)]
    requests: usize,
    /// Rounds with and without a secret, taking turns; the median counts.
    #[arg(long, default_value_t = 9)]
    rounds: usize,
    /// Bytes of each request.
    #[arg(long, default_value_t = 100_000)]
    body: usize,
}

pub async fn measure(arguments: &Arguments) -> anyhow::Result<()> {
    let mask = Mask::new([("{{secret:key}}".to_owned(), KEY)])?;
    let text = ROW.repeat((1 << 20) / ROW.len());
    let started = Instant::now();
    let mut passed = 0;
    for _ in 0..arguments.megabytes {
        let mut search = mask.search(text.as_bytes());
        let Ok(_) = search.step(usize::MAX, |_| Ok::<_, Infallible>(()));
        passed += search.rest().len();
    }
    let rate = passed as f64 / 1e6 / started.elapsed().as_secs_f64();
    println!("answers of JSON are searched with {rate:.0} MB/s");

    let url = serve().await?;
    let with = client(&url, true)?;
    let without = client(&url, false)?;
    let mut times = [Vec::new(), Vec::new()];
    for _ in 0..arguments.rounds {
        for (client, times) in [&without, &with].into_iter().zip(&mut times) {
            times.push(round(client, &url, arguments).await?.as_secs_f64());
        }
    }
    let [without, with] = times.map(|times| crate::median_of(times, |seconds| *seconds));
    let each = |seconds: f64| seconds * 1e6 / arguments.requests as f64;
    println!(
        "a request of {} bytes takes {:.0} µs without a secret and {:.0} µs with one: {:+.1} %",
        arguments.body,
        each(without),
        each(with),
        (with / without - 1.0) * 100.0
    );
    Ok(())
}

/// A server that answers as a target does.
async fn serve() -> anyhow::Result<String> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
    let url = format!("http://{}", listener.local_addr()?);
    tokio::spawn(async move {
        while let Ok((socket, _)) = listener.accept().await {
            tokio::spawn(async move {
                let service = service_fn(async |request: hyper::Request<hyper::body::Incoming>| {
                    let _ = http_body_util::BodyExt::collect(request).await;
                    let answer = Response::builder().header("content-type", "application/json");
                    answer.body(Full::new(Bytes::from_static(ANSWER.as_bytes())))
                });
                // The client ends the connection.
                let _ = http1::Builder::new()
                    .serve_connection(TokioIo::new(socket), service)
                    .await;
            });
        }
    });
    Ok(url)
}

fn client(url: &str, has_secret: bool) -> anyhow::Result<HttpClient> {
    let binding = Binding::bearer(vec![url.to_owned()]);
    let secret = Secret::new("key".into(), KEY.into(), &binding)?;
    Ok(HttpClient::new(HttpOptions {
        policy: HttpPolicy::parse(&[HttpGrant::to(url)], &[])?,
        secrets: has_secret.then_some(secret).into_iter().collect(),
        ..HttpOptions::default()
    })?)
}

async fn round(client: &HttpClient, url: &str, arguments: &Arguments) -> anyhow::Result<Duration> {
    let budget = Budget::new(1 << 30, Arc::default());
    let started = Instant::now();
    for _ in 0..arguments.requests {
        let request = Request {
            method: "POST".into(),
            url: url.to_owned(),
            headers: vec![("authorization".into(), "Bearer of nothing".into())],
            body: vec![b'x'; arguments.body],
            timeout_ms: None,
        };
        let exchange = client.start(request, &budget);
        let answer = exchange
            .map_err(|error| anyhow::anyhow!("{error:?}"))?
            .wait()
            .await;
        answer.map_err(|error| anyhow::anyhow!("{error:?}"))?;
    }
    Ok(started.elapsed())
}

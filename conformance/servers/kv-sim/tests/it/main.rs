//! Tests the store over HTTP, as a sink uses it.

mod binary;
mod changes;
mod faults;
mod reads;

use kv_sim::{Options, Server};
use reqwest::{Client, Method, RequestBuilder};

/// A server and a client for it.
struct World {
    server: Server,
    client: Client,
}

/// A response.
#[derive(Debug, PartialEq, Eq)]
struct Answer {
    status: u16,
    tag: Option<String>,
    body: String,
}

impl World {
    async fn start() -> Self {
        Self::with(Options::default()).await
    }

    async fn with(options: Options) -> Self {
        // reqwest is built without a TLS provider, so this sets one. It fails if there is one
        // already.
        let _ = mz_sink_connect::tls::crypto_provider().install_default();
        Self {
            server: Server::start(options).await.expect("a free port"),
            client: Client::new(),
        }
    }

    fn request(&self, method: &str, path: &str) -> RequestBuilder {
        let method = Method::from_bytes(method.as_bytes()).expect("a method");
        let url = format!("{}{path}", self.server.url());
        self.client.request(method, url)
    }

    async fn get(&self, path: &str) -> Answer {
        answer(self.request("GET", path)).await.expect("an answer")
    }

    /// Changes the store `s`. Without a tag, the store must be new.
    async fn change(&self, tag: Option<&str>, body: &str) -> Answer {
        answer(self.changing(tag, body)).await.expect("an answer")
    }

    fn changing(&self, tag: Option<&str>, body: &str) -> RequestBuilder {
        let request = self.request("PATCH", "/stores/s").body(body.to_owned());
        match tag {
            Some(tag) => request.header("if-match", tag),
            None => request.header("if-none-match", "*"),
        }
    }
}

async fn answer(request: RequestBuilder) -> reqwest::Result<Answer> {
    let response = request.send().await?;
    let tag = response.headers().get("etag");
    Ok(Answer {
        status: response.status().as_u16(),
        tag: tag.map(|tag| tag.to_str().expect("ASCII").to_owned()),
        body: response.text().await?,
    })
}

fn done(tag: &str) -> Answer {
    Answer {
        status: 204,
        tag: Some(tag.into()),
        body: String::new(),
    }
}

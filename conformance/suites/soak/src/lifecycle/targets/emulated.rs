//! An emulated HTTP service whose backup is the list of its requests.

use std::ops::Deref;

use anyhow::{Result, ensure};
use emulator::RecordedRequest;
use serde_json::Value;

use super::{Edit, Gate, Sink};
use crate::lifecycle::row::{RENAMED, SIZE_LIMIT, VALUE};

pub struct Emulated<S> {
    server: S,
    pub gate: Gate,
    client: reqwest::Client,
    backup: Vec<RecordedRequest>,
}

impl<S: Deref<Target = emulator::Server>> Emulated<S> {
    pub async fn new(server: S) -> Result<Self> {
        // reqwest is built without a TLS provider. This fails if there is one already.
        let _ = mz_sink_connect::tls::crypto_provider().install_default();
        server.start_recording();
        Ok(Self {
            gate: Gate::start(address(&server)?).await?,
            server,
            client: reqwest::Client::builder()
                .tls_certs_only([])
                .no_proxy()
                .build()?,
            backup: Vec::new(),
        })
    }

    /// The settings that both search sinks have.
    pub fn config(&self, component: &str, sink: &Sink) -> String {
        let mut config = format!(
            "component.file = 'builtin:{component}'\ngrants.http = ['http://{}']\n",
            self.gate.address(sink)
        );
        if sink.rejects_bad_rows {
            config += &format!("sink.max_request_bytes = {SIZE_LIMIT}\n");
        }
        if sink.has(Edit::Setting) {
            config += &format!("sink.rename.{VALUE} = '{RENAMED}'\n");
        }
        config
    }

    /// Returns `Null` for something that does not exist.
    pub async fn request(&self, method: &str, path: &str, body: &Value) -> Result<Value> {
        let url = format!("{}{path}", self.server.url());
        let request = self.client.request(method.parse()?, url).json(body);
        let response = request.send().await?;
        let status = response.status();
        if status == 404 {
            return Ok(Value::Null);
        }
        let body = response.json().await?;
        ensure!(status.is_success(), "{method} {path} failed\n{body}");
        Ok(body)
    }

    pub fn back_up(&mut self) {
        self.backup.extend(self.server.take_recording());
        self.server.start_recording();
    }

    /// Replaces the server with an empty one, and repeats the requests before the backup.
    pub async fn restore(&mut self, empty: S) -> Result<()> {
        self.gate.close();
        for recorded in &self.backup {
            let url = format!("{}{}", empty.url(), recorded.uri);
            let mut request = self.client.request(recorded.method.parse()?, url);
            if let Some(content_type) = &recorded.content_type {
                request = request.header("content-type", content_type);
            }
            // A request that failed then fails again.
            request.body(recorded.body.clone()).send().await?;
        }
        self.switch_to(empty)
    }

    /// Replaces the server with an empty one, which is also the backup from now on.
    pub fn replace(&mut self, empty: S) -> Result<()> {
        self.backup.clear();
        self.switch_to(empty)
    }

    fn switch_to(&mut self, server: S) -> Result<()> {
        server.start_recording();
        self.gate.set_server(address(&server)?);
        self.server = server;
        self.gate.open();
        Ok(())
    }
}

/// An alias or attribute, to which a sink with several views appends the name of the view.
pub fn qualified(name: &str, sink: &Sink) -> String {
    if sink.has_second_view {
        format!("{name}-{}", sink.view_name())
    } else {
        name.to_owned()
    }
}

/// The name of the value's field.
pub fn value_field(sink: &Sink) -> &'static str {
    if sink.has(Edit::Setting) {
        RENAMED
    } else {
        VALUE
    }
}

pub fn address(server: &emulator::Server) -> Result<std::net::SocketAddr> {
    Ok(server.url().trim_start_matches("http://").parse()?)
}

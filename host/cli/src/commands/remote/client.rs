//! Talks to a running process.

use std::path::Path;
use std::time::Duration;

use mz_sink_admin::Problem;
use mz_sink_connect::tls::CaFile;
use mz_sink_message::Message;
use mz_sink_message::excerpt::causes;
use mz_sink_message::redact::without_tokens;
use mz_sink_runtime::Failure;
use reqwest::{Client, Method, RequestBuilder, Response, StatusCode};
use serde::Deserialize as _;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::output::one_line;

/// A process that is there answers quickly.
const CONNECT: Duration = Duration::from_secs(5);

/// The same for what it only has to look up.
const LOOK: Duration = Duration::from_secs(5);

/// A running process.
#[derive(Clone)]
pub struct Process {
    client: Client,
    base: String,
    token: Option<String>,
    /// For messages.
    place: String,
}

impl Process {
    /// At an address.
    ///
    /// # Errors
    /// When the system refuses.
    pub fn at(url: &str, token: Option<String>, ca_file: Option<&Path>) -> Result<Self, Failure> {
        if !url.starts_with("http://") && !url.starts_with("https://") {
            let text = format!("{} is not a URL", without_tokens(url));
            return Err(
                Failure::usage("arguments", text).advise("use the form http://127.0.0.1:6880")
            );
        }
        let mut tls =
            mz_sink_registry::tls(None).map_err(|error| Failure::failed("tls", error.message()))?;
        if let Some(path) = ca_file {
            // Unlike the default verifier, this one accepts what `openssl req -x509` writes.
            let trusted =
                CaFile::open(path).map_err(|error| Failure::usage("tls", error.to_string()))?;
            tls.dangerous()
                .set_certificate_verifier(trusted.into_verifier());
        }
        let client = Client::builder().tls_backend_preconfigured(tls);
        Self::new(client, url.trim_end_matches('/'), token, url)
    }

    /// On a unix socket.
    ///
    /// # Errors
    /// When the system refuses.
    pub fn on(socket: &Path) -> Result<Self, Failure> {
        let tls =
            mz_sink_registry::tls(None).map_err(|error| Failure::failed("tls", error.message()))?;
        let client = Client::builder()
            .tls_backend_preconfigured(tls)
            .unix_socket(socket);
        let place = socket.display().to_string();
        Self::new(client, "http://localhost", None, &place)
    }

    fn new(
        client: reqwest::ClientBuilder,
        base: &str,
        token: Option<String>,
        place: &str,
    ) -> Result<Self, Failure> {
        // Commands send their requests from several runtimes, and a connection belongs to one.
        let client = client.pool_max_idle_per_host(0);
        let client = client.user_agent(mz_sink_config::USER_AGENT);
        let client = client.connect_timeout(CONNECT).no_proxy().build();
        Ok(Self {
            client: client.map_err(|error| Failure::failed("http", error.to_string()))?,
            base: base.to_owned(),
            token,
            place: place.to_owned(),
        })
    }

    /// Whether both have the same address or socket.
    pub fn is(&self, other: &Self) -> bool {
        self.place == other.place
    }

    /// Names one of its sinks for messages.
    pub fn describe(&self, sink: &str) -> String {
        format!("the sink {sink} of the process at {}", self.place)
    }

    /// A request to a path.
    pub fn request(&self, method: Method, path: &str) -> RequestBuilder {
        let request = self.client.request(method, format!("{}{path}", self.base));
        match &self.token {
            Some(token) => request.bearer_auth(token),
            None => request,
        }
    }

    /// Sends a request and returns the answer if it is no problem.
    ///
    /// # Errors
    /// When the process cannot be reached, or refuses.
    pub async fn send(&self, request: RequestBuilder) -> Result<Response, Failure> {
        let response = request.send().await.map_err(|error| {
            let causes = causes(&error.without_url());
            let advice = if causes.contains("certificate") {
                "check its certificate, or trust a private CA with --ca-file"
            } else if causes.contains("invalid HTTP version") {
                "if it uses TLS, use https://"
            } else {
                "check the address, and that the process is running"
            };
            let text = format!("{} does not respond: {causes}", self.place);
            Failure::failed("unreachable", text).advise(advice)
        })?;
        if response.status().is_success() {
            return Ok(response);
        }
        let status = response.status();
        let body = response.json::<Value>().await.unwrap_or_default();
        Err(match Problem::deserialize(&body) {
            // The server's advice is to send a token.
            Ok(error) if status == StatusCode::UNAUTHORIZED && self.token.is_some() => {
                let text = format!("{} does not know this token", self.place);
                let advice = "check the value of MZ_WASM_SINK_TOKEN, or of the variable that \
                              --token-env names; the operator may have replaced the token";
                refusal(&error).map_message(|_| Message::new(text).advise(advice))
            }
            Ok(error) => failure(&error, &body),
            Err(_) => Failure::failed("http", format!("{} responded with {status}", self.place)),
        })
    }

    /// Reads JSON from a path.
    ///
    /// # Errors
    /// As [`Self::send`].
    pub async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, Failure> {
        self.json(self.request(Method::GET, path).timeout(LOOK))
            .await
    }

    /// Sends a request and parses its response.
    ///
    /// # Errors
    /// As [`Self::send`].
    pub async fn json<T: DeserializeOwned>(&self, request: RequestBuilder) -> Result<T, Failure> {
        let response = self.send(request).await?;
        response.json().await.map_err(|error| {
            let text = format!("{} sent an unexpected response: {error}", self.place);
            Failure::failed("http", text).advise("check that it runs the same version")
        })
    }
}

/// Converts a problem that the server would send.
pub fn refusal(problem: &Problem) -> Failure {
    failure(problem, &Value::Null)
}

/// Converts an error response, keeping its exit code and its typed remedy.
fn failure(problem: &Problem, body: &Value) -> Failure {
    let code = one_line(&problem.code);
    let detail = one_line(&problem.detail);
    let message = Message::deserialize(&body["parts"]).unwrap_or_else(|_| Message::new(&detail));
    match body["exit_code"].as_u64() {
        Some(2) => Failure::usage(&code, message),
        Some(3) => Failure::needs_operator(&code, message),
        _ => Failure::failed(&code, message),
    }
}

/// A part of a path.
pub fn part(text: &str) -> String {
    let encoded = text.bytes().map(|byte| match byte {
        b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' | b'-' | b'_' | b'.' => {
            char::from(byte).to_string()
        }
        _ => format!("%{byte:02X}"),
    });
    encoded.collect()
}

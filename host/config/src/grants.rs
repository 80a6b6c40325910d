//! What a sink may reach.

use std::fmt;
use std::path::PathBuf;

use mz_sink_message::Message;
use schemars::JsonSchema;
use serde::Deserialize;
use serde::de::value::MapAccessDeserializer;
use serde::de::{Deserializer, Error, MapAccess, Visitor};

use super::rate::HttpRate;

/// What the sink may access.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields, expecting = "a table")]
pub struct Grants {
    /// The URLs to which the sink may send requests.
    pub http: Vec<HttpGrant>,
    /// The prefixes of the NAT64 translators in this network.
    pub nat64: Vec<String>,
    /// The egress proxy for HTTP requests and registries.
    pub proxy: Option<Proxy>,
}

impl Grants {
    /// The settings that name files.
    pub(super) fn files(&mut self) -> impl Iterator<Item = &mut Option<PathBuf>> {
        self.http.iter_mut().flat_map(|grant| {
            [
                &mut grant.ca_file,
                &mut grant.client_cert_file,
                &mut grant.client_key_file,
            ]
        })
    }

    /// Validates the section. The error is the field and what is wrong with it.
    pub(super) fn check(&self) -> Result<(), (String, Message)> {
        match &self.proxy {
            Some(proxy) if proxy.username.is_some() != proxy.password_secret.is_some() => {
                let message = Message::new("must be set together with username")
                    .advise("set both or neither");
                Err(("grants.proxy.password_secret".into(), message))
            }
            _ => Ok(()),
        }
    }
}

/// An egress proxy.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, expecting = "a table with a url")]
pub struct Proxy {
    /// `http://host:port`.
    pub url: String,
    /// The user for basic authentication.
    pub username: Option<String>,
    /// The secret that holds the user's password.
    pub password_secret: Option<String>,
    /// Hosts that bypass the proxy, including their subdomains.
    #[serde(default)]
    pub bypass: Vec<String>,
}

/// A place that the sink may reach over HTTP, and what it may do there. This can be written as the
/// `url` alone.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(remote = "Self", deny_unknown_fields)]
#[schemars(description = "A URL, or a table with a url.", extend("type" = ["string", "object"]))]
pub struct HttpGrant {
    /// An origin, with a path where needed.
    pub url: String,
    /// The methods that the sink may use. Default: all.
    pub methods: Option<Vec<String>>,
    /// Headers that the sink may set besides the standard ones.
    #[serde(default)]
    pub headers: Vec<String>,
    /// Address ranges to which the name may lead although they are not public.
    #[serde(default)]
    pub private: Vec<String>,
    /// Rate limits for requests to this URL.
    #[serde(default)]
    pub rate: HttpRate,
    /// Whether the server gets the header `traceparent`.
    #[serde(default)]
    pub trace: bool,
    /// A PEM file of certificates that are trusted for this server instead of the system's.
    pub ca_file: Option<PathBuf>,
    /// A PEM file with the client certificate chain for this server.
    pub client_cert_file: Option<PathBuf>,
    /// The private key of the client certificate. Default: the key in `client_cert_file`.
    pub client_key_file: Option<PathBuf>,
}

impl<'de> Deserialize<'de> for HttpGrant {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(UrlOrTable)
    }
}

struct UrlOrTable;

impl<'de> Visitor<'de> for UrlOrTable {
    type Value = HttpGrant;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a URL, or a table with a url")
    }

    fn visit_str<E: Error>(self, url: &str) -> Result<HttpGrant, E> {
        Ok(HttpGrant {
            url: url.to_owned(),
            ..HttpGrant::default()
        })
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<HttpGrant, A::Error> {
        // With `remote`, serde has derived this for the table.
        HttpGrant::deserialize(MapAccessDeserializer::new(map))
    }
}

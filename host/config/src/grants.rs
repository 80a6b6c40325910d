//! What a sink may reach.

use std::fmt;
use std::path::PathBuf;

use schemars::JsonSchema;
use serde::Deserialize;
use serde::de::value::MapAccessDeserializer;
use serde::de::{Deserializer, Error, MapAccess, Visitor};

use super::rate::HttpRate;

/// What the sink may reach.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(from = "GrantsSection")]
pub struct Grants {
    /// What it may reach over HTTP.
    pub http: Vec<HttpGrant>,
    /// The prefixes by which NAT64 translators of this network lead to IPv4 addresses.
    pub nat64: Vec<String>,
    /// The egress proxy for HTTP requests and registries.
    pub proxy: Option<Proxy>,
    /// The TLS files of each entry of `http`, in the same order.
    pub tls: Vec<GrantTls>,
    /// Deprecated: private address ranges for every entry of `http`.
    pub(super) http_private: Vec<String>,
}

/// What the sink may access.
#[derive(Default, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields, expecting = "a table")]
pub(crate) struct GrantsSection {
    http: Vec<GrantEntry>,
    nat64: Vec<String>,
    proxy: Option<Proxy>,
    #[schemars(skip)]
    http_private: Vec<String>,
}

impl From<GrantsSection> for Grants {
    fn from(section: GrantsSection) -> Self {
        let (http, tls) = section.http.into_iter().map(GrantEntry::split).unzip();
        Self {
            http,
            tls,
            nat64: section.nat64,
            proxy: section.proxy,
            http_private: section.http_private,
        }
    }
}

impl Grants {
    /// The settings that name files.
    pub(super) fn files(&mut self) -> impl Iterator<Item = &mut Option<PathBuf>> {
        self.tls.iter_mut().flat_map(|grant| {
            [
                &mut grant.ca_file,
                &mut grant.client_cert_file,
                &mut grant.client_key_file,
            ]
        })
    }

    /// Validates the section. The error is the field and what is wrong with it.
    pub(super) fn check(&self) -> Result<(), (String, String)> {
        if !self.http_private.is_empty() {
            let message = "is now set per server; use `http = [{ url = \"https://...\", \
                           private = [\"...\"] }]` in [grants]";
            return Err(("grants.http_private".into(), message.into()));
        }
        match &self.proxy {
            Some(proxy) if proxy.username.is_some() != proxy.password_secret.is_some() => {
                let message = "must be set together with username; set both or neither";
                Err(("grants.proxy.password_secret".into(), message.into()))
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
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(remote = "Self", deny_unknown_fields)]
pub struct HttpGrant {
    /// An origin, with a path where needed.
    pub url: String,
    /// The methods that it may use. Default: all.
    #[serde(default)]
    pub methods: Option<Vec<String>>,
    /// Headers that it may set beside the usual ones.
    #[serde(default)]
    pub headers: Vec<String>,
    /// Address ranges to which the name may lead although they are not public.
    #[serde(default)]
    pub private: Vec<String>,
    /// How fast it may be there.
    #[serde(default)]
    pub rate: HttpRate,
    /// Whether the server gets the header `traceparent`.
    #[serde(default)]
    pub trace: bool,
}

/// The TLS files of an entry of `grants.http`. Separate from [`HttpGrant`], whose fields are frozen
/// because callers construct it with struct literals.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct GrantTls {
    /// The URL of the entry.
    pub url: String,
    /// A PEM file of certificates that are trusted for this server instead of the system's.
    pub ca_file: Option<PathBuf>,
    /// A PEM file with the client certificate chain for this server.
    pub client_cert_file: Option<PathBuf>,
    /// Its private key. Default: in `client_cert_file`.
    pub client_key_file: Option<PathBuf>,
}

/// An entry of `grants.http`.
#[derive(Default, Deserialize, JsonSchema)]
#[serde(remote = "Self", deny_unknown_fields)]
#[schemars(description = "A URL, or a table with a url.", extend("type" = ["string", "object"]))]
struct GrantEntry {
    url: String,
    methods: Option<Vec<String>>,
    #[serde(default)]
    headers: Vec<String>,
    #[serde(default)]
    private: Vec<String>,
    #[serde(default)]
    rate: HttpRate,
    #[serde(default)]
    trace: bool,
    ca_file: Option<PathBuf>,
    client_cert_file: Option<PathBuf>,
    client_key_file: Option<PathBuf>,
}

impl GrantEntry {
    fn split(self) -> (HttpGrant, GrantTls) {
        let grant = HttpGrant {
            url: self.url.clone(),
            methods: self.methods,
            headers: self.headers,
            private: self.private,
            rate: self.rate,
            trace: self.trace,
        };
        let tls = GrantTls {
            url: self.url,
            ca_file: self.ca_file,
            client_cert_file: self.client_cert_file,
            client_key_file: self.client_key_file,
        };
        (grant, tls)
    }
}

impl<'de> Deserialize<'de> for HttpGrant {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Ok(deserializer.deserialize_any(UrlOrTable)?.split().0)
    }
}

impl<'de> Deserialize<'de> for GrantEntry {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(UrlOrTable)
    }
}

struct UrlOrTable;

impl<'de> Visitor<'de> for UrlOrTable {
    type Value = GrantEntry;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a URL, or a table with a url")
    }

    fn visit_str<E: Error>(self, url: &str) -> Result<GrantEntry, E> {
        Ok(GrantEntry {
            url: url.to_owned(),
            ..GrantEntry::default()
        })
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<GrantEntry, A::Error> {
        // With `remote`, serde has derived this for the table.
        GrantEntry::deserialize(MapAccessDeserializer::new(map))
    }
}

//! The HTTP allow-list: nothing by default.
//!
//! A request needs one entry of `grants.http` that allows its URL, its method and its headers.
//! Entries only add permissions. Allowed address ranges apply per server, so entries for the same
//! server share them.

use std::collections::BTreeSet;

use http::{HeaderName, Method};
use mz_sink_message::Message;
use mz_sink_message::redact::without_tokens;
use url::{Origin, Url};

use super::address::AddressRules;
use super::config_error::PolicyError;
use super::denial::{Denial, Denied, addition};
use super::headers::{self, Pattern};
use super::rate::HttpRate;
use super::url_prefix::UrlPrefix;

/// The methods that a sink can use.
pub(super) const METHODS: [&str; 7] = ["GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "OPTIONS"];

/// An entry of `grants.http`, as it is written.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HttpGrant {
    /// The URL prefix. `url_prefix.rs` lists the accepted forms.
    pub url: String,
    /// The methods; `None` for all.
    pub methods: Option<Vec<String>>,
    /// Headers that the sink may set beside the usual ones, such as `x-tenant` or `x-amz-*`.
    pub headers: Vec<String>,
    /// Non-public address ranges that the name may resolve to.
    pub private: Vec<String>,
    /// The rate limit of this grant.
    pub rate: HttpRate,
    /// Whether requests carry trace headers, such as `traceparent`.
    pub trace: bool,
}

impl HttpGrant {
    /// A grant for this URL prefix with the default methods and headers.
    pub fn to(url: &str) -> Self {
        Self {
            url: url.into(),
            ..Self::default()
        }
    }
}

/// A parsed and validated [`HttpGrant`].
#[derive(Clone, Debug, PartialEq, Eq)]
struct Grant {
    number: usize,
    rate: HttpRate,
    trace: bool,
    place: UrlPrefix,
    methods: Vec<String>,
    headers: Vec<Pattern>,
    addresses: AddressRules,
}

impl Grant {
    fn parse(number: usize, grant: &HttpGrant, nat64: &[String]) -> Result<Self, PolicyError> {
        let field = &format!("grants.http[{number}]");
        let wrong = |of: &str, reason: Message| PolicyError::Setting {
            field: format!("{field}.{of}"),
            reason,
        };
        let known = || METHODS.map(String::from).to_vec();
        let methods = grant.methods.clone().unwrap_or_else(known);
        let is_known = |method: &String| METHODS.contains(&method.as_str());
        if methods.is_empty() || !methods.iter().all(is_known) {
            let reason = format!("must contain one or more of {}", METHODS.join(", "));
            return Err(wrong("methods", reason.into()));
        }
        let headers = grant.headers.iter().map(|text| Pattern::parse(text));
        Ok(Self {
            number,
            rate: grant.rate,
            trace: grant.trace,
            place: UrlPrefix::parse(field, &grant.url)?,
            methods,
            headers: headers
                .collect::<Result<_, _>>()
                .map_err(|reason| wrong("headers", reason))?,
            addresses: AddressRules::parse(&format!("{field}.private"), &grant.private, nat64)?,
        })
    }
}

/// A server that is granted.
#[derive(Clone, Debug)]
pub(super) struct Server {
    pub(super) origin: Origin,
    pub(super) addresses: AddressRules,
}

/// The HTTP allow-list.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HttpPolicy(Vec<Grant>);

impl HttpPolicy {
    /// Parses `grants.http` and `grants.nat64` of the configuration.
    ///
    /// # Errors
    /// [`PolicyError`] naming the entry.
    pub fn parse(http: &[HttpGrant], nat64: &[String]) -> Result<Self, PolicyError> {
        let grants = http.iter().enumerate();
        let grants = grants.map(|(number, grant)| Grant::parse(number, grant, nat64));
        grants.collect::<Result<_, _>>().map(Self)
    }

    /// The entries that allow a request, as far as its URL and its method are concerned.
    ///
    /// # Errors
    /// Returns a denial if no entry matches.
    pub(super) fn granted(&self, url: &Url, method: &Method) -> Result<Granted<'_>, Denial> {
        let mut grants: Vec<_> = self
            .0
            .iter()
            .filter(|grant| grant.place.covers(url))
            .collect();
        let Some(first) = grants.first().copied() else {
            return Err(self.other_place(url));
        };
        let allows = |grant: &&Grant| grant.methods.iter().any(|known| known == method.as_str());
        grants.retain(allows);
        match grants.is_empty() {
            false => Ok(Granted(grants)),
            true => Err(Denial::of_grant(
                Denied::Method,
                &format!("{method} to {} is not granted to this sink", origin(url)),
                &first.place.text,
                "methods",
                first
                    .methods
                    .iter()
                    .map(String::as_str)
                    .chain([method.as_str()]),
            )),
        }
    }

    /// Restores a result of [`Self::granted`] from its [numbers](Granted::numbers).
    pub(super) fn entries(&self, numbers: &[usize]) -> Granted<'_> {
        Granted(numbers.iter().map(|&number| &self.0[number]).collect())
    }

    /// The denial of a URL that is not granted.
    pub(super) fn other_place(&self, url: &Url) -> Denial {
        let origin = origin(url);
        let places = self.0.iter().map(|grant| &grant.place);
        let mut granted: Vec<_> = places
            .filter(|place| place.origin == url.origin())
            .map(|place| without_tokens(&place.text))
            .collect();
        granted.dedup();
        let what = match granted.is_empty() {
            true => format!("HTTP to {origin} is not granted to this sink"),
            false => format!(
                "at {origin}, this sink may only reach {}",
                granted.join(", ")
            ),
        };
        let advice = addition("http", &origin, "grants", !granted.is_empty());
        let text = Message::new(what).advise_parts(advice);
        Denial::new(Denied::Place, text)
    }

    /// The rate of each entry.
    pub(super) fn rates(&self) -> impl Iterator<Item = HttpRate> {
        self.0.iter().map(|grant| grant.rate)
    }

    /// Whether the entry with the index `grant` enables trace headers.
    pub(super) fn traces(&self, grant: usize) -> bool {
        self.0.get(grant).is_some_and(|grant| grant.trace)
    }

    /// Each granted server, once.
    pub(super) fn servers(&self) -> Vec<Server> {
        let mut servers: Vec<Server> = Vec::new();
        for Grant {
            place, addresses, ..
        } in &self.0
        {
            let same = |server: &&mut Server| server.origin == place.origin;
            match servers.iter_mut().find(same) {
                Some(server) => server.addresses.extend(addresses.clone()),
                None => servers.push(Server {
                    origin: place.origin.clone(),
                    addresses: addresses.clone(),
                }),
            }
        }
        servers
    }
}

/// The entries that allow the parts of a request that have been checked so far. Never empty.
pub(super) struct Granted<'a>(Vec<&'a Grant>);

impl Granted<'_> {
    /// The index of the first entry, whose rate limit applies to the request.
    pub(super) fn number(&self) -> usize {
        self.0[0].number
    }

    /// The indexes of all entries.
    pub(super) fn numbers(&self) -> Vec<usize> {
        self.0.iter().map(|grant| grant.number).collect()
    }

    /// Keeps the entries that allow all of these headers.
    ///
    /// # Errors
    /// Returns a denial that names every header that the closest entry lacks.
    pub(super) fn headers(&mut self, names: &[HeaderName]) -> Result<(), Denial> {
        if names.iter().all(headers::is_usual) {
            return Ok(());
        }
        let missing = |grant: &Grant| -> BTreeSet<&str> {
            let is_granted =
                |name: &HeaderName| grant.headers.iter().any(|pattern| pattern.fits(name));
            let names = names
                .iter()
                .filter(|name| !headers::is_usual(name) && !is_granted(name));
            names.map(HeaderName::as_str).collect()
        };
        let closest = self.0.iter().min_by_key(|grant| missing(grant).len());
        let closest = *closest.unwrap_or(&self.0[0]);
        let names = Vec::from_iter(missing(closest));
        let what = match names[..] {
            [] => {
                self.0.retain(|grant| missing(grant).is_empty());
                return Ok(());
            }
            [name] => format!("the header {name} is"),
            _ => format!("the headers {} are", names.join(", ")),
        };
        let known: Vec<_> = closest.headers.iter().map(Pattern::to_string).collect();
        Err(Denial::of_grant(
            Denied::Header,
            &format!("{what} not granted to this sink"),
            &closest.place.text,
            "headers",
            known.iter().map(String::as_str).chain(names),
        ))
    }
}

fn origin(url: &Url) -> String {
    url.origin().ascii_serialization()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn grant(url: &str, methods: &[&str], headers: &[&str]) -> HttpGrant {
        let texts = |list: &[&str]| list.iter().map(|text| (*text).into()).collect::<Vec<_>>();
        HttpGrant {
            methods: (!methods.is_empty()).then(|| texts(methods)),
            headers: texts(headers),
            ..HttpGrant::to(url)
        }
    }

    /// The denial of a request, if there is one.
    fn denial(grants: &[HttpGrant], method: &str, url: &str, headers: &[&str]) -> Option<Denial> {
        let policy = HttpPolicy::parse(grants, &[]).unwrap();
        let method = Method::from_bytes(method.as_bytes()).unwrap();
        let mut granted = match policy.granted(&Url::parse(url).unwrap(), &method) {
            Ok(granted) => granted,
            Err(denial) => return Some(denial),
        };
        let names = headers
            .iter()
            .map(|name| HeaderName::from_bytes(name.as_bytes()).unwrap());
        granted.headers(&names.collect::<Vec<_>>()).err()
    }

    #[test]
    fn a_denial_names_all_missing_headers_and_the_line_to_add() {
        let url = "https://a.example";
        let grants = [grant(url, &[], &[]), grant(url, &[], &["x-a"])];
        let headers = ["x-c", "accept", "x-a", "x-b", "x-c"];
        assert_eq!(
            denial(&grants, "GET", url, &headers)
                .unwrap()
                .text
                .to_string(),
            "the headers x-b, x-c are not granted to this sink; to allow it, change its entry to \
                 `http = [{ url = \"https://a.example\", headers = \
             [\"x-a\", \"x-b\", \"x-c\"] }]` in [grants]"
        );
    }

    #[test]
    fn one_entry_must_allow_all_of_a_request() {
        let grants = [
            grant("https://a.example", &["GET"], &["x-one"]),
            grant(
                "https://a.example/v2/",
                &["POST", "GET"],
                &["x-two", "x-more-*"],
            ),
        ];
        let code = |method, path: &str, headers: &[&str]| {
            let denial = denial(
                &grants,
                method,
                &format!("https://a.example{path}"),
                headers,
            );
            denial.map(|denial| denial.code)
        };
        assert_eq!(code("GET", "/", &["accept", "x-one"]), None);
        assert_eq!(code("GET", "/v2/a", &["x-one"]), None);
        assert_eq!(code("POST", "/v2/a", &["x-two", "x-more-and-more"]), None);
        assert_eq!(code("POST", "/v3", &[]), Some(Denied::Method));
        assert_eq!(code("DELETE", "/v2/a", &[]), Some(Denied::Method));
        assert_eq!(
            code("GET", "/v2/a", &["x-one", "x-two"]),
            Some(Denied::Header)
        );
        assert_eq!(code("POST", "/v2/a", &["x-one"]), Some(Denied::Header));
        assert_eq!(code("GET", "/", &["range"]), Some(Denied::Header));
    }

    #[test]
    fn the_operator_gets_the_line_to_add() {
        let grants = [grant("https://a.example/v2/", &["GET"], &["x-one"])];
        for (method, url, headers, line) in [
            (
                "GET",
                "https://b.example/p",
                &[][..],
                "HTTP to https://b.example is not granted to this sink; to allow it, add `http = [\"https://b.example\"]` in [grants]",
            ),
            (
                "GET",
                "https://a.example/a-row",
                &[],
                "at https://a.example, this sink may only reach https://a.example/HIDDEN; to allow it, \
                 add `http = [\"https://a.example/PATH\"]` in [grants], with only the path that it needs",
            ),
            (
                "PUT",
                "https://a.example/v2/a-row",
                &[],
                "PUT to https://a.example is not granted to this sink; to allow it, change its entry to \
                 `http = [{ url = \"https://a.example/HIDDEN\", methods = \
                 [\"GET\", \"PUT\"] }]` in [grants], with its path in place of HIDDEN",
            ),
            (
                "GET",
                "https://a.example/v2/",
                &["x-two"],
                "the header x-two is not granted to this sink; to allow it, change its entry to \
                 `http = [{ url = \"https://a.example/HIDDEN\", headers = \
                 [\"x-one\", \"x-two\"] }]` in [grants], with its path in place of HIDDEN",
            ),
        ] {
            assert_eq!(
                denial(&grants, method, url, headers)
                    .unwrap()
                    .text
                    .to_string(),
                line
            );
        }
    }

    #[test]
    fn entries_for_one_server_share_its_addresses() {
        let private = |url: &str, range: &str| HttpGrant {
            private: vec![range.into()],
            ..HttpGrant::to(url)
        };
        let grants = [
            private("https://a.example/v1/", "10.0.0.0/8"),
            private("https://a.example:443/v2/", "10.0.0.0/8"),
            private("https://b.example", "192.168.0.0/16"),
        ];
        let servers = HttpPolicy::parse(&grants, &[]).unwrap().servers();
        let allowed = |address: &str| {
            let address = address.parse().unwrap();
            let allow = |server: &Server| server.addresses.allow(address);
            servers.iter().map(allow).collect::<Vec<_>>()
        };
        assert_eq!(allowed("10.1.2.3"), [true, false]);
        assert_eq!(allowed("192.168.1.1"), [false, true]);
    }

    #[test]
    fn a_setting_that_cannot_be_used_is_named() {
        for (grant, says) in [
            (grant("x", &[], &[]), "grants.http[1]: \"x\" does not begin"),
            (
                grant("https://x", &["get"], &[]),
                "grants.http[1].methods: must contain one or more of GET, ",
            ),
            (
                grant("https://x", &[], &["host"]),
                "grants.http[1].headers: the header host",
            ),
            (
                HttpGrant {
                    private: vec!["x".into()],
                    ..HttpGrant::to("https://x")
                },
                "grants.http[1].private: \"x\" is not an address range",
            ),
        ] {
            let grants = [HttpGrant::to("https://a.example"), grant];
            let error = HttpPolicy::parse(&grants, &[]).unwrap_err().to_string();
            assert!(error.starts_with(says), "{error}");
        }
    }
}

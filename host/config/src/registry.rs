//! Components in registries: how they are named, and which registries there are.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fmt;
use std::path::PathBuf;

use mz_sink_message::Message;
use schemars::JsonSchema;
use serde::Deserialize;
use url::Url;

/// How the names of components in registries begin.
const SCHEME: &str = "oci://";

/// Where a component is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ComponentPlace {
    /// A file, or a built-in sink: `builtin:NAME`, or `NAME` if there is no such file.
    File(PathBuf),
    /// A registry.
    Image(Image),
}

impl ComponentPlace {
    /// Reads what a user has written: `oci://…` or a path.
    ///
    /// # Errors
    /// What is wrong with the name, and what to do.
    pub fn read(text: OsString) -> Result<Self, Message> {
        match text.to_str() {
            Some(name) if name.starts_with(SCHEME) => Image::parse(name).map(Self::Image),
            _ => Ok(Self::File(text.into())),
        }
    }
}

impl fmt::Display for ComponentPlace {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::File(path) => path.display().fmt(f),
            Self::Image(image) => image.fmt(f),
        }
    }
}

/// A component in a registry, such as `oci://ghcr.io/acme/orders@sha256:…`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Image {
    /// The host of the registry, with its port if it has one.
    pub registry: String,
    /// The name there, such as `acme/orders`.
    pub repository: String,
    /// The digest of the manifest: `sha256:` and 64 hex digits.
    pub digest: String,
}

impl Image {
    /// Reads a name.
    ///
    /// # Errors
    /// What is wrong with it, and what to do.
    pub fn parse(text: &str) -> Result<Self, Message> {
        let name = text.strip_prefix(SCHEME).ok_or("must begin with oci://")?;
        let (name, digest) = name.split_once('@').ok_or(
            Message::new(
                "has no digest, and a name or tag alone can later resolve to a different component",
            )
            .advise("add @sha256: and the digest that the registry shows"),
        )?;
        if !is_digest(digest) {
            return Err("must end with @sha256: and 64 lowercase hex digits".into());
        }
        // A tag before the digest is only for people.
        let (before, last) = name
            .rsplit_once('/')
            .ok_or("has no repository name after the registry")?;
        let last = last.split_once(':').map_or(last, |(last, _tag)| last);
        let (registry, repository) = split(&format!("{before}/{last}"))?;
        match repository.is_empty() {
            true => Err("has no repository name after the registry".into()),
            false => Ok(Self {
                registry,
                repository,
                digest: digest.to_owned(),
            }),
        }
    }
}

impl fmt::Display for Image {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            registry,
            repository,
            digest,
        } = self;
        write!(f, "{SCHEME}{registry}/{repository}@{digest}")
    }
}

/// Splits `host/name` into the host and the name, which can be empty.
fn split(place: &str) -> Result<(String, String), Message> {
    let (host, name) = place.split_once('/').unwrap_or((place, ""));
    let url = super::parse_url(&format!("https://{host}"));
    let is_host = |url: &Url| {
        let port = url
            .port()
            .map(|port| format!(":{port}"))
            .unwrap_or_default();
        url.host_str()
            .is_some_and(|found| format!("{found}{port}") == host)
    };
    if !url.is_ok_and(|url| is_host(&url)) {
        return Err(format!(
            "must have a lowercase registry host after {SCHEME}, with its port unless that is 443"
        )
        .into());
    }
    let is_usual = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
    let is_part = |part: &str| {
        part.starts_with(is_usual)
            && part.ends_with(is_usual)
            && part.chars().all(|c| is_usual(c) || "._-".contains(c))
    };
    match name.is_empty() || name.split('/').all(is_part) {
        true => Ok((host.to_owned(), name.to_owned())),
        false => Err(Message::new("has an invalid repository name")
            .advise("use only a-z 0-9 . _ - between slashes")),
    }
}

/// Whether this is `sha256:` with 64 hex digits in lower case.
pub(super) fn is_digest(text: &str) -> bool {
    let digits = text.strip_prefix("sha256:").unwrap_or_default();
    let is_hex = |c: char| c.is_ascii_digit() || ('a'..='f').contains(&c);
    digits.len() == 64 && digits.chars().all(is_hex)
}

/// A registry, or a part of one, from which components may be fetched.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, expecting = "a table")]
pub struct Registry {
    /// The prefix of its image names, such as `oci://ghcr.io/acme`.
    pub url: String,
    /// The user name.
    pub username: Option<String>,
    /// The secret that holds the user's password or token.
    pub password_secret: Option<String>,
    /// A public key file (PEM). Only components signed with this key are run.
    pub public_key: Option<PathBuf>,
    /// A file with CA certificates (PEM) to trust in addition to the system's.
    pub certificates: Option<PathBuf>,
    /// Private address ranges that the registry may resolve or redirect to.
    #[serde(default)]
    pub private: Vec<String>,
}

impl Registry {
    /// The paths that it names.
    pub(super) fn files(&mut self) -> [&mut Option<PathBuf>; 2] {
        [&mut self.public_key, &mut self.certificates]
    }

    fn place(&self) -> Result<(String, String), Message> {
        let place = self.url.strip_prefix(SCHEME);
        split(place.ok_or("must begin with oci://")?)
    }

    /// The length of the beginning that is the same as the name, if all of it is.
    fn fits(&self, image: &Image) -> Option<usize> {
        let (registry, begin) = self.place().ok()?;
        let rest = image.repository.strip_prefix(&begin)?;
        let is_whole = begin.is_empty() || rest.is_empty() || rest.starts_with('/');
        (registry == image.registry && is_whole).then_some(begin.len())
    }

    pub(super) fn check(&self) -> Result<(), (&'static str, Message)> {
        self.place().map_err(|message| ("url", message))?;
        match (&self.username, &self.password_secret) {
            (Some(_), None) => Err((
                "password_secret",
                "is missing; it is required with username".into(),
            )),
            (None, Some(_)) => Err((
                "username",
                "is missing; it is required with password_secret".into(),
            )),
            _ => Ok(()),
        }
    }
}

/// The registry with the longest beginning that fits.
pub(super) fn find<'a>(
    registries: &'a BTreeMap<String, Registry>,
    image: &Image,
) -> Option<(&'a str, &'a Registry)> {
    let fitting = registries.iter().filter_map(|(name, registry)| {
        let length = registry.fits(image)?;
        Some((length, (name.as_str(), registry)))
    });
    fitting
        .max_by_key(|(length, _)| *length)
        .map(|(_, found)| found)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn digest() -> String {
        format!("sha256:{}", "0a".repeat(32))
    }

    #[test]
    fn a_name_has_a_registry_a_repository_and_a_digest() {
        for (name, registry, repository) in [
            ("oci://ghcr.io/acme/orders", "ghcr.io", "acme/orders"),
            ("oci://ghcr.io/acme/orders:1.2", "ghcr.io", "acme/orders"),
            ("oci://localhost:5000/a_b-c.d", "localhost:5000", "a_b-c.d"),
            ("oci://[::1]:5000/a", "[::1]:5000", "a"),
        ] {
            let image = Image::parse(&format!("{name}@{}", digest())).unwrap();
            assert_eq!(
                (image.registry.as_str(), image.repository.as_str()),
                (registry, repository)
            );
            assert_eq!(Image::parse(&image.to_string()), Ok(image));
        }
    }

    #[test]
    fn a_name_that_cannot_be_used_is_told_with_what_to_do() {
        let with = |name: &str| format!("{name}@{}", digest());
        for (name, says) in [
            (
                "oci://ghcr.io/acme/orders:latest".to_owned(),
                "a different component; add @sha256:",
            ),
            (
                "oci://ghcr.io/acme/orders@sha256:0a".to_owned(),
                "64 lowercase hex digits",
            ),
            (
                with("oci://ghcr.io").replace("0a", "0A"),
                "64 lowercase hex digits",
            ),
            (
                with("oci://ghcr.io"),
                "no repository name after the registry",
            ),
            (
                with("oci://ghcr.io/"),
                "no repository name after the registry",
            ),
            (with("oci:///a"), "registry host"),
            (with("oci://GHCR.io/a"), "a lowercase registry host"),
            (with("oci://ghcr.io:443/a"), "unless that is 443"),
            (
                with("oci://user:password@ghcr.io/a"),
                "64 lowercase hex digits",
            ),
            (with("oci://ghcr.io?/a"), "registry host"),
            (with("oci://ghcr.io/a/../b"), "invalid repository name"),
            (with("oci://ghcr.io/a//b"), "invalid repository name"),
            (with("oci://ghcr.io/A"), "invalid repository name"),
            (with("oci://ghcr.io/a%2fb"), "invalid repository name"),
        ] {
            let error = Image::parse(&name).unwrap_err();
            assert!(error.to_string().contains(says), "{name}: {error}");
        }
    }

    #[test]
    fn the_longest_beginning_decides_and_ends_at_a_slash() {
        let registry = |url: &str| Registry {
            url: url.to_owned(),
            username: None,
            password_secret: None,
            public_key: None,
            certificates: None,
            private: vec![],
        };
        let registries = [
            ("all", "oci://ghcr.io"),
            ("acme", "oci://ghcr.io/acme"),
            ("port", "oci://ghcr.io:5000/acme"),
            ("quay", "oci://quay.io/acme/sinks"),
        ];
        let registries = registries.map(|(name, url)| (name.to_owned(), registry(url)));
        let registries = BTreeMap::from(registries);
        for (name, found) in [
            ("ghcr.io/acme/orders", Some("all acme")),
            ("ghcr.io/acme", Some("all acme")),
            ("ghcr.io/acmes/orders", Some("all")),
            ("ghcr.io:5000/acme/orders", Some("port")),
            ("quay.io/acme/sinks/a", Some("quay")),
            ("quay.io/acme/sinks-of-others", None),
            ("quay.io/acme", None),
            ("example.com/acme", None),
        ] {
            let image = Image::parse(&format!("oci://{name}@{}", digest())).unwrap();
            let longest = found.and_then(|found| found.rsplit(' ').next());
            let found = find(&registries, &image).map(|(name, _)| name);
            assert_eq!(found, longest, "{name}");
        }
    }
}

//! Redirects granted URLs to test servers.

use url::Url;

use super::config_error::PolicyError;
use super::reading;
use super::url_prefix::UrlPrefix;

/// Sends requests for a URL prefix to another server. Grants and secrets still apply
/// to the original URL.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EndpointOverride {
    prefix: UrlPrefix,
    /// The replacement server.
    pub(super) server: Url,
}

impl EndpointOverride {
    /// Redirects `prefix` to `server`. `field` names the setting in errors.
    ///
    /// # Errors
    /// Returns an error if either URL is invalid.
    pub fn new(field: &str, prefix: &str, server: &str) -> Result<Self, PolicyError> {
        let wrong = |reason| PolicyError::Entry {
            field: field.into(),
            entry: server.into(),
            reason,
        };
        Ok(Self {
            prefix: UrlPrefix::parse(field, prefix)?,
            server: reading::read(server).map_err(wrong)?,
        })
    }

    /// Rewrites a URL that matches the prefix, stripping the prefix's path.
    pub(super) fn url(&self, url: &Url) -> Option<Url> {
        let path = self.prefix.rest(url)?;
        let mut other = self.server.clone();
        // A replacement URL with a path is a single endpoint, so its path is kept.
        if other.path() == "/" {
            other.set_path(path);
        }
        other.set_query(url.query());
        Some(other)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_goes_to_the_same_path_of_another_server() {
        let endpoint =
            |prefix| EndpointOverride::new("f", prefix, "http://127.0.0.1:7070").unwrap();
        let api = endpoint("https://api.example.com");
        let v2 = endpoint("https://api.example.com/v2/");
        let goes = |of: &EndpointOverride, url: &str| {
            let url = of.url(&Url::parse(url).unwrap());
            url.map(|url| url.to_string())
        };
        let url = "https://api.example.com/v2/a%2Fb%20c?d=%26";
        assert_eq!(
            [goes(&api, url), goes(&v2, url)],
            [
                Some("http://127.0.0.1:7070/v2/a%2Fb%20c?d=%26".into()),
                Some("http://127.0.0.1:7070/a%2Fb%20c?d=%26".into()),
            ]
        );
        assert_eq!(goes(&v2, "https://api.example.com/v3"), None);
        assert_eq!(goes(&api, "https://example.com/"), None);
    }
}

//! Builds the client from `[grants]`, `[secrets]`, `[signing]` and `[limits]`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use mz_sink_config::{self as config, Config, ConfigError, SecretValue};
use mz_sink_message::{Finding, Level, Message};
use mz_sink_sandbox::SetupError;

use crate::proxy::proxy;
use crate::{
    AwsSettings, Binding, Egress, EgressProxy, EndpointOverride, HmacSettings, HttpClient,
    HttpGrant, HttpOptions, HttpPolicy, HttpRate, KeyStore, Keys, PolicyError, Secret, SigningRule,
    SigningScheme, TlsFiles, TlsSettings, identity,
};

/// Builds the client. Reads the secrets.
pub(crate) fn client(config: &Config) -> Result<HttpClient, SetupError> {
    let refused = |error: PolicyError| config.refused(error.message());
    let policy = parse_policy(config)?;
    let stand_ins = config.test.stand_ins.iter();
    let stand_ins = stand_ins.map(|(place, url)| EndpointOverride::new("test.emulate", place, url));
    let stand_ins = stand_ins.collect::<Result<_, _>>().map_err(refused)?;
    // Emulators replace all servers, so a test needs neither the certificates nor the proxy.
    let (tls, proxy) = if !config.emulates_target() {
        (tls(config).map_err(refused)?, proxy(config)?)
    } else {
        (TlsSettings::default(), None)
    };
    let (store, (secrets, signing)) = ConfigKeyStore::open(config, proxy.clone())?;
    let options = HttpOptions {
        policy,
        secrets,
        signing,
        keys: Some(Arc::new(store)),
        stand_ins,
        rate: rate(&config.limits.http_rate.per_second()),
        timeout: config.limits.http_timeout,
        request_bytes: config.limits.http_request as usize,
        response_bytes: config.limits.http_response as usize,
        header_bytes: config.limits.http_headers as usize,
        in_flight: config.limits.http_in_flight,
        ..HttpOptions::default()
    };
    HttpClient::with_egress(options, &Egress { tls, proxy }).map_err(|error| SetupError::Failed {
        code: "http",
        message: Message::new(error),
    })
}

/// Parses `grants.http` without reading a secret.
pub fn parse_policy(config: &Config) -> Result<HttpPolicy, ConfigError> {
    let grants: Vec<_> = config.grants.http.iter().map(granted).collect();
    let policy = HttpPolicy::parse(&grants, &config.grants.nat64);
    policy.map_err(|error| config.refused(error.message()))
}

/// Checks that the secrets which the sink may send can be read.
pub fn check_secrets(config: &Config) -> Finding {
    match config.secrets() {
        Ok(secrets) if secrets.is_empty() => {
            Finding::ok("secrets", "", "none are configured for HTTP")
        }
        Ok(secrets) => {
            let names: Vec<_> = secrets.iter().map(|secret| secret.name.as_str()).collect();
            Finding::ok("secrets", "", format!("can be read: {}", names.join(", ")))
        }
        Err(error) => Finding::new("secrets", "", Level::Error, error.message()),
    }
}

fn tls(config: &Config) -> Result<TlsSettings, PolicyError> {
    let mut settings = TlsSettings::default();
    for (index, grant) in config.grants.http.iter().enumerate() {
        let files = TlsFiles {
            ca_file: grant.ca_file.clone(),
            client_cert_file: grant.client_cert_file.clone(),
            client_key_file: grant.client_key_file.clone(),
        };
        settings.add(&format!("grants.http[{index}]"), &grant.url, files)?;
    }
    Ok(settings)
}

fn granted(grant: &config::HttpGrant) -> HttpGrant {
    HttpGrant {
        url: grant.url.clone(),
        methods: grant.methods.clone(),
        headers: grant.headers.clone(),
        private: grant.private.clone(),
        rate: rate(&grant.rate),
        trace: grant.trace,
    }
}

/// Converts a configured rate limit.
pub fn rate(rate: &config::HttpRate) -> HttpRate {
    HttpRate {
        requests: rate.requests_per_second,
        sent: rate.sent_per_second,
        received: rate.received_per_second,
    }
}

/// Where the secrets of a configuration come from.
struct ConfigKeyStore {
    config: Config,
    /// For the credential endpoints of identities.
    proxy: Option<EgressProxy>,
    last: Mutex<SecretSnapshot>,
}

/// The values of all secrets at one time.
#[derive(Clone)]
struct SecretSnapshot {
    /// The version of each file before it was read.
    files: Vec<Option<config::FileVersion>>,
    /// The text of each secret.
    texts: BTreeMap<String, String>,
    secrets: Vec<(SecretValue, Secret)>,
    signing: Vec<(SigningScheme, SigningRule)>,
    /// The rules that have an identity, each with its key if it has one.
    identities: Vec<(Option<String>, SigningRule)>,
    /// Errors for secrets that keep their previous value.
    errors: BTreeSet<String>,
}

impl std::fmt::Debug for ConfigKeyStore {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ConfigKeyStore").finish_non_exhaustive()
    }
}

impl ConfigKeyStore {
    fn open(config: &Config, proxy: Option<EgressProxy>) -> Result<(Self, Keys), ConfigError> {
        let reading = SecretSnapshot::new(config, proxy.as_ref(), None)?;
        let keys = reading.keys();
        let store = Self {
            config: config.clone(),
            proxy,
            last: Mutex::new(reading),
        };
        Ok((store, keys))
    }

    fn last(&self) -> MutexGuard<'_, SecretSnapshot> {
        self.last.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl KeyStore for ConfigKeyStore {
    fn may_have_changed(&self) -> bool {
        let files = self.config.secret_files();
        self.last().files != files
    }

    fn is_stale(&self) -> bool {
        !self.last().errors.is_empty()
    }

    fn read(&self) -> (Option<Keys>, Vec<String>) {
        // Clone instead of holding the lock: commands can be slow, and `may_have_changed` needs it.
        let last = self.last().clone();
        let new = match SecretSnapshot::new(&self.config, self.proxy.as_ref(), Some(&last)) {
            Ok(new) => new,
            Err(error) => return (None, vec![error.to_string()]),
        };
        let errors = new.errors.difference(&last.errors).cloned();
        let errors = errors.collect();
        let keys = (!new.has_values_of(&last)).then(|| new.keys());
        *self.last() = new;
        (keys, errors)
    }
}

impl SecretSnapshot {
    /// Reads all secrets. A secret that is unreadable or invalid keeps its value from `last`.
    ///
    /// # Errors
    /// What is wrong, if there is no last reading.
    fn new(
        config: &Config,
        proxy: Option<&EgressProxy>,
        last: Option<&Self>,
    ) -> Result<Self, ConfigError> {
        // Record the file versions first, so that a change during the read triggers another read.
        let files = config.secret_files();
        let mut texts = BTreeMap::new();
        let mut errors = BTreeSet::new();
        let mut read = |name: &str| -> Result<String, ConfigError> {
            let before = last.and_then(|last| last.texts.get(name));
            let new = match before {
                Some(before) if config.is_piped(name) => Ok(before.clone()),
                _ => config.secret(name),
            };
            let text = or_before(new, before, &mut errors)?;
            texts.insert(name.to_owned(), text.clone());
            Ok(text)
        };
        let values = config.secrets_by(&mut read)?;
        let rules = config.signing.keys.iter();
        let rules = rules.map(|(name, rule)| Ok((name, rule, scheme(rule, &mut read)?)));
        let rules = rules.collect::<Result<Vec<_>, ConfigError>>()?;
        let keys = config.signing.identities.values().map(|rule| {
            let secret = if config.is_emulated() {
                None
            } else {
                rule.secret()
            };
            secret.map(|name| read(name)).transpose()
        });
        let keys = keys.collect::<Result<Vec<_>, _>>()?;
        let identities = config.signing.identities.iter().zip(keys).enumerate();
        let identities = identities.map(|(index, ((name, rule), key))| {
            let before = last.and_then(|last| last.identities.get(index));
            let new = match before {
                // Reuse the rule if its key is unchanged, to keep its cached token.
                Some(before) if before.0 == key => Ok(before.clone()),
                _ => identity::rule(config, (name, rule), key.as_deref(), proxy)
                    .map(|rule| (key, rule)),
            };
            or_before(new, before, &mut errors)
        });
        let identities = identities.collect::<Result<_, _>>()?;
        let secrets = values.into_iter().enumerate().map(|(index, value)| {
            let new = bound(&value).map(|secret| (value, secret));
            let new = new.map_err(|error| config.refused(error.message()));
            let before = last.and_then(|last| last.secrets.get(index));
            or_before(new, before, &mut errors)
        });
        let secrets = secrets.collect::<Result<_, _>>()?;
        let signing = rules.into_iter().enumerate();
        let signing = signing.map(|(index, (name, rule, scheme))| {
            let new = SigningRule::new(name, &rule.hosts, scheme.clone());
            let new = new.map(|rule| (scheme, rule));
            let new = new.map_err(|error| config.refused(error.message()));
            let before = last.and_then(|last| last.signing.get(index));
            or_before(new, before, &mut errors)
        });
        Ok(Self {
            signing: signing.collect::<Result<_, _>>()?,
            identities,
            files,
            texts,
            secrets,
            errors,
        })
    }

    fn keys(&self) -> Keys {
        let secrets = self.secrets.iter().map(|(_, secret)| secret.clone());
        let signing = self.signing.iter().map(|(_, rule)| rule.clone());
        let identities = self.identities.iter().map(|(_, rule)| rule.clone());
        (secrets.collect(), signing.chain(identities).collect())
    }

    fn has_values_of(&self, other: &Self) -> bool {
        let secrets = self.secrets.iter().zip(&other.secrets);
        let signing = self.signing.iter().zip(&other.signing);
        let identities = self.identities.iter().zip(&other.identities);
        secrets.into_iter().all(|(new, old)| new.0 == old.0)
            && signing.into_iter().all(|(new, old)| new.0 == old.0)
            && identities.into_iter().all(|(new, old)| new.0 == old.0)
    }
}

/// Returns the new value, or records its error and returns the previous one.
fn or_before<T: Clone>(
    new: Result<T, ConfigError>,
    before: Option<&T>,
    errors: &mut BTreeSet<String>,
) -> Result<T, ConfigError> {
    match (new, before) {
        (Err(error), Some(before)) => {
            errors.insert(error.to_string());
            Ok(before.clone())
        }
        (new, _) => new,
    }
}

fn bound(secret: &SecretValue) -> Result<Secret, PolicyError> {
    let binding = Binding {
        hosts: secret.hosts.clone(),
        header: secret.header.clone(),
        template: secret.template.clone(),
    };
    Secret::new(secret.name.clone(), secret.value.clone(), &binding)
}

/// How a rule signs, with its keys. `read` gives the value of a secret.
fn scheme(
    rule: &config::SigningRule,
    read: &mut impl FnMut(&str) -> Result<String, ConfigError>,
) -> Result<SigningScheme, ConfigError> {
    let secret = read(&rule.secret)?;
    Ok(match &rule.scheme {
        config::SigningScheme::StandardWebhooks => SigningScheme::StandardWebhooks { secret },
        config::SigningScheme::HmacSha256 {
            header,
            template,
            message,
            timestamp_header,
        } => SigningScheme::HmacSha256(HmacSettings {
            secret,
            header: header.clone(),
            template: template.clone(),
            message: message.clone(),
            timestamp_header: timestamp_header.clone(),
        }),
        config::SigningScheme::AwsV4 {
            access_key_secret,
            session_token_secret,
            region,
            service,
        } => SigningScheme::AwsV4(AwsSettings {
            access_key: read(access_key_secret)?,
            secret,
            session_token: session_token_secret
                .as_ref()
                .map(|name| read(name))
                .transpose()?,
            region: region.clone(),
            service: service.clone(),
        }),
    })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn a_secret_is_read_again_when_its_file_has_changed() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("key");
        let write = |text: &str| {
            // Kubernetes and careful people replace a file at once.
            let new = folder.path().join("new");
            std::fs::write(&new, text).unwrap();
            std::fs::rename(new, &file).unwrap();
        };
        write("the first value");
        let text = "sink_id = 's'\nmaterialize.url = 'postgres://h'\nsource.object = 'a.b.T'\n\
                    grants.http = ['https://h']\nsecrets.a = { file = 'key', hosts = ['https://h'] }";
        let config = Config::parse(text, &folder.path().join("f"), |_| None).unwrap();
        let (store, _) = ConfigKeyStore::open(&config, None).unwrap();
        assert!(!store.may_have_changed());
        write("the first value");
        assert!(store.may_have_changed() && store.read().0.is_none());
        assert!(!store.may_have_changed());
        write("the second value");
        assert!(store.read().0.is_some() && store.read().0.is_none());
    }

    #[test]
    fn a_secret_that_cannot_be_read_or_used_does_not_keep_others_from_changing() {
        let folder = tempfile::tempdir().unwrap();
        let write =
            |name: &str, text: &str| std::fs::write(folder.path().join(name), text).unwrap();
        write("a", "the first value");
        write("b", "the first value");
        write("c", "the first value");
        let text = "sink_id = 's'\nmaterialize.url = 'postgres://h'\nsource.object = 'a.b.T'\n\
                    grants.http = ['https://h']\n\
                    secrets.a = { file = 'a', hosts = ['https://h'] }\n\
                    secrets.b = { file = 'b', hosts = ['https://h'] }\n\
                    secrets.c.file = 'c'\n\
                    signing.d = { type = 'hmac-sha256', header = 'x', secret = 'c', hosts = \
                    ['https://h'] }";
        let config = Config::parse(text, &folder.path().join("f"), |_| None).unwrap();
        let (store, _) = ConfigKeyStore::open(&config, None).unwrap();
        let values = || {
            let last = store.last();
            let values = last.secrets.iter().map(|(value, _)| value.value.clone());
            values.collect::<Vec<_>>()
        };
        for (bad, says) in [("", "is empty"), ("short", "fewer than 8 bytes")] {
            write("a", bad);
            let good = format!("a value after {says}");
            write("b", &good);
            let (keys, errors) = store.read();
            assert!(keys.is_some() && errors.len() == 1, "{errors:?}");
            assert!(errors[0].contains(says) && !errors[0].contains("short\""));
            assert_eq!(values(), ["the first value", &good]);
            // It is told once, and read again only when there is a reason.
            assert!(!store.may_have_changed());
            let (keys, errors) = store.read();
            assert!(keys.is_none() && errors.is_empty());
        }
        std::fs::remove_file(folder.path().join("c")).unwrap();
        write("a", "the second value");
        let (keys, errors) = store.read();
        assert!(keys.is_some() && errors.len() == 1, "{errors:?}");
        assert_eq!(values()[0], "the second value");
    }
}

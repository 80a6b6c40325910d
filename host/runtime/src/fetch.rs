//! Resolves a component to a local file, fetching it from a registry if needed.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use mz_sink_config::{ComponentPlace, Config, Image, input};
use mz_sink_http::{AddressRules, PolicyError};
use mz_sink_message::{Message, setting};
use mz_sink_registry::{FetchError, Login, Options, PublicKey};
use tempfile::TempDir;

use crate::failure::Failure;
use crate::load;

/// Returns the path of a component's file, fetching it first if it is in a registry and not cached.
///
/// # Errors
/// Returns an error if the component cannot be fetched.
pub async fn file(place: &ComponentPlace, config: Option<&Config>) -> Result<PathBuf, Failure> {
    let (file, temporary) = scoped(place, config).await?;
    drop(temporary.map(TempDir::keep));
    Ok(file)
}

/// Like [`file()`], but also returns the temporary directory that holds the file if the cache is
/// not writable. Dropping the directory deletes the file.
pub async fn scoped(
    place: &ComponentPlace,
    config: Option<&Config>,
) -> Result<(PathBuf, Option<TempDir>), Failure> {
    let image = match place {
        ComponentPlace::File(path) => return Ok((path.clone(), None)),
        ComponentPlace::Image(image) => image,
    };
    let options = options(image, config)?;
    let proxy = config.map(mz_sink_http::proxy).transpose()?.flatten();
    let proxy = proxy.map(|proxy| mz_sink_registry::Proxy {
        url: proxy.url().clone(),
        applies_to: Arc::new(move |host| proxy.applies_to(host)),
    });
    let mut fetched = mz_sink_registry::fetch_via(options.clone(), proxy.clone()).await;
    let mut temporary = None;
    if let Err(error @ FetchError::Folder { .. }) = &fetched
        && let Ok(directory) = TempDir::new()
    {
        tracing::warn!("{image} is not cached: {error}");
        let folder = temporary.insert(directory).path().to_owned();
        fetched = mz_sink_registry::fetch_via(Options { folder, ..options }, proxy).await;
    }
    fetched
        .map(|fetched| (fetched.file, temporary))
        .map_err(|error| {
            let code = match error {
                FetchError::TooLarge { .. } => "component-limit",
                _ => "registry",
            };
            let message = error.message().after(format!("{image}: "));
            if error.may_pass() {
                Failure::failed(code, message)
            } else {
                Failure::usage(code, message)
            }
        })
}

fn options(image: &Image, config: Option<&Config>) -> Result<Options, Failure> {
    let component = config.map(|config| config.component.clone());
    let component = component.unwrap_or_default();
    let limits = config.map(|config| config.limits.component.clone());
    let limits = limits.unwrap_or_default();
    let cache = component.cache_dir.or_else(load::default_cache_dir);
    let folder = component
        .fetched_dir
        .or_else(|| Some(cache?.join("fetched")));
    let folder = folder.ok_or_else(|| {
        let problem = "there is no cache directory for components from registries";
        Failure::usage("config", problem).advise_with(
            "set {} or the environment variable HOME",
            [setting("component.cache_dir")],
        )
    })?;
    let options = Options {
        registry: image.registry.clone(),
        repository: image.repository.clone(),
        digest: image.digest.clone(),
        login: None,
        public_key: None,
        certificates: None,
        may_reach: may_reach(AddressRules::default()),
        folder,
        folder_size: component.cache_size,
        component_size: limits.size,
        timeout: limits.fetch_timeout,
    };
    let registry = config.map(|config| config.registry(image)).transpose()?;
    let Some((config, (name, registry))) = config.zip(registry.flatten()) else {
        return Ok(options);
    };
    // Add the registry's configured login, public key, certificates and address rules.
    let wrong = |field: &str, message: Message| {
        let field = format!("registries.{name}.{field}");
        Failure::from(config.wrong(&field, message))
    };
    let refused = |error: PolicyError| Failure::from(config.refused(error.message()));
    let field = format!("registries.{name}.private");
    let addresses = AddressRules::parse(&field, &registry.private, &config.grants.nat64);
    let public_key = registry.public_key.as_deref().map(key).transpose();
    let login = registry.username.clone().map(|username| {
        let config = config.clone();
        let registry = registry.clone();
        let password = move || {
            config
                .registry_password(&registry)
                .map_err(|error| error.message())
        };
        Login {
            username,
            password: Arc::new(password),
        }
    });
    Ok(Options {
        login,
        public_key: public_key.map_err(|message| wrong("public_key", message))?,
        certificates: registry.certificates.clone(),
        may_reach: may_reach(addresses.map_err(refused)?),
        ..options
    })
}

fn key(path: &Path) -> Result<PublicKey, Message> {
    let shown = path.display();
    let pem = input::read_text(path, input::MAX_FILE);
    let pem = pem.map_err(|error| {
        Message::new(format!("cannot read {shown}: {error}")).advise("check the path")
    })?;
    PublicKey::from_pem(pem.as_bytes()).map_err(|reason| {
        Message::new(format!("{shown} cannot be used: {reason}"))
            .advise("use a key from `cosign generate-key-pair`")
    })
}

/// Builds the filter for the IP addresses that a fetch may connect to.
fn may_reach(rules: AddressRules) -> mz_sink_registry::MayReach {
    Arc::new(move |address| rules.allow(address))
}

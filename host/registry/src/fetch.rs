//! One component: its manifest, its signature and its file. What was fetched before is used again.

use std::path::PathBuf;

use mz_sink_message::Message;

use crate::client::Client;
use crate::error::FetchError;
use crate::folder::{self, Folder, Kind};
use crate::manifest::{self, Manifest, Part};
use crate::options::{Options, Proxy};
use crate::signature::{BUNDLE, PublicKey};

/// The longest manifest, in bytes. The protocol says that registries need not take longer ones.
const MANIFEST_SIZE: u64 = 4 << 20;
/// The longest signature, in bytes.
const SIGNATURE_SIZE: u64 = 1 << 20;
/// How many signatures of one component are looked at.
const SIGNATURES: usize = 32;
/// The media type of an empty configuration.
const EMPTY: &str = "application/vnd.oci.empty.v1+json";

/// A component in a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fetched {
    /// The file.
    pub file: PathBuf,
    /// The digest that the file must have: `sha256:` and 64 hex digits.
    pub digest: String,
}

/// Fetches a component. If it was fetched before, nobody is asked.
///
/// # Errors
/// [`FetchError`] says what is wrong, and whether it may pass.
pub async fn fetch(options: Options) -> Result<Fetched, FetchError> {
    fetch_via(options, None).await
}

/// Like [`fetch`], through a proxy if there is one.
///
/// # Errors
/// As [`fetch`].
pub async fn fetch_via(options: Options, proxy: Option<Proxy>) -> Result<Fetched, FetchError> {
    let late = FetchError::Late {
        server: options.registry.clone(),
        limit: options.timeout,
    };
    let limit = options.timeout;
    let fetching = Fetching {
        folder: Folder::new(options.folder.clone(), options.folder_size),
        client: None,
        proxy,
        options,
    };
    let fetched = tokio::time::timeout(limit, fetching.run()).await;
    fetched.unwrap_or(Err(late))
}

struct Fetching {
    options: Options,
    proxy: Option<Proxy>,
    folder: Folder,
    /// `None` until somebody has to be asked.
    client: Option<Client>,
}

impl Fetching {
    async fn run(mut self) -> Result<Fetched, FetchError> {
        let digest = self.options.digest.clone();
        let manifest = self.manifest(&digest).await?;
        let manifest = Manifest::read(&manifest, &digest)?;
        let component = manifest.component(&digest)?;
        if component.size > self.options.component_size {
            return Err(FetchError::TooLarge {
                size: component.size,
                allowed: self.options.component_size,
            });
        }
        let mut used = vec![self.folder.file(Kind::Manifest, &digest)];
        if let Some(key) = self.options.public_key.clone() {
            self.signature(&key, &digest).await?;
            used.push(self.folder.file(Kind::Signature, &digest));
        }
        let file = self.component(component).await?;
        used.push(file.clone());
        let folder = self.folder;
        blocking(move || folder.used(&used)).await?;
        Ok(Fetched {
            file,
            digest: component.digest.clone(),
        })
    }

    fn client(&mut self) -> Result<&mut Client, FetchError> {
        let client = match self.client.take() {
            Some(client) => client,
            None => Client::new(&self.options, self.proxy.clone())?,
        };
        Ok(self.client.insert(client))
    }

    async fn manifest(&mut self, digest: &str) -> Result<Vec<u8>, FetchError> {
        let kept = self.folder.read(Kind::Manifest, digest, MANIFEST_SIZE);
        if let Some(kept) = kept.filter(|kept| folder::digest(kept) == digest) {
            return Ok(kept);
        }
        let manifest = self.download_manifest(digest).await?;
        self.folder.write(Kind::Manifest, digest, &manifest)?;
        Ok(manifest)
    }

    async fn download_manifest(&mut self, digest: &str) -> Result<Vec<u8>, FetchError> {
        let bytes = self
            .short(&format!("manifests/{digest}"), MANIFEST_SIZE)
            .await?;
        self.checked(&folder::digest(&bytes), "the manifest", digest)?;
        Ok(bytes)
    }

    /// A short answer.
    async fn short(&mut self, part: &str, limit: u64) -> Result<Vec<u8>, FetchError> {
        let client = self.client()?;
        let response = client.get(part).await?;
        client.read(response, "a manifest", limit).await
    }

    /// Finds a signature of the key.
    async fn signature(&mut self, key: &PublicKey, digest: &str) -> Result<(), FetchError> {
        let kept = self.folder.read(Kind::Signature, digest, SIGNATURE_SIZE);
        if kept.is_some_and(|kept| key.has_signed(&kept, digest).is_ok()) {
            return Ok(());
        }
        let mut reason = "the registry has no signature for it".to_owned();
        for entry in self.signatures(digest).await? {
            let bundle = match self.bundle(&entry).await {
                Ok(Some(bundle)) => bundle,
                Ok(None) => continue,
                // Whoever can write there can add one that cannot be read.
                Err(error) if matches!(error, FetchError::Missing { .. }) || !error.may_pass() => {
                    reason = error.to_string();
                    continue;
                }
                Err(error) => return Err(error),
            };
            match key.has_signed(&bundle, digest) {
                Ok(()) => return self.folder.write(Kind::Signature, digest, &bundle),
                Err(why) => reason = why.to_owned(),
            }
        }
        Err(FetchError::Unsigned {
            digest: digest.to_owned(),
            reason,
        })
    }

    /// Downloads a signature. Returns `None` for another kind of artifact, such as an SBOM.
    async fn bundle(&mut self, entry: &Part) -> Result<Option<Vec<u8>>, FetchError> {
        let manifest = self.download_manifest(&entry.digest).await?;
        let manifest = Manifest::read(&manifest, &entry.digest)?;
        let layer = manifest.layers.first().filter(|layer| {
            (is_bundle(entry) || layer.media_type.starts_with(BUNDLE))
                && manifest::is_digest(&layer.digest)
        });
        let Some(layer) = layer else {
            return Ok(None);
        };
        self.short(&format!("blobs/{}", layer.digest), SIGNATURE_SIZE)
            .await
            .map(Some)
    }

    /// What refers to a manifest, as far as it may be a signature.
    async fn signatures(&mut self, digest: &str) -> Result<Vec<Part>, FetchError> {
        let list = match self
            .short(&format!("referrers/{digest}"), MANIFEST_SIZE)
            .await
        {
            // An older registry. There, the list is under a tag.
            Err(FetchError::Missing { .. }) => {
                let tag = digest.replacen(':', "-", 1);
                match self.short(&format!("manifests/{tag}"), MANIFEST_SIZE).await {
                    Err(FetchError::Missing { .. }) => return Ok(Vec::new()),
                    other => other?,
                }
            }
            other => other?,
        };
        let mut list = Manifest::read(&list, digest)?.manifests;
        // cosign and some registries list a signature under the type of its configuration, or under none.
        list.retain(|entry| {
            let is_untyped = matches!(entry.artifact_type.as_deref(), None | Some("" | EMPTY));
            (is_bundle(entry) || is_untyped) && manifest::is_digest(&entry.digest)
        });
        list.sort_by_key(|entry| !is_bundle(entry));
        list.truncate(SIGNATURES);
        Ok(list)
    }

    async fn component(&mut self, component: &Part) -> Result<PathBuf, FetchError> {
        let folder = self.folder.clone();
        let part = component.clone();
        let kept = blocking(move || folder.component(&part.digest, part.size)).await?;
        if let Some(kept) = kept {
            return Ok(kept);
        }
        let folder = self.folder.clone();
        let mut file = folder.begin()?;
        let client = self.client()?;
        let mut response = client.get(&format!("blobs/{}", component.digest)).await?;
        while let Some(part) = response.chunk().await.map_err(|e| client.lost(&e))? {
            file.push(&part).map_err(|e| folder.failed(e))?;
            if file.written > component.size {
                break;
            }
        }
        self.checked(&file.digest(), "the component", &component.digest)?;
        tracing::info!(
            registry = self.options.registry,
            repository = self.options.repository,
            digest = self.options.digest,
            "fetched a component"
        );
        folder.keep(Kind::Component, &component.digest, file)
    }

    fn checked(&self, found: &str, what: &str, wanted: &str) -> Result<(), FetchError> {
        match found == wanted {
            true => Ok(()),
            false => Err(FetchError::Digest {
                server: self.options.registry.clone(),
                what: format!("{what} {wanted}"),
                found: found.to_owned(),
            }),
        }
    }
}

fn is_bundle(entry: &Part) -> bool {
    entry
        .artifact_type
        .as_ref()
        .is_some_and(|kind| kind.starts_with(BUNDLE))
}

/// Does something with files on a thread that may block.
async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, FetchError> {
    let done = tokio::task::spawn_blocking(work).await;
    done.map_err(|error| FetchError::Setup(Message::new(error)))
}

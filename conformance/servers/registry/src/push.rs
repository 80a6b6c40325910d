//! A registry, and how components get there.

use std::path::{Path, PathBuf};

use anyhow::Context;
use oci_client::Reference;
use oci_client::client::{
    Certificate, CertificateEncoding, Client, ClientConfig, Config, ImageLayer,
};
use oci_client::secrets::RegistryAuth;
use serde_json::{Value, json};

use crate::front::Front;
use crate::process::Process;
use crate::signer::Signer;

const MANIFEST: &str = "application/vnd.oci.image.manifest.v1+json";
const INDEX: &str = "application/vnd.oci.image.index.v1+json";
const BUNDLE: &str = "application/vnd.dev.sigstore.bundle.v0.3+json";

/// A registry with an empty memory.
pub struct Registry {
    /// The server that clients see.
    pub front: Front,
    /// Another server with the same content, where the first can lead to.
    pub storage: Front,
    process: Process,
}

impl Registry {
    /// Starts the registry and both servers.
    ///
    /// # Errors
    /// When `docker-registry` is not installed.
    pub async fn start() -> anyhow::Result<Self> {
        let process = Process::start().await?;
        let front = Front::start(process.socket()).await?;
        let storage = Front::start(process.socket()).await?;
        let registry = Self {
            front,
            storage,
            process,
        };
        let both = [registry.front.certificate(), registry.storage.certificate()].concat();
        std::fs::write(registry.certificates(), both)?;
        Ok(registry)
    }

    /// Host and port.
    #[must_use]
    pub fn host(&self) -> String {
        format!("localhost:{}", self.front.port())
    }

    /// A file with the certificates of both servers.
    #[must_use]
    pub fn certificates(&self) -> PathBuf {
        self.folder().join("authorities.pem")
    }

    /// A folder that goes away with the registry.
    #[must_use]
    pub fn folder(&self) -> &Path {
        self.process.folder()
    }

    fn client(&self) -> anyhow::Result<Client> {
        // The library wants a provider for the whole process. Another test may have set it.
        let _ = mz_sink_connect::tls::crypto_provider().install_default();
        let certificate = Certificate {
            encoding: CertificateEncoding::Pem,
            data: self.front.certificate().into(),
        };
        let config = ClientConfig {
            tls_certs_only: vec![certificate],
            ..ClientConfig::default()
        };
        Client::try_from(config).context("making a client")
    }

    fn name(&self, repository: &str, tag: &str) -> anyhow::Result<Reference> {
        Ok(format!("{}/{repository}:{tag}", self.host()).parse()?)
    }

    /// Pushes a component as `wkg` and `oras` do, and returns the digest of its manifest.
    ///
    /// # Errors
    /// When the registry does not take it.
    pub async fn push(&self, repository: &str, component: &[u8]) -> anyhow::Result<String> {
        self.push_as(repository, &[("application/wasm", component)])
            .await
    }

    /// Pushes layers with their media types.
    ///
    /// # Errors
    /// When the registry does not take them.
    pub async fn push_as(
        &self,
        repository: &str,
        layers: &[(&str, &[u8])],
    ) -> anyhow::Result<String> {
        let layer = |(media_type, bytes): &(&str, &[u8])| {
            ImageLayer::new(bytes.to_vec(), (*media_type).to_owned(), None)
        };
        let layers: Vec<_> = layers.iter().map(layer).collect();
        let config = r#"{"architecture":"wasm","os":"wasip2","layerDigests":[]}"#;
        let config = Config::new(
            config,
            "application/vnd.wasm.config.v0+json".to_owned(),
            None,
        );
        let client = self.client()?;
        let name = self.name(repository, "latest")?;
        let pushed = client.push(&name, &layers, config, &RegistryAuth::Anonymous, None);
        digest_in(&pushed.await?.manifest_url)
    }

    /// Pushes a signature as cosign does where a registry has no list of what refers to a manifest:
    /// the list is under a tag. Returns the list.
    ///
    /// # Errors
    /// When the registry does not take it.
    pub async fn sign(
        &self,
        repository: &str,
        digest: &str,
        signer: &Signer,
    ) -> anyhow::Result<String> {
        let bundle = signer.says(digest, "https://sigstore.dev/cosign/sign/v1")?;
        self.attach(repository, digest, &[bundle]).await
    }

    /// Pushes bundles in the same way.
    ///
    /// # Errors
    /// When the registry does not take them.
    pub async fn attach(
        &self,
        repository: &str,
        digest: &str,
        bundles: &[String],
    ) -> anyhow::Result<String> {
        let client = self.client()?;
        let tag = digest.replacen(':', "-", 1);
        let name = self.name(repository, &tag)?;
        let empty = self
            .part(&client, &name, "application/vnd.oci.empty.v1+json", "{}")
            .await?;
        let mut entries = Vec::new();
        for bundle in bundles {
            let layer = self.part(&client, &name, BUNDLE, bundle).await?;
            let manifest = json!({
                "schemaVersion": 2,
                "mediaType": MANIFEST,
                "artifactType": BUNDLE,
                "config": empty,
                "layers": [layer],
                "subject": { "mediaType": MANIFEST, "digest": digest, "size": 1 },
            });
            let manifest = manifest.to_string();
            let size = manifest.len();
            let pushed = client
                .push_manifest_raw(&name, manifest, MANIFEST.parse()?)
                .await?;
            entries.push(json!({
                "mediaType": MANIFEST,
                "artifactType": BUNDLE,
                "digest": digest_in(&pushed)?,
                "size": size,
            }));
        }
        let list = json!({ "schemaVersion": 2, "mediaType": INDEX, "manifests": entries });
        let list = list.to_string();
        client
            .push_manifest_raw(&name, list.clone(), INDEX.parse()?)
            .await?;
        Ok(list)
    }

    /// Pushes bytes, and describes them for a manifest.
    async fn part(
        &self,
        client: &Client,
        name: &Reference,
        media_type: &str,
        text: &str,
    ) -> anyhow::Result<Value> {
        let layer = ImageLayer::new(text.to_owned(), media_type.to_owned(), None);
        let digest = layer.sha256_digest();
        client.push_blob(name, layer.data, &digest).await?;
        Ok(json!({ "mediaType": media_type, "digest": digest, "size": text.len() }))
    }
}

/// The digest at the end of a URL.
fn digest_in(url: &str) -> anyhow::Result<String> {
    let (_, digest) = url.rsplit_once('/').context("a URL without a path")?;
    Ok(digest.to_owned())
}

//! The name of a component in a registry, its manifest and its signature can be any text.

use mz_sink_config::Image;
use mz_sink_registry::{Manifest, PublicKey};

use crate::read;

/// A key that has signed nothing here.
const KEY: &str = include_str!("../../../../host/registry/tests/data/signature.pub");

/// The digest of another manifest.
const DIGEST: &str = "sha256:0000000000000000000000000000000000000000000000000000000000000000";

/// Runs one input.
pub fn run(data: &[u8]) {
    let Some(text) = read::<&str>(data) else {
        return;
    };
    if let Ok(image) = Image::parse(text) {
        let parts = image.repository.split('/');
        let are_usual = parts.clone().all(|part| !part.is_empty() && part != "..");
        assert!(are_usual, "{image}");
        assert_eq!(Image::parse(&image.to_string()), Ok(image));
    }
    let manifest = Manifest::read(text.as_bytes(), DIGEST);
    if let Ok(component) = manifest.as_ref().map(|manifest| manifest.component(DIGEST)) {
        match component {
            // It becomes a part of a path.
            Ok(component) => assert!(!component.digest.contains(['/', '.']), "{component:?}"),
            Err(error) => assert!(!error.to_string().contains(char::is_control), "{error:?}"),
        }
    }
    let key = PublicKey::from_pem(KEY.as_bytes()).expect("a key");
    assert!(key.has_signed(text.as_bytes(), DIGEST).is_err());
}

//! Reads manifests: which parts a name in a registry has.

use std::collections::BTreeMap;

use mz_sink_message::Message;
use serde::Deserialize;

use crate::error::FetchError;

/// The media type of a component, as the Wasm OCI artifact layout of the CNCF has it.
const COMPONENT: &str = "application/wasm";

/// The media type that `oras push` gives a file by default, although it does not archive it.
const ORAS_DEFAULT: &str = "application/vnd.oci.image.layer.v1.tar";

/// The annotation with the name of a pushed file.
const TITLE: &str = "org.opencontainers.image.title";

/// Most media types that an error names.
const SHOWN: usize = 5;

/// A manifest, or a list of manifests: what a digest in a registry leads to.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Manifest {
    /// The parts.
    pub layers: Vec<Part>,
    /// The entries, if it is a list.
    pub manifests: Vec<Part>,
}

/// Something that a manifest names.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Part {
    /// What kind of file it is.
    pub media_type: String,
    /// The digest of its bytes. It can be any text.
    pub digest: String,
    /// How many bytes it has.
    pub size: u64,
    /// In a list, what a manifest is about.
    pub artifact_type: Option<String>,
    /// Metadata, such as the name of the file.
    pub annotations: Option<BTreeMap<String, String>>,
}

impl Part {
    fn is_untyped_wasm_file(&self) -> bool {
        let title = self.annotations.as_ref().and_then(|all| all.get(TITLE));
        self.media_type == ORAS_DEFAULT && title.is_some_and(|title| title.ends_with(".wasm"))
    }
}

impl Manifest {
    /// Reads a manifest whose digest is right.
    ///
    /// # Errors
    /// When it is another document.
    pub fn read(bytes: &[u8], digest: &str) -> Result<Self, FetchError> {
        serde_json::from_slice(bytes).map_err(|_| FetchError::NotAComponent {
            digest: digest.to_owned(),
            reason: Message::new("it does not refer to a manifest")
                .advise("use the digest that the registry shows for the component's name"),
        })
    }

    /// The component, whose digest is of the usual form.
    ///
    /// # Errors
    /// When there is none, or more than one.
    pub fn component(&self, digest: &str) -> Result<&Part, FetchError> {
        let not = |reason: Message| FetchError::NotAComponent {
            digest: digest.to_owned(),
            reason,
        };
        if !self.manifests.is_empty() {
            let text = Message::new("it is a list of several images")
                .advise("use the digest of the component's own manifest");
            return Err(not(text.to_owned()));
        }
        let is_typed = |layer: &Part| layer.media_type == COMPONENT;
        let has_typed = self.layers.iter().any(is_typed);
        let mut components = self
            .layers
            .iter()
            .filter(|layer| is_typed(layer) || (!has_typed && layer.is_untyped_wasm_file()));
        let found = components.next().filter(|layer| is_digest(&layer.digest));
        match (found, components.next()) {
            (Some(component), None) => Ok(component),
            (Some(_), Some(_)) => Err(not(
                "it contains several components; push each separately".into()
            )),
            (None, _) => {
                let types = self.layers.iter().take(SHOWN);
                let types: Vec<_> = types.map(|layer| shown(&layer.media_type)).collect();
                Err(not(Message::new(format!(
                    "it has layers of the types [{}]",
                    types.join(", ")
                ))
                .advise(format!(
                    "push it as {COMPONENT}, with `wkg oci push` or `oras push NAME:TAG \
                     sink.wasm:{COMPONENT}`"
                ))))
            }
        }
    }
}

/// Whether this is `sha256:` with 64 hex digits in lower case. It becomes a part of paths and URLs.
pub(crate) fn is_digest(text: &str) -> bool {
    let digits = text.strip_prefix("sha256:").unwrap_or_default();
    let is_hex = |digit: u8| matches!(digit, b'0'..=b'9' | b'a'..=b'f');
    digits.len() == 64 && digits.bytes().all(is_hex)
}

/// A media type that somebody else has written.
fn shown(text: &str) -> String {
    let is_usual = |c: &char| c.is_ascii_alphanumeric() || "/.+-_".contains(*c);
    text.chars().filter(is_usual).take(100).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn component(layers: &[(&str, &str)]) -> Result<String, String> {
        let layer = |(media_type, digest): &(&str, &str)| {
            format!(r#"{{"mediaType":"{media_type}","digest":"{digest}","size":7}}"#)
        };
        let layers: Vec<_> = layers.iter().map(layer).collect();
        let text = format!(r#"{{"schemaVersion":2,"layers":[{}]}}"#, layers.join(","));
        let manifest = Manifest::read(text.as_bytes(), "sha256:d").map_err(|e| e.to_string())?;
        let component = manifest.component("sha256:d").map_err(|e| e.to_string())?;
        Ok(component.digest.clone())
    }

    #[test]
    fn exactly_one_layer_is_the_component() {
        let one = format!("sha256:{}", "1".repeat(64));
        let wasm = ("application/wasm", one.as_str());
        let text = ("text/plain", one.as_str());
        assert_eq!(component(&[text, wasm]), Ok(one.clone()));
        for (layers, says) in [
            (&[wasm, wasm][..], "several components"),
            (&[text], "[text/plain]; push it as application/wasm"),
            (&[], "of the types []"),
            // It would be a part of a path.
            (&[("application/wasm", "sha256:../../x")], "push it as"),
            (&[("a\\u001b[2Jb c", &one)], "[a2Jbc]"),
        ] {
            let error = component(layers).expect_err(says);
            assert!(error.contains(says), "{error}");
        }
    }

    #[test]
    fn a_wasm_file_that_oras_pushed_without_a_type_is_the_component() {
        for (title, is_component) in [("sink.wasm", true), ("README.md", false)] {
            let manifest = serde_json::json!({ "layers": [{
                "mediaType": "application/vnd.oci.image.layer.v1.tar",
                "digest": format!("sha256:{}", "1".repeat(64)),
                "size": 7,
                "annotations": { "org.opencontainers.image.title": title },
            }] });
            let manifest =
                Manifest::read(manifest.to_string().as_bytes(), "d").expect("a manifest");
            assert_eq!(manifest.component("d").is_ok(), is_component);
        }
    }

    #[test]
    fn a_list_and_other_documents_are_told_from_a_manifest() {
        let list = br#"{"manifests":[{"mediaType":"m","digest":"sha256:1","size":1}]}"#;
        let list = Manifest::read(list, "sha256:d").expect("a list");
        let error = list.component("sha256:d").expect_err("a list").to_string();
        assert!(error.contains("list of several images"), "{error}");
        for other in ["", "<html>", r#"{"layers":1}"#] {
            let error = Manifest::read(other.as_bytes(), "sha256:d").expect_err(other);
            assert!(
                error.to_string().contains("does not refer to a manifest"),
                "{error}"
            );
        }
    }
}

//! The settings of a transform.

use schemars::JsonSchema;
use serde::Deserialize;

use super::invalid;
use crate::wording::check_names;
use crate::{Error, Result, View};

/// The precision of the stored numbers of a vector.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Element {
    /// 32 bits.
    #[default]
    F32,
    /// 16 bits.
    F16,
}

/// A vector that a service with OpenAI's embeddings API computes from columns.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Transform {
    /// The attribute, column or field that stores the vector.
    pub attribute: String,
    /// The columns whose text is embedded. Each value that is not null is on its own line.
    pub sources: Vec<String>,
    /// The service, such as `https://api.openai.com/v1/embeddings`. It must be granted. In the
    /// turbopuffer sink, `turbopuffer` selects its native embeddings.
    pub endpoint: String,
    /// The model, such as `text-embedding-3-small`. A suffix such as `#revision=2` is not sent to the
    /// service; changing it makes the next snapshot embed every row again.
    pub model: String,
    /// The number of dimensions: the model's own, or fewer if it supports that.
    #[schemars(range(min = 1, max = 10752))]
    pub dimensions: u32,
    /// The precision of the stored numbers.
    #[serde(default)]
    pub element: Element,
    /// Name of the secret with the service's API key; absent when the service needs none.
    pub api_key_secret: Option<String>,
    /// The maximum number of texts in one request to the service. With native embeddings, the maximum
    /// number of rows in a write, up to 256.
    #[serde(default = "default_batch_texts")]
    #[schemars(range(min = 1, max = 2048))]
    pub batch_texts: u32,
}

fn default_batch_texts() -> u32 {
    128
}

impl Transform {
    /// Returns the model name to send to the service, without the `#revision=` suffix.
    pub fn model_name(&self) -> &str {
        let parts = self.model.split_once("#revision=");
        parts.map_or(&self.model, |(name, _)| name)
    }

    /// Validates the rules that the JSON Schema cannot express. `native` is a non-URL `endpoint`
    /// value to allow, for a target that computes embeddings itself.
    pub fn check(&self, native: Option<&str>) -> Result<(), Error> {
        if let Some(secret) = &self.api_key_secret {
            check_secret_name("transforms.api_key_secret", secret)?;
        }
        let endpoint = self.endpoint.as_str();
        if Some(endpoint) != native
            && !endpoint.starts_with("https://")
            && !endpoint.starts_with("http://")
        {
            let native = native.map_or(String::new(), |name| format!("be `{name}`, or "));
            return Err(invalid(format!(
                "`transforms.endpoint` must {native}start with https:// or http://"
            )));
        }
        if self.sources.is_empty() {
            return Err(invalid("`transforms.sources` must name a column"));
        }
        if !(1..=2048).contains(&self.batch_texts) {
            return Err(invalid("`transforms.batch_texts` must be from 1 to 2048"));
        }
        Ok(())
    }
}

/// Returns an error if `name` is not a valid secret name, for example because the setting `field`
/// holds the API key itself.
pub fn check_secret_name(field: &str, name: &str) -> Result<(), Error> {
    let word = |c: char| c.is_ascii_alphanumeric() || "_-.".contains(c);
    if name.is_empty() || !name.chars().all(word) {
        return Err(invalid(format!(
            "`{field}` must be a secret's name, not the key itself: letters, digits, `_`, `-`, `.`"
        )));
    }
    Ok(())
}

/// Checks the setting `transforms` of a sink with these views.
pub fn check_transforms(transforms: &[Transform], views: &[View]) -> Result {
    for transform in transforms {
        transform.check(None)?;
        check_names("transforms.sources", &transform.sources, views)?;
    }
    Ok(())
}

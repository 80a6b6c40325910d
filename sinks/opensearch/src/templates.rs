//! Index templates, which apply to every new index with a matching name.
//!
//! | from a template | control index | index of a view |
//! | --- | --- | --- |
//! | aliases | removed | attached while readers use it, without tombstones |
//! | `_source` | overridden | kept, because it may be deliberate; `check` warns |

use mz_sink_guest::wording::warning;
use mz_sink_guest::{Clock, Error, Failure, Http, Info, Log};
use serde_json::{Value, json};

use crate::client::{Client, Trouble};
use crate::requests::{
    Aliases, Described, control_index_name, document_alias, existing, is_control_index, parsed,
};
use crate::sink::OpenSearch;
use crate::source::{SourceFilter, matches, strings};

/// The fields without which a control document cannot be read.
const CONTROL_FIELDS: [&str; 3] = ["checkpoint", "active", "written_at"];

/// The mapping of a control index. It states defaults, in order to override templates.
pub(crate) fn control_mapping() -> Value {
    json!({
        "dynamic": false,
        "enabled": false,
        "_routing": { "required": false },
        "_source": { "enabled": true, "includes": [], "excludes": [] },
    })
}

pub(crate) struct Template {
    name: String,
    source: SourceFilter,
    /// The server appends its `includes` and `excludes` to those of a new index.
    is_legacy: bool,
}

/// Names templates in a message.
fn named(templates: &[Template]) -> String {
    let names: Vec<_> = templates.iter().map(|field| field.name.as_str()).collect();
    if names.is_empty() {
        return "an index template".into();
    }
    format!("index template `{}`", names.join("` or `"))
}

fn drops_checkpoint(templates: &[Template], then: &str) -> Error {
    let message = format!(
        "the `_source` settings of {} keep the control index from storing the checkpoint",
        named(templates)
    );
    Error::permanent("index-template", message).advise(format!(
        "Set `control_index` to a name that the template does not match, or remove those \
         settings{then}"
    ))
}

impl<H: Http> Client<H> {
    /// The templates for an index. Failures are ignored, because listing them takes a cluster privilege
    /// that the sink does not otherwise need.
    pub(crate) fn templates(&self, index: &str) -> Vec<Template> {
        let get = |path| -> Value {
            let response = self.send("GET", path, Vec::new());
            response
                .and_then(|response| parsed(&response))
                .unwrap_or_default()
        };
        // Global templates do not apply to hidden indices.
        let applies = |template: &Value| {
            let patterns = strings(&template["index_patterns"]);
            !patterns.contains(&"*") && patterns.iter().any(|pattern| matches(pattern, index))
        };
        let composable = get("/_index_template");
        let composable = composable["index_templates"].as_array().into_iter();
        let chosen = composable
            .flatten()
            .map(|entry| (&entry["name"], &entry["index_template"]))
            .filter(|(_, template)| applies(template))
            .max_by_key(|(_, template)| template["priority"].as_u64());
        if let Some((name, template)) = chosen {
            let components = get("/_component_template");
            let parts = strings(&template["composed_of"])
                .into_iter()
                .filter_map(|name| {
                    let mut all = components["component_templates"].as_array()?.iter();
                    Some(&all.find(|component| component["name"] == name)?["component_template"])
                });
            let source = parts
                .chain([template])
                .rev()
                .find_map(|part| part.pointer("/template/mappings/_source"));
            return vec![Template {
                name: name.as_str().unwrap_or_default().into(),
                source: SourceFilter(source.cloned().unwrap_or_default()),
                is_legacy: false,
            }];
        }
        let legacy = get("/_template");
        let legacy = legacy.as_object().into_iter().flatten();
        legacy
            .filter(|(_, template)| applies(template))
            .map(|(name, template)| Template {
                name: name.clone(),
                source: SourceFilter(template["mappings"]["_source"].clone()),
                is_legacy: true,
            })
            .collect()
    }

    /// Describes the control index, if it exists, with only the aliases that the sink did not add.
    ///
    /// # Errors
    /// `index-template` if it cannot store a checkpoint.
    pub(crate) fn control_index(&self, alias: &str) -> Result<Option<Described>, Error> {
        let index = self.describe(alias)?;
        let Some(mut index) = index.filter(|index| is_control_index(&index.name, alias)) else {
            return Ok(None);
        };
        if !CONTROL_FIELDS.iter().all(|field| index.source.keeps(field)) {
            let then = format!(" and delete index `{}`", index.name);
            return Err(drops_checkpoint(&self.templates(&index.name), &then));
        }
        index.aliases.remove(alias);
        index.aliases.remove(&document_alias(&index.name));
        Ok(Some(index))
    }

    /// Removes the aliases of a control index that was never used, which only templates can have added.
    pub(crate) fn prepare_control_index(&self, alias: &str) -> Result<(), Error> {
        if let Some(index) = self.control_index(alias)?
            && !index.aliases.is_empty()
            && self.count_all(&index.name)? == 0
        {
            self.detach(&index.name, &index.aliases)?;
        }
        Ok(())
    }

    pub(crate) fn detach(&self, index: &str, aliases: &Aliases) -> Result<(), Error> {
        let remove = |alias| json!({ "remove": { "index": index, "alias": alias } });
        let actions: Vec<_> = aliases.keys().map(remove).collect();
        if actions.is_empty() {
            return Ok(());
        }
        let detached = existing(self.update_aliases(&actions));
        detached.map(drop).map_err(Trouble::of_idempotent)
    }
}

impl<H: Http + Clock + Log> OpenSearch<H> {
    /// The warnings of `check` about what templates have done, or would do to new indices.
    pub(crate) fn check_templates(&self) -> Result<Vec<Failure>, Error> {
        let mut warnings = Vec::from_iter(self.check_control_templates()?);
        for (view, active) in self.control.incarnations().active.into_iter().enumerate() {
            let index = active.unwrap_or_else(|| self.names[view].name(&Info::default(), ""));
            let existing = self.client.describe(&index)?;
            let templates = self.client.templates(&index);
            let filters = templates.iter().map(|template| &template.source);
            let filters =
                Vec::from_iter(filters.chain(existing.as_ref().map(|existing| &existing.source)));
            let fields = self.tables[view]
                .fields
                .iter()
                .map(|field| field.name.as_str());
            let is_dropped = |field: &&str| filters.iter().any(|filter| !filter.keeps(field));
            let dropped = Vec::from_iter(fields.filter(is_dropped));
            if !dropped.is_empty() {
                warnings.push(warning(
                    format!(
                        "{} omits `{}` from the `_source` of `{}`, so neither readers nor \
                         `verify` get those values",
                        named(&templates),
                        dropped.join("`, `"),
                        self.aliases[view]
                    ),
                    "unless that is intended, change the template and run `mz-wasm-sink \
                     resnapshot`",
                ));
            }
        }
        Ok(warnings)
    }

    fn check_control_templates(&self) -> Result<Option<Failure>, Error> {
        let alias = &self.owner.control;
        let Some(index) = self.client.control_index(alias)? else {
            let mut templates = self.client.templates(&control_index_name(alias, ""));
            templates.retain(|template| {
                template.is_legacy
                    && !CONTROL_FIELDS
                        .iter()
                        .all(|field| template.source.selects(field))
            });
            if templates.is_empty() {
                return Ok(None);
            }
            return Err(drops_checkpoint(&templates, ""));
        };
        let aliases: Vec<_> = index.aliases.into_keys().collect();
        Ok((!aliases.is_empty()).then(|| {
            let name = &index.name;
            let aliases = aliases.join(",");
            warning(
                format!(
                    "the alias `{aliases}`, probably from {}, shows readers the checkpoint",
                    named(&self.client.templates(name))
                ),
                format!(
                    "send `DELETE /{name}/_alias/{aliases}`, and run `mz-wasm-sink resnapshot` if \
                     it also shows tombstones"
                ),
            )
        }))
    }
}

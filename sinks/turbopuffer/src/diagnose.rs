//! Checks the permissions of the API key, the attributes' types and options, and the settings of active
//! namespaces. `open` has already needed the read permission.

use std::collections::BTreeMap;

use mz_sink_guest::text::Type;
use mz_sink_guest::wording::{log_failure, report_finding, warning};
use mz_sink_guest::{Clock, Diagnose, Error, Failure, Http, Level, Log, StoredView};
use serde_json::{Map, Value, json};

use crate::client::Trouble;
use crate::config::NATIVE_ENDPOINT;
use crate::findings::Findings;
use crate::namespace_settings::not_applied;
use crate::schema::{Attribute, Table};
use crate::sink::Turbopuffer;
use crate::types::{AttributeType, Encoding, Rounding};

impl<H: Http + Clock + Log> Diagnose for Turbopuffer<H> {
    fn diagnose(&mut self) -> Result<Vec<String>, Error> {
        self.check_template(|view| {
            let stored = StoredView::find(self.control.text(), &self.tables[view].view);
            stored.is_some_and(|stored| stored.needs_snapshot)
        })?;
        let prefix = self.names[0].prefix();
        // The prefix shows that the sink owns this name, and no snapshot gets it.
        let scratch = format!("{prefix}check");
        let mut findings = Findings::default();
        let mut warnings = Vec::new();
        match self.add_refused_options(&scratch, &mut findings) {
            Ok(()) => {}
            Err(trouble) if trouble.is_forbidden() => warnings.push(Failure::new("", format!(
                "the options in `schema` and `full_text_search` were not checked, because the API key may \
                 not create and delete the empty namespace `{scratch}`"
            ))),
            Err(trouble) => return Err(trouble.of_idempotent()),
        }
        // This write creates no namespace.
        match self.client.declare(&scratch, &self.tables[0]) {
            Ok(_) | Err(Trouble::NoNamespace(_)) => {}
            // The findings already name the attributes.
            Err(trouble) if is_refusal(&trouble) && !findings.is_empty() => {}
            Err(trouble) if trouble.is_forbidden() => {
                return Err(Error::permanent(
                    "forbidden",
                    "the API key lacks the write permission",
                )
                .advise("use a key that can read and write"));
            }
            Err(trouble) => return Err(trouble.of_idempotent()),
        }
        for transform in &self.config.transforms {
            if transform.endpoint != NATIVE_ENDPOINT {
                match mz_sink_guest::embeddings::check_service(self.client.host(), transform) {
                    Err(error @ Error::Permanent(_)) => findings.extend(error),
                    checked => checked?,
                }
            }
        }
        for (view, table) in self.tables.iter().enumerate() {
            let narrower = self.snapshot_warnings(view).into_iter();
            warnings.extend(narrower.map(|problem| Failure::new("", problem)));
            warnings.extend(self.schema_warning(&table.view)?);
        }
        match self.client.list(prefix, None) {
            Ok(_) => {}
            Err(trouble) if trouble.is_forbidden() => warnings.push(warning(
                "the API key lacks the list permission, so the sink can delete only the \
                 namespaces that its control document names",
                "use a key with the list or admin permission to also clean up after a deleted \
                 control document",
            )),
            Err(trouble) => return Err(trouble.of_idempotent()),
        }
        for warning in &warnings {
            report_finding(self.client.host(), Level::Warn, warning, "");
        }
        findings.refuse(self.client.host()).map(|()| Vec::new())
    }
}

fn is_refusal(trouble: &Trouble) -> bool {
    trouble.is_unexplained()
        || matches!(trouble, Trouble::BadRequest(_) | Trouble::SchemaConflict(_))
}

impl<H: Http + Clock + Log> Turbopuffer<H> {
    /// The warnings about what a snapshot of a view would lose in types that are narrower than its columns.
    pub(crate) fn snapshot_warnings(&self, view: usize) -> Vec<String> {
        let typed = Some(&self.tables[view]).filter(|table| table.has_typed_values);
        typed.into_iter().flat_map(narrower_types).collect()
    }

    /// Adds a finding for each attribute whose configured options turbopuffer refuses.
    fn add_refused_options(&self, scratch: &str, findings: &mut Findings) -> Result<(), Trouble> {
        for table in &self.tables {
            for attribute in &table.customized {
                let refusal = self.refusal_of_options(scratch, table, attribute)?;
                findings.add(refusal.map_or(Ok(()), Err));
            }
        }
        Ok(())
    }

    /// Returns the error if turbopuffer refuses an attribute's configured options. It validates only
    /// a schema that it applies, so this creates the empty namespace `scratch`, and deletes it again.
    fn refusal_of_options(
        &self,
        scratch: &str,
        table: &Table,
        attribute: &str,
    ) -> Result<Option<Error>, Trouble> {
        let mut schema: Map<String, Value> =
            serde_json::from_str(&table.schema).unwrap_or_default();
        let vector = schema[attribute]["embed"]["attribute"].clone();
        schema.retain(|name, _| name == "id" || name == attribute || vector == **name);
        let has_vector = schema.values().any(|entry| entry.get("ann").is_some());
        let mut request = json!({ "create_namespace": true, "schema": schema });
        if has_vector && let Some(metric) = table.distance_metric {
            request["distance_metric"] = json!(metric);
        }
        let delete = || self.client.delete(&[scratch.into()]);
        // An interrupted check may have left the namespace with another schema. This also keeps a key
        // that may not delete from creating it.
        delete()?;
        let created = self.client.try_options(scratch, &request);
        delete()?;
        match created {
            Ok(_) => Ok(None),
            Err(trouble) if is_refusal(&trouble) => {
                let Error::Permanent(mut failure) = trouble.of_idempotent() else {
                    return Ok(None);
                };
                let subject = format!(
                    "the attribute `{attribute}` of `{}` cannot be declared: ",
                    table.view
                );
                failure.message.insert_str(0, &subject);
                Ok(Some(Error::Permanent(failure)))
            }
            Err(trouble) => Err(trouble),
        }
    }

    /// Warns of each filterable number that is stored as a string.
    pub(crate) fn warn_of_string_numbers(&self) {
        let message = "a filterable number is stored as a string, so 100 sorts before 25: to compare it \
                       as a number, set the column to \"float\" in `types` and take a new snapshot";
        for table in &self.tables {
            for attribute in table.attributes.iter().filter(|a| a.sorts_as_string) {
                let column = &table.columns[attribute.column];
                let fields = [("view", &*table.view), ("column", column)];
                self.client.host().log(Level::Warn, message, &fields);
            }
        }
    }

    /// Warns if an active namespace lacks the configured encryption or sharding. The host notices a changed
    /// setting, but not in a checkpoint of a release that did not have it.
    pub(crate) fn warn_of_unapplied_settings(&self) {
        if self.config.encryption.is_none() && self.config.sharding.is_none() {
            return;
        }
        for namespace in self.control.incarnations().active.iter().flatten() {
            let Ok(metadata) = self.client.metadata(namespace) else {
                continue;
            };
            for setting in not_applied(&self.config, &metadata) {
                log_failure(
                    self.client.host(),
                    Level::Warn,
                    &warning(
                        "the active namespace was created without this setting",
                        "run `mz-wasm-sink resnapshot` to apply it",
                    ),
                    &[("namespace", namespace), ("setting", setting)],
                );
            }
        }
    }
}

/// A warning for each way in which attributes are narrower than their columns.
fn narrower_types(table: &Table) -> impl Iterator<Item = String> {
    let mut columns = BTreeMap::<_, Vec<_>>::new();
    for attribute in &table.attributes {
        let restrictions = restrictions(attribute);
        if !restrictions.is_empty() {
            let name = format!("`{}`", table.columns[attribute.column]);
            columns.entry(restrictions).or_default().push(name);
        }
    }
    columns.into_iter().map(|(restrictions, columns)| {
        format!(
            "turbopuffer's type is narrower than {} of `{}`: {}",
            columns.join(", "),
            table.view,
            restrictions.join("; ")
        )
    })
}

fn restrictions(attribute: &Attribute) -> Vec<&'static str> {
    use AttributeType::{Datetime, Float, Uint};
    let scalar = match &attribute.value_type {
        Type::Array(element) | Type::List(element) => &**element,
        scalar => scalar,
    };
    let rounding = match attribute.rounding {
        _ if attribute.exact_name.is_some() => None,
        Some(Rounding::Float16) => Some("values are rounded to 16-bit floats"),
        Some(Rounding::Float32) if *scalar != Type::Float32 => {
            Some("values are rounded to 32-bit floats")
        }
        Some(Rounding::Float64) => Some("values are rounded to 64-bit floats"),
        Some(Rounding::Milliseconds) => Some("values are truncated to milliseconds"),
        _ => None,
    };
    let range = match attribute.encoding {
        Encoding::Float | Encoding::Float32 | Encoding::NumericAsFloat | Encoding::Array(Float) => {
            Some("a row with NaN or an infinity is a dead letter")
        }
        Encoding::Datetime { .. } | Encoding::Midnight | Encoding::Array(Datetime) => {
            Some("a row outside the years 1 to 9999 is a dead letter")
        }
        Encoding::Unsigned | Encoding::Array(Uint)
            if matches!(scalar, Type::Int16 | Type::Int32 | Type::Int64) =>
        {
            Some("a row with a negative value is a dead letter")
        }
        Encoding::Vector { .. } => {
            Some("a row with NULL, NaN, an infinity or another length is a dead letter")
        }
        _ => None,
    };
    let shape = matches!(attribute.encoding, Encoding::Array(_))
        .then_some("a row with a NULL element or several dimensions is a dead letter");
    [rounding, range, shape].into_iter().flatten().collect()
}

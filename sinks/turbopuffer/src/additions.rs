//! Passes the indexes and the pinning that an operator has added to a namespace on to its successor.
//!
//! The sink leaves alone what the configuration does not name, and so does a snapshot. Setting an index
//! or `pinning` to `false` removes it.

use std::num::NonZeroU32;

use mz_sink_guest::{Clock, Error, Http, Level, Log};
use serde::Deserialize;
use serde_json::{Map, Value, json};

use crate::client::{Operation, Trouble, with_advice};
use crate::namespace_settings::Pinning;
use crate::schema::Table;
use crate::schema_updates::INDEXES;
use crate::sink::Turbopuffer;
use crate::tenants::template;

const DROP_THE_INDEX: &str = "The write had the indexes of the namespace that the snapshot replaces; \
                              to do without one, set it to `false` in `schema`";

impl<H: Http + Clock + Log> Turbopuffer<H> {
    /// Lets the new namespaces of tenants inherit from those that readers search, if `incarnation` is a
    /// snapshot that replaces them.
    pub(crate) fn inherit_for_tenants(
        &self,
        table: &Table,
        incarnation: &str,
        tenants: &[&str],
    ) -> Result<(), Error> {
        let mut views = self.tables.iter().zip(self.control.incarnations().active);
        let Some((_, Some(former))) = views.find(|(other, _)| other.view == table.view) else {
            return Ok(());
        };
        if former == incarnation {
            return Ok(());
        }
        let successions = tenants.iter().map(|tenant| {
            let old = template::namespace(&former, tenant);
            (old, template::namespace(incarnation, tenant))
        });
        self.inherit(table, &Vec::from_iter(successions))
    }

    /// Gives the second namespace of each pair the added indexes of the first, and notes its pinning for
    /// the switch of readers.
    pub(crate) fn inherit(
        &self,
        table: &Table,
        successions: &[(String, String)],
    ) -> Result<(), Error> {
        let client = &self.client;
        let configured: Map<String, Value> = serde_json::from_str(&table.schema)?;
        let mut declarations = Vec::new();
        let start = |(old, _): &(String, String)| client.start_metadata(old);
        let read = client.pipeline(successions, true, start, |(_, new), pending| {
            let metadata: Value = match pending.parse() {
                Err(Trouble::NoNamespace(_)) => return Ok(()),
                metadata => metadata?,
            };
            if self.config.pinning.is_none()
                && let Some(pinning) = pinning(&metadata)
            {
                let mut inherited = self.inherited_pinning.borrow_mut();
                inherited.insert(new.clone(), pinning);
            }
            let schema = with_added_indexes(&configured, &metadata["schema"]);
            if !schema.is_empty() {
                declarations.push((new.clone(), schema));
            }
            Ok(())
        });
        read.map_err(Trouble::of_idempotent)?;
        for (namespace, schema) in declarations {
            self.declare_inherited(&namespace, &schema)?;
        }
        Ok(())
    }

    fn declare_inherited(&self, namespace: &str, schema: &Map<String, Value>) -> Result<(), Error> {
        let client = &self.client;
        let body = json!({ "create_namespace": false, "schema": schema }).to_string();
        let declare = || {
            let writing = client.start_write(namespace, body.clone().into(), Operation::Write);
            writing.wait()
        };
        match client.retrying(declare) {
            Ok(_) => {}
            Err(Trouble::BadRequest(failure) | Trouble::SchemaConflict(failure)) => {
                return Err(Error::Permanent(with_advice(failure, DROP_THE_INDEX)));
            }
            Err(trouble) => return Err(trouble.of_idempotent()),
        }
        let attributes = Vec::from_iter(schema.keys().map(String::as_str)).join(", ");
        let fields = [("namespace", namespace), ("attributes", &attributes)];
        let message = "the new namespace inherits indexes that are not configured";
        client.host().log(Level::Info, message, &fields);
        Ok(())
    }
}

fn pinning(metadata: &Value) -> Option<Pinning> {
    let pinning = metadata.get("pinning").filter(|value| value.is_object())?;
    let replicas = NonZeroU32::deserialize(&pinning["replicas"]).unwrap_or(NonZeroU32::MIN);
    Some(Pinning::Replicas { replicas })
}

/// The schema entries of the attributes that have an index in `stored` which `configured` does not mention.
/// An index does not outlast the type of its attribute.
fn with_added_indexes(configured: &Map<String, Value>, stored: &Value) -> Map<String, Value> {
    let mut schema = Map::new();
    for (name, wanted) in configured {
        let stored = &stored[name];
        if wanted["type"].is_null() || wanted["type"] != stored["type"] {
            continue;
        }
        for index in INDEXES {
            let is_on = !matches!(stored[index], Value::Null | Value::Bool(false));
            if is_on && wanted[index].is_null() {
                // A new index would otherwise change the default of `filterable`.
                let base = json!({ "type": wanted["type"], "filterable": wanted["filterable"] });
                schema.entry(name).or_insert(base)[index] = stored[index].clone();
            }
        }
    }
    schema
}

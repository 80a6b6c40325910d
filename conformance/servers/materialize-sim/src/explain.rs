//! The forms of EXPLAIN that a consumer uses: for proved keys, for inputs, and to detect feature flags.
//! Also `pg_typeof`, which the planner alone evaluates.

use crate::error::SqlError;
use crate::session::Session;
use crate::statement::{Explain, Relation};
use crate::types::{Column, TEXT};
use crate::wire::Stop;

impl Session {
    /// As in the recording `nested_types`.
    pub(crate) async fn types_of(&mut self, names: &[String], from: &Relation) -> Result<(), Stop> {
        let object = self.relation(from)?;
        let types = names.iter().map(|name| {
            let column = object.columns.iter().find(|column| column.name == *name);
            let unknown = || SqlError::new("42703", format!("column \"{name}\" does not exist"));
            column
                .map(|column| Some(column.sql_type.clone()))
                .ok_or_else(unknown)
        });
        let row = types.collect::<Result<Vec<_>, _>>()?;
        self.wire.describe(&vec![
            Column::exact("pg_typeof", "text", TEXT, -1);
            names.len()
        ]);
        let cluster = self.variables.get("cluster").to_owned();
        self.check_privileges(&object, &cluster)?;
        self.send_result(&[row]).await
    }

    pub(crate) async fn explain(&mut self, explain: Explain) -> Result<(), Stop> {
        let cluster = self.variables.get("cluster").to_owned();
        let plan = match explain {
            Explain::Keys(relation) => {
                let object = self.relation(&relation)?;
                self.wire
                    .describe(&[Column::exact("Optimized Plan", "text", TEXT, -1)]);
                self.check_privileges(&object, &cluster)?;
                let name = object.name();
                let arity = object.columns.len();
                let keys = object
                    .key()
                    .map(|key| format!("{key:?}"))
                    .unwrap_or_default();
                let properties = format!("// {{ arity: {arity}, keys: \"({keys})\" }}");
                let indexes = &self.world.inner().indexes;
                let index = indexes
                    .iter()
                    .find(|i| i.on == object.id() && i.cluster == cluster);
                match index.map(|index| &index.name) {
                    Some(index) => format!(
                        "Explained Query:\n  ReadIndex on={} {index}=[*** full scan ***] {properties}\n\n\
                         Used Indexes:\n  - {}.{}.{index} (*** full scan ***)",
                        name.item, name.database, name.schema
                    ),
                    None => format!(
                        "Explained Query:\n  ReadStorage {name} {properties}\n\nSource {name}"
                    ),
                }
            }
            Explain::Pushdown(from, filter) => {
                return self.explain_pushdown(&from, &filter, &cluster).await;
            }
            Explain::RawPlan(query) => {
                let plan = self.raw_plan(&query, &cluster)?;
                self.wire
                    .describe(&[Column::exact("Raw Plan", "text", TEXT, -1)]);
                self.answer(&[vec![Some(plan)]]).await?;
                self.wire.complete("SELECT 1");
                return Ok(());
            }
            Explain::ConstantView { name, options } => {
                self.wire
                    .describe(&[Column::exact("Physical Plan", "text", TEXT, -1)]);
                let name = self.new_name(&name)?;
                let inner = self.world.inner();
                inner.features.require(&options.features())?;
                if inner.find(&name).is_some() {
                    return Err(SqlError::unsupported("EXPLAIN CREATE of an existing name").into());
                }
                format!("{name}:\n  →Constant (1 row)")
            }
        };
        let text = format!("{plan}\n\nTarget cluster: {cluster}\n");
        self.answer(&[vec![Some(text)]]).await?;
        self.wire.complete("SELECT 1");
        Ok(())
    }
}

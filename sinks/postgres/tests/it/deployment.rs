//! Starts a sink with checkpoints as the host writes them, for the tests of what reads checkpoints.

use mz_sink_core::types::{ColumnType, View};
use mz_sink_guest::convergent::digest;
use mz_sink_guest::{Info, Sink};
use serde_json::{Map, Value, json};

use crate::rows::{TestBatch, view};
use crate::server::RUNTIME;
use crate::world::{Outcome, World};

/// The view `t`, whose first column is its key.
pub fn t(columns: &str) -> Vec<View> {
    vec![view("t", columns, &[columns.split_once(' ').unwrap().0])]
}

/// A sink that has committed a snapshot with these rows.
pub fn deployed(views: Vec<View>, config: Value, rows: &[&str]) -> World {
    let mut world = World::new(views, config, "");
    world.deploy(rows).unwrap();
    world
}

impl World {
    /// Restarts with other columns in the view `t`.
    pub fn swap(&mut self, columns: &str, rows: &[&str]) -> Outcome {
        self.views = t(columns);
        self.deploy(rows)
    }

    /// Starts the sink, takes an epoch, and writes a snapshot of all views.
    pub fn deploy(&mut self, rows: &[&str]) -> Outcome {
        self.deploy_from("public", rows)
    }

    /// The same with the objects of another schema in Materialize.
    pub fn deploy_from(&mut self, schema: &str, rows: &[&str]) -> Outcome {
        self.start()?;
        let identity = |view: &View| {
            let columns = view.columns.iter();
            let columns = columns.map(|column| (&column.name, sql_name(&column.ty)));
            let key = view.key.iter().map(|at| &view.columns[*at].name);
            json!({
                "name": view.name,
                "object": format!("{schema}.{}", view.name),
                "key": key.collect::<Vec<_>>(),
                "columns": columns.collect::<Vec<_>>(),
            })
        };
        let now: Vec<_> = self.views.iter().map(identity).collect();
        let stored: Value =
            serde_json::from_str(self.checkpoint.as_deref().unwrap_or("{}")).unwrap();
        let committed = stored["frontier"].is_string().then_some(self.frontier);
        // Until its snapshot commits, a view keeps its former identity, and an added one has none.
        let mut former = stored["views"].as_array().unwrap_or(&now).clone();
        former.retain(|then| now.iter().any(|view| view["name"] == then["name"]));
        for view in &mut former {
            view["needs_snapshot"] = true.into();
        }
        self.store(&former, committed, None)?;
        self.store(&now, committed, Some(rows))
    }

    /// Writes a snapshot, or else only the checkpoint.
    fn store(
        &mut self,
        views: &[Value],
        committed: Option<u64>,
        snapshot: Option<&[&str]>,
    ) -> Outcome {
        let rows = self.rows(snapshot.unwrap_or_default());
        let upper = self.frontier + if snapshot.is_some() { 10 } else { 0 };
        let info = Info {
            lower: self.frontier,
            upper,
            committed,
            generation: 1,
            epoch: 1,
            rows: rows.len() as u64,
            bytes: 0,
            snapshot_of: if snapshot.is_some() {
                (0..self.views.len() as u32).collect()
            } else {
                Vec::new()
            },
        };
        let settings: Map<_, _> = views.iter().map(|view| self.digests(view)).collect();
        let next = json!({
            "nonce": format!("0 {}", json!({ "paths": "", "settings": settings })),
            "frontier": snapshot.map(|_| upper).or(committed).map(|at| at.to_string()),
            "views": views,
        })
        .to_string();
        let mut batch = TestBatch::new(&self.views, info, &rows, self.in_chunk);
        let sink = self.sink.as_mut().unwrap();
        sink.write(&mut batch, self.checkpoint.as_deref(), &next)?;
        self.frontier = upper;
        self.checkpoint = Some(next);
        Ok(())
    }

    fn digests(&self, view: &Value) -> (String, Value) {
        let name = view["name"].as_str().unwrap();
        let columns = view["columns"].as_array().unwrap();
        let mut digests = Map::new();
        for (setting, path) in [
            ("name", "tables/{view}/name"),
            ("rename", "tables/{view}/rename/{column}"),
        ] {
            let mut value = self.config["tables"][name][setting].clone();
            if let Some(entries) = value.as_object_mut() {
                entries.retain(|entry, _| columns.iter().any(|column| column[0] == *entry));
                entries.sort_keys();
            }
            if !value.is_null() && value != json!({}) {
                let selected = json!({ "tables": { name: { setting: value } } });
                digests.insert(path.into(), digest(&selected.to_string())[..16].into());
            }
        }
        if let Some(attribute) = self.config["transforms"][0]["attribute"].as_str() {
            digests.insert("transforms/*/attribute".into(), digest(attribute).into());
        }
        (name.into(), digests.into())
    }

    /// Sets `rename` for the view `t`.
    pub fn rename(&mut self, rename: Value) {
        self.config["tables"]["t"]["rename"] = rename;
    }

    /// Runs the statements at the end of an error.
    pub fn follow_advice(&self, message: &str) {
        self.run(message.rsplit_once("run ").unwrap().1);
    }

    /// Connects with a role that may write to the tables but does not own them.
    pub fn disown(&mut self) {
        let role = format!("{}_other", self.database.name());
        let cluster = self.database.cluster();
        RUNTIME.block_on(cluster.create_role(&role)).unwrap();
        self.run(&format!(
            "GRANT ALL ON ALL TABLES IN SCHEMA public TO {role}"
        ));
        self.server.url = cluster.url(&role, self.database.name());
    }
}

fn sql_name(ty: &ColumnType) -> &'static str {
    let names = [
        "integer",
        "bigint",
        "uint8",
        "numeric",
        "double precision",
        "text",
        "date",
        "timestamp without time zone",
        "timestamp with time zone",
    ];
    let is_it = |name: &&str| mz_sink_core::catalog::column_type(name, -1) == *ty;
    names.into_iter().find(is_it).unwrap()
}

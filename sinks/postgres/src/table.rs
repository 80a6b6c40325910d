//! The table of a view, as the sink writes it.

use std::collections::BTreeSet;

use mz_sink_guest::embeddings::{Element, Embedder, with_columns};
use mz_sink_guest::text::Type;
use mz_sink_guest::{ColumnType, Error, View};

use crate::catalog::{Reference, Relation};
use crate::config::{History, OnExisting, OnNul, OnViolation, Settings};
use crate::conversion::Conversion;
use crate::deferred::Deferred;
use crate::form::Form;
use crate::lookup::KeyIndex;
use crate::names::{self, qualified, quoted};
use crate::null_key::NullKey;
use crate::room::Room;
use crate::schema_change::Ddl;
use crate::soft_delete::{self, SoftDelete};

/// The column with a row's multiplicity, in the table of a view without a key.
pub(crate) const COUNT: &str = "mz_count";

/// The column with a row's digest, which is the primary key of such a table.
pub(crate) const ROW_ID: &str = "mz_row_id";

/// The columns that PostgreSQL adds to every table.
const SYSTEM_COLUMNS: [&str; 6] = ["tableoid", "xmin", "cmin", "xmax", "cmax", "ctid"];

/// The table of a view.
#[derive(Debug, Default)]
pub(crate) struct Table {
    /// The name of the view.
    pub view: String,
    pub name: String,
    /// The full name in SQL.
    pub sql: String,
    /// The name for reads, updates and deletes. It has `ONLY` if other tables inherit from this
    /// one.
    pub own_rows: String,
    /// The columns that the sink writes.
    pub columns: Vec<Column>,
    /// Whether existing rows get an `UPDATE`, and are not proposed as inserts first.
    pub updates_first: bool,
    /// Whether the table has row triggers, which may skip an update.
    pub has_triggers: bool,
    /// Whether one of those triggers runs before its row is written, as it must to skip the row.
    pub may_skip_rows: bool,
    /// The names of the row triggers that run before an insert, and may skip it.
    pub insert_triggers: Vec<String>,
    /// Whether one of the `insert_triggers` seems to move rows to another table.
    pub moves_rows: bool,
    /// Whether updates and inserts keep the order of their batch, on which a trigger can depend.
    pub merges: bool,
    /// Indexes of the columns that identify a row.
    pub key: Vec<usize>,
    pub index: KeyIndex,
    /// The handling of a NULL that the key cannot hold. `None` until that is decided.
    pub null_key: Option<NullKey>,
    /// Whether the view has no key, so that equal rows are counted.
    pub is_counted: bool,
    /// Whether no sink has created the table, so that the application may have rows in it.
    pub is_shared: bool,
    /// Set if rows are marked instead of deleted. The column is not among `columns`.
    pub soft_delete: Option<SoftDelete>,
    /// Set if the table keeps every version of a row. The columns for that are not among `columns`.
    pub history: Option<History>,
    /// See [`OnNul::Replace`].
    pub replaces_nul: bool,
    pub on_existing: OnExisting,
    pub on_violation: OnViolation,
    /// How rows release their unique values, so that they can swap them.
    pub room: Room,
    /// Whether only rows that collide are set to NULL, because a trigger or a generated column sees that value.
    pub makes_room_on_demand: bool,
    /// Whether a foreign key refers to the table, possibly its own.
    pub is_referenced: bool,
    /// Whether deleting a row and inserting it again could lose data: rows that refer to it, or its further
    /// columns.
    pub has_dependent_data: bool,
    /// Whether the old row stays when its update is rejected, because deleting it could destroy the
    /// application's data: rows that refer to it, or its further columns.
    pub keeps_stale_rows: bool,
    /// The foreign keys from tables of the sink that deletes from this table must wait for.
    pub children: Vec<Reference>,
    /// The deferrable constraints under which a row can collide with a stale one.
    pub deferred: Vec<Deferred>,
    /// The DDL that gives the table this shape. It runs in the transaction of the snapshot.
    pub ddl: Option<Ddl>,
    /// The columns that the planned snapshot stops writing, and that stay in the table.
    pub removed_columns: Vec<String>,
    /// The embedding transforms. Each adds a vector column and a hash column after the view's.
    pub embedders: Vec<Embedder>,
}

/// A column that the sink writes.
#[derive(Debug)]
pub(crate) struct Column {
    pub name: String,
    /// The name in SQL.
    pub sql: String,
    pub source: Source,
    pub form: Form,
    /// The type in the table, without length or precision.
    pub sql_type: String,
    /// The type that the column has, or is to be created with.
    pub declared_type: String,
    /// Whether that is a domain over `sql_type`.
    pub is_domain: bool,
    /// Whether it is in the key, and the key's index treats its NULL as a value.
    pub is_nullable_key: bool,
    /// The collation of the key's index, if the column has another one.
    pub collation: Option<String>,
    /// `None` if the type holds every value as it is.
    pub conversion: Option<Conversion>,
    /// The length `n` of a `varchar(n)`.
    pub most_characters: Option<usize>,
    /// Whether a transform computes it, so that the view has nothing to compare it with.
    pub is_derived: bool,
}

/// Where the values of a column come from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Source {
    /// The column of the view with this index.
    View(usize),
    /// How often the row is there.
    Count,
    /// A digest of the row.
    RowId,
}

impl Table {
    /// Names the table and the columns of a view.
    pub fn new(config: &Settings, view: &View) -> Result<Self, Error> {
        let mut own = config.table(&view.name);
        let mut embedders = Embedder::of_view(&config.transforms, view)?;
        let mut soft_delete = config.soft_delete_column.as_deref();
        if own.history.is_some() {
            History::check_view(view)?;
            // These settings are for the sink's tables of current rows.
            embedders.clear();
            soft_delete = None;
        }
        let of_view = view.columns.len();
        let view = &with_columns(view, &embedders)?;
        for Embedder { settings, .. } in &embedders {
            let ty = match settings.element {
                Element::F32 => "vector",
                Element::F16 => "halfvec",
            };
            let ty = format!("{ty}({})", settings.dimensions);
            own.types.entry(settings.attribute.clone()).or_insert(ty);
        }
        let name = own.name.as_ref().unwrap_or(&view.name).clone();
        let what = format!("the table of the view {:?}", view.name);
        let remedy = format!("set `name` in [sink.tables.{:?}]", view.name);
        names::check(&what, &name, &remedy)?;
        let is_counted = view.key.is_empty();
        let mut columns = Vec::new();
        for (at, source) in view.columns.iter().enumerate() {
            let name = own.rename.get(&source.name).unwrap_or(&source.name);
            let what = format!("a column of the view {:?}", view.name);
            let remedy = format!("set `rename` in [sink.tables.{:?}]", view.name);
            names::check(&what, name, &remedy)?;
            // Typed JSON could merge two keys, such as lists with NULL and with a JSON null.
            let value_type = if view.key.contains(&at) {
                None
            } else {
                view.value_type(source)
            };
            let mut column = Column::new(name, Source::View(at), source.ty.clone(), value_type);
            if let Some(ty) = own.types.get(&source.name) {
                column.declared_type.clone_from(ty);
            }
            column.is_derived = at >= of_view;
            columns.push(column);
        }
        let mut key = view.key.clone();
        if is_counted {
            key.push(columns.len());
            columns.push(Column::new(ROW_ID, Source::RowId, ColumnType::Uuid, None));
            columns.push(Column::new(COUNT, Source::Count, ColumnType::Int64, None));
        }
        let of_history = own.history.iter().flat_map(|kind| kind.columns());
        let mut names = BTreeSet::from_iter(of_history.map(|(name, _)| *name).chain(soft_delete));
        if let Some(column) = columns.iter().find(|column| !names.insert(&column.name)) {
            let message = format!(
                "the table for the view {:?} would have two columns named {:?}",
                view.name, column.name
            );
            return Err(Error::permanent("same-name", message).advise(format!(
                "change one of them with `rename` in [sink.tables.{:?}]",
                view.name
            )));
        }
        Ok(Table {
            view: view.name.clone(),
            sql: qualified(&config.schema, &name),
            own_rows: qualified(&config.schema, &name),
            name,
            columns,
            key,
            is_counted,
            soft_delete: soft_delete.map(SoftDelete::new).transpose()?,
            history: own.history,
            replaces_nul: config.on_nul == OnNul::Replace,
            on_existing: config.on_existing,
            on_violation: config.on_violation,
            embedders,
            ..Table::default()
        })
    }

    /// The columns for the vector and for the hash of each transform.
    pub fn embedding_columns(&self) -> impl Iterator<Item = (&Column, &Column)> {
        let derived = &self.columns[self.columns.len() - 2 * self.embedders.len()..];
        derived.chunks(2).map(|pair| (&pair[0], &pair[1]))
    }

    /// Refuses a column that cannot be created. [`Table::new`] does not, because the host may be
    /// about to leave a new column out.
    pub fn check_system_columns(&self) -> Result<(), Error> {
        let mut names = self.columns.iter().map(|column| column.name.as_str());
        let Some(name) = names.find(|name| SYSTEM_COLUMNS.contains(name)) else {
            return Ok(());
        };
        let message = format!(
            "the table {} cannot have a column {name:?}, because PostgreSQL has a system column \
             of that name",
            self.sql
        );
        Err(Error::permanent("invalid-name", message).advise(format!(
            "choose another name in [sink.tables.{:?}], such as `rename = {{ {name} = \"{name}_\" \
             }}`",
            self.view
        )))
    }

    /// Whether the old row of a rejected update stays, and must not lose a value by [making room](Room).
    pub fn keeps_old_values(&self) -> bool {
        self.keeps_stale_rows || self.soft_delete.is_some() && matches!(self.room, Room::SetNull(_))
    }

    /// The index of the column with a row's multiplicity, which is the last one. `None` if the view has a key.
    pub fn counter(&self) -> Option<usize> {
        self.is_counted.then(|| self.columns.len() - 1)
    }

    /// Whether a column belongs to the key.
    pub fn is_key(&self, column: usize) -> bool {
        self.key.contains(&column)
    }

    /// The columns that identify a row.
    pub fn key_columns(&self) -> impl Iterator<Item = &Column> + Clone {
        self.key.iter().map(|at| &self.columns[*at])
    }

    /// Whether the column with this name belongs to the key.
    pub fn has_in_key(&self, name: &str) -> bool {
        self.key_columns().any(|key| key.name == name)
    }

    /// Whether these column names include the whole key.
    pub fn is_key_among(&self, names: &[String]) -> bool {
        self.key_columns().all(|key| names.contains(&key.name))
    }

    /// Whether these are the names of exactly the key columns, in any order.
    pub fn is_key_exactly(&self, names: &[String]) -> bool {
        names.len() == self.key.len() && self.is_key_among(names)
    }

    /// The names of the key columns in SQL, with commas.
    pub fn key_sql(&self) -> String {
        self.names(self.key.iter().copied())
    }

    /// The index of the column with this name, if the sink writes it.
    pub fn column_index(&self, name: &str) -> Option<usize> {
        self.columns.iter().position(|column| column.name == name)
    }

    /// Whether the sink writes the column with this name.
    pub fn writes(&self, name: &str) -> bool {
        self.column_index(name).is_some()
    }

    /// Whether a write can change the column with this name, directly or because it is generated.
    pub fn affects(&self, found: &Relation, name: &str) -> bool {
        self.writes(name) || found.column(name).is_some_and(|column| column.is_generated)
    }

    /// The columns whose values the server has to check before they are written, with the conditions.
    pub fn checks(&self) -> impl Iterator<Item = (usize, String)> {
        let columns = self.columns.iter().enumerate();
        // An embedding is meant to be rounded to the precision of its column.
        let columns = columns.filter(|(_, column)| !column.is_derived);
        columns.filter_map(|(at, column)| Some((at, column.conversion.as_ref()?.check()?)))
    }

    /// The names of some columns in SQL, with commas.
    pub fn names(&self, columns: impl IntoIterator<Item = usize>) -> String {
        let names = columns.into_iter().map(|at| self.columns[at].sql.as_str());
        names.collect::<Vec<_>>().join(", ")
    }

    /// The statements that create the table.
    pub fn create(&self) -> Vec<String> {
        let create = format!("CREATE TABLE {} {}", self.sql, self.definition());
        let more = self
            .record_soft_delete()
            .into_iter()
            .chain(self.complete_history());
        Vec::from_iter([create].into_iter().chain(more))
    }

    /// The columns and the primary key, in parentheses.
    pub fn definition(&self) -> String {
        let mut parts = Vec::from_iter(self.columns.iter().map(|column| match column.source {
            Source::Count => format!("{} {} NOT NULL", column.sql, column.declared_type),
            _ => format!("{} {}", column.sql, column.declared_type),
        }));
        if let Some(column) = &self.soft_delete {
            parts.push(format!("{} {}", column.sql, soft_delete::TYPE));
        }
        match self.history {
            Some(kind) => parts.extend(self.history_definition(kind)),
            None => parts.push(self.key_constraint("PRIMARY KEY")),
        }
        format!("({})", parts.join(", "))
    }

    /// The constraint on the key. It is of this `kind`, unless the key has to hold NULL.
    pub fn key_constraint(&self, kind: &str) -> String {
        let key = self.key_sql();
        match &self.null_key {
            Some(NullKey::Planned(name)) => {
                format!("CONSTRAINT {name} UNIQUE NULLS NOT DISTINCT ({key})")
            }
            _ => format!("{kind} ({key})"),
        }
    }
}

impl Column {
    /// Whether a value can be `-0`, or have it as an element, and is then equal to the one with `0`.
    pub fn merges_zeros(&self) -> bool {
        use ColumnType::{Float32, Float64};
        let has_floats = matches!(
            self.form,
            Form::Scalar(Float32 | Float64) | Form::Array(Float32 | Float64)
        );
        let conversion = self.conversion.as_ref();
        match conversion.map(|conversion| &conversion.target) {
            None => has_floats,
            Some(target) if has_floats => !target.is_string(),
            Some(target) => target.is_vector() || matches!(&*target.name, "float4" | "float8"),
        }
    }

    /// Whether its values need an array of text: `unnest` would flatten nested arrays, and other types use
    /// other delimiters.
    pub fn is_sent_as_text(&self) -> bool {
        self.sql_type.ends_with("[]") || self.conversion.is_some()
    }

    /// The column of a row `t`, for a comparison. A domain over an enum has no operators of its own, and
    /// an index serves only comparisons with its collation.
    pub fn operand(&self) -> String {
        self.operand_of("t")
    }

    /// The [operand](Self::operand) of the row with another `alias`.
    pub fn operand_of(&self, alias: &str) -> String {
        let mut operand = format!("{alias}.{}", self.sql);
        if self.is_domain {
            operand = format!("{operand}::{}", self.sql_type);
        }
        match &self.collation {
            Some(collation) => format!("({operand} COLLATE {collation})"),
            None => operand,
        }
    }

    fn new(name: &str, source: Source, ty: ColumnType, value_type: Option<Type>) -> Self {
        let form = Form::from(&ty).typed(value_type);
        Column {
            name: name.into(),
            sql: quoted(name),
            source,
            sql_type: form.sql_type().into_owned(),
            declared_type: match ty {
                ColumnType::Uint64 | ColumnType::MzTimestamp => "numeric(20)".into(),
                _ => form.sql_type().into_owned(),
            },
            is_domain: false,
            is_nullable_key: false,
            collation: None,
            conversion: None,
            most_characters: None,
            is_derived: false,
            form,
        }
    }
}

/// Refuses settings for unknown views and columns. A deployed sink only warns, because they come and go.
pub(crate) fn check_settings(config: &Settings, views: &[View]) -> Result<(), Error> {
    for (name, own) in &config.tables {
        let Some(view) = views.iter().find(|view| view.name == *name) else {
            let message =
                format!("[sink.tables.{name:?}] names a view that the sink does not read");
            return Err(Error::permanent("no-view", message));
        };
        let view = &with_columns(view, &Embedder::of_view(&config.transforms, view)?)?;
        let is_there = |name: &String| view.columns.iter().any(|column| column.name == *name);
        for (setting, columns) in [("rename", &own.rename), ("types", &own.types)] {
            if let Some(column) = columns.keys().find(|column| !is_there(column)) {
                let message = format!(
                    "`{setting}` in [sink.tables.{name:?}] names the column {column:?}, which the \
                     view does not have"
                );
                return Err(Error::permanent("no-column", message).advise("correct or remove it"));
            }
        }
    }
    Ok(())
}

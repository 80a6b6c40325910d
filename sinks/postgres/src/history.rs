//! Histories: tables that keep every version of a row, with Materialize's times.
//!
//! ```text
//!   changes of a key:    put a @1     put b @4     delete @7
//!   scd2:                a [1, 4)     b [4, 7)
//!   log:                 insert a @1  update b @4  delete @7
//! ```
//!
//! Closed versions exist nowhere else, like [marked rows](crate::soft_delete). A history is recognised by its
//! columns, which follow it through a rename or a dump, and which a role can read without owning the table.
//!
//! This module has the shape of a history, and [`fit`] checks it. [`write`] turns the rows of a batch into
//! [`version`]s, and stores them with the [`statements`]. [`holes`] remembers the place of a rejected one.

pub(crate) mod fit;
pub(crate) mod holes;
mod statements;
mod version;
mod write;

use mz_sink_guest::{Error, Result, View};

use crate::catalog::Relation;
use crate::config::History;
use crate::lookup::IS_NULL;
use crate::table::{Column, Table};

pub(crate) use write::HistoryWriter;

const TIME_TYPE: &str = "timestamp with time zone";

/// The condition that a version `t` of an scd2 table is open.
const IS_OPEN: &str = "t.valid_to = 'infinity'";

impl History {
    /// The value of the setting.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Scd2 => "scd2",
            Self::Log => "log",
        }
    }

    /// The names and types of the columns that follow those of the view.
    pub(crate) fn columns(self) -> &'static [(&'static str, &'static str)] {
        match self {
            Self::Scd2 => &[
                ("valid_from", TIME_TYPE),
                ("valid_to", TIME_TYPE),
                ("mz_from_uncertain", "boolean"),
                ("mz_to_uncertain", "boolean"),
            ],
            Self::Log => &[
                ("mz_op", "text"),
                ("mz_time", TIME_TYPE),
                ("mz_time_uncertain", "boolean"),
            ],
        }
    }

    pub(crate) fn has_column(self, name: &str) -> bool {
        self.columns().iter().any(|(own, _)| *own == name)
    }

    /// The column that orders the versions of a key. It ends the unique index, and can partition the table.
    fn time_column(self) -> &'static str {
        match self {
            Self::Scd2 => "valid_to",
            Self::Log => "mz_time",
        }
    }

    /// Refuses a view whose versions cannot be told apart.
    pub(crate) fn check_view(view: &View) -> Result {
        if !view.key.is_empty() {
            return Ok(());
        }
        let message = format!("the history of the view {:?} needs a key", view.name);
        Err(Error::permanent("no-key", message).advise(format!(
            "give the view a key and remove `source.envelope`, or remove `history` in [sink.tables.{:?}]",
            view.name
        )))
    }
}

impl Relation {
    /// The kind of history that the table holds, whatever the settings are now.
    pub fn history(&self) -> Option<History> {
        let has_columns = |kind: &History| {
            let mut columns = kind.columns().iter();
            columns.all(|(name, _)| self.column(name).is_some())
        };
        [History::Scd2, History::Log].into_iter().find(has_columns)
    }
}

impl Table {
    /// Whether the settings make the table a history that has this column besides those of its view.
    pub fn is_history_column(&self, name: &str) -> bool {
        self.history.is_some_and(|kind| kind.has_column(name))
    }

    /// The parts of the table's definition that follow the columns of the view. There is no primary key,
    /// because the view's key can be NULL.
    pub fn history_definition(&self, kind: History) -> Vec<String> {
        let columns = kind.columns().iter();
        let columns = columns.map(|(name, ty)| format!("{name} {ty} NOT NULL"));
        Vec::from_iter(columns.chain([self.history_constraint(kind)]))
    }

    fn history_constraint(&self, kind: History) -> String {
        format!("UNIQUE ({}, {})", self.key_sql(), kind.time_column())
    }

    /// The statements that follow the creation of the table.
    pub fn complete_history(&self) -> Vec<String> {
        if self.history != Some(History::Scd2) {
            return Vec::new();
        }
        // A published table without a primary key would refuse the update that closes a version.
        let identity = format!("ALTER TABLE {} REPLICA IDENTITY FULL", self.sql);
        vec![self.index_open_versions(), identity]
    }

    fn index_open_versions(&self) -> String {
        let table = &self.sql;
        let key = self.key_sql();
        format!("CREATE INDEX ON {table} ({key}) WHERE valid_to = 'infinity'")
    }

    /// The condition that a row `t` is the current version of a key that the view has.
    pub fn is_current_version(&self, kind: History) -> String {
        if kind == History::Scd2 {
            return IS_OPEN.into();
        }
        let table = &self.own_rows;
        let same_key = self.same_key_as_t("l");
        let key = |alias| {
            let operands = self.key_columns().map(|column| column.operand_of(alias));
            Vec::from_iter(operands)
        };
        let own_key = key("t").join(", ");
        let other_key = key("l").join(", ");
        let has_null = key("l").join(&format!(" {IS_NULL} OR "));
        // No index finds a key with NULL, so the last changes of all such keys are collected once.
        format!(
            "t.mz_op <> 'delete' AND CASE WHEN num_nulls({own_key}) = 0 \
             THEN NOT EXISTS (SELECT FROM {table} AS l WHERE {same_key} AND l.mz_time > t.mz_time) \
             ELSE (ROW({own_key})::text, t.mz_time) IN (SELECT ROW({other_key})::text, max(l.mz_time) \
             FROM {table} AS l WHERE {has_null} {IS_NULL} GROUP BY 1) END"
        )
    }

    /// The condition that the row with this `alias` has the key of a row `t`, unless that has a NULL.
    pub fn same_key_as_t(&self, alias: &str) -> String {
        let equal =
            |column: &Column| format!("{} = {}", column.operand_of(alias), column.operand());
        Vec::from_iter(self.key_columns().map(equal)).join(" AND ")
    }
}

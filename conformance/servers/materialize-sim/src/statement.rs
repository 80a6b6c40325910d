//! The statements that the simulator supports.

use std::time::Duration;

use crate::derived::Operator;
use crate::digests::HashQuery;
use crate::features::{ADD_COLUMN, Feature, REFRESH, RETAIN_HISTORY};
use crate::filter::Filter;
use crate::lexer::Token;
use crate::object::{Kind, Name};
use crate::refresh::Refresh;
use crate::slice::Slice;
use crate::types::Column;

/// A parsed statement. No names are resolved yet.
#[derive(Debug)]
pub(crate) enum Statement {
    Begin {
        serializable: bool,
    },
    Commit,
    Rollback,
    Set {
        name: String,
        value: String,
    },
    Reset {
        name: String,
    },
    Show {
        name: String,
    },
    Declare {
        cursor: String,
        subscribe: Subscribe,
    },
    Subscribe(Subscribe),
    /// `COPY (SUBSCRIBE ...) TO STDOUT`.
    Copy(Subscribe),
    Fetch {
        cursor: String,
        count: Option<u64>,
        timeout: Option<Duration>,
    },
    Close {
        cursor: Option<String>,
    },
    CreateTable {
        name: Vec<String>,
        columns: Vec<Column>,
        retention_ms: Option<u64>,
    },
    CreateView {
        kind: Kind,
        name: Vec<String>,
        query: ViewQuery,
        options: ViewOptions,
        /// The view that this one will replace.
        replaces: Option<Vec<String>>,
    },
    CreateTemporaryView {
        name: String,
        query: ViewQuery,
        tokens: Vec<Token>,
    },
    ApplyReplacement {
        view: Vec<String>,
        replacement: Vec<String>,
    },
    SwapSchemas {
        schema: Vec<String>,
        with: String,
    },
    RenameSchema {
        schema: Vec<String>,
        to: String,
    },
    Rename {
        kind: Kind,
        name: Vec<String>,
        to: String,
    },
    /// A RESET has no value.
    AlterSystem {
        name: String,
        value: Option<String>,
    },
    CreateRole,
    /// A RESET has no value.
    AlterRole {
        role: String,
        name: String,
        value: Option<String>,
    },
    Explain(Explain),
    /// `pg_typeof` of some columns.
    TypesOf {
        columns: Vec<String>,
        from: Relation,
    },
    Grant(Grant),
    CreateIndex {
        name: Option<String>,
        on: Vec<String>,
        cluster: Option<String>,
    },
    CreateSchema {
        name: Vec<String>,
    },
    CreateCluster {
        name: String,
        paused: bool,
    },
    AlterCluster {
        name: String,
        paused: bool,
    },
    AddColumn {
        table: Vec<String>,
        column: Column,
    },
    AlterRetention {
        name: Vec<String>,
        kind: Kind,
        retention_ms: Option<u64>,
    },
    Drop {
        kind: DropKind,
        name: Vec<String>,
        if_exists: bool,
        cascade: bool,
    },
    Insert {
        table: Vec<String>,
        columns: Option<Vec<String>>,
        rows: Vec<Vec<Literal>>,
    },
    InsertSelect {
        table: Vec<String>,
        query: Vec<Token>,
    },
    Delete {
        table: Vec<String>,
        filter: Option<Filter>,
    },
    Update {
        table: Vec<String>,
        set: Vec<(String, Literal)>,
        filter: Option<Filter>,
    },
    /// The rows and bytes of an object.
    Size {
        from: Relation,
        as_of: Option<u64>,
    },
    Hash(HashQuery),
    Select {
        tokens: Vec<Token>,
        as_of: Option<u64>,
    },
}

impl Statement {
    /// The preview features that it uses.
    pub(crate) fn features(&self) -> Vec<Feature> {
        match self {
            Self::CreateView { options, .. } => options.features(),
            Self::CreateTable {
                retention_ms: Some(_),
                ..
            }
            | Self::AlterRetention {
                retention_ms: Some(_),
                ..
            } => vec![RETAIN_HISTORY],
            Self::AddColumn { .. } => vec![ADD_COLUMN],
            _ => Vec::new(),
        }
    }

    /// Whether it must be the only statement of its transaction.
    pub(crate) fn stands_alone(&self) -> bool {
        !matches!(
            self,
            Self::Begin { .. }
                | Self::Commit
                | Self::Rollback
                | Self::Set { .. }
                | Self::Reset { .. }
                | Self::Show { .. }
                | Self::Declare { .. }
                | Self::Subscribe(_)
                | Self::Copy(_)
                | Self::Explain(_)
                | Self::TypesOf { .. }
                | Self::Fetch { .. }
                | Self::Close { .. }
                | Self::Insert { .. }
                | Self::InsertSelect { .. }
                | Self::Select { .. }
                | Self::Size { .. }
                | Self::Hash(_)
        )
    }
}

#[derive(Debug)]
pub(crate) enum Explain {
    /// The optimized plan of `SELECT *`, with keys.
    Keys(Relation),
    /// The stored parts that `SELECT *` with a filter reads.
    Pushdown(Relation, Filter),
    /// The raw plan of a query, as JSON.
    RawPlan(ViewQuery),
    /// `CREATE MATERIALIZED VIEW .. AS SELECT 1`.
    ConstantView {
        name: Vec<String>,
        options: ViewOptions,
    },
}

/// The WITH clause of a materialized view.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct ViewOptions {
    pub(crate) retention_ms: Option<u64>,
    pub(crate) refresh: Option<Refresh>,
}

impl ViewOptions {
    pub(crate) fn features(&self) -> Vec<Feature> {
        let retention = self.retention_ms.map(|_| RETAIN_HISTORY);
        retention
            .into_iter()
            .chain(self.refresh.map(|_| REFRESH))
            .collect()
    }
}

/// The options of a SUBSCRIBE, as written.
#[derive(Debug, Clone)]
pub(crate) struct Subscribe {
    pub(crate) target: Target,
    pub(crate) slice: Option<Slice<String>>,
    pub(crate) key: Option<Vec<String>>,
    pub(crate) progress: bool,
    pub(crate) snapshot: bool,
    pub(crate) as_of: Option<u64>,
    pub(crate) up_to: Option<u64>,
}

#[derive(Debug, Clone)]
pub(crate) enum Relation {
    Name(Vec<String>),
    /// `[u1 AS "db"."schema"."name"]`. Only the id is used.
    Id(String),
    /// A subquery.
    Query(Box<ViewQuery>),
}

#[derive(Debug, Clone)]
pub(crate) enum Target {
    Relation(Relation),
    /// Any query that a view can have.
    Query(ViewQuery),
    /// The rows of `mz_object_fully_qualified_names` for these names, and of `mz_columns` for these ids.
    Names(Vec<Name>, Vec<String>),
}

/// The query of a view.
#[derive(Debug, Clone)]
pub(crate) enum ViewQuery {
    /// Columns of one object; `None` for all of them.
    Object {
        columns: Option<Vec<Output>>,
        from: Relation,
        filter: Option<Filter>,
        grouping: Option<Grouping>,
    },
    /// VALUES: a constant collection, with the names of its first columns.
    Values(Vec<Vec<Literal>>, Vec<String>),
    /// `UNION ALL` of two queries of the same relation.
    Union(Box<ViewQuery>, Box<ViewQuery>),
}

/// A clause that leaves one row for each value of some columns.
#[derive(Debug, Clone)]
pub(crate) enum Grouping {
    DistinctOn(Vec<String>),
    /// `ORDER BY column LIMIT 1`.
    First(String),
    /// `GROUP BY key HAVING count(*) > more_than`.
    GroupBy {
        /// A number is the position of an output, from 1.
        key: Vec<Expression>,
        more_than: i64,
    },
}

/// A column of a view.
#[derive(Debug, Clone)]
pub(crate) struct Output {
    pub(crate) expression: Expression,
    pub(crate) name: Option<String>,
}

/// An expression that computes a value. No names are resolved yet.
#[derive(Debug, Clone)]
pub(crate) enum Expression {
    Column(String),
    /// `count(*)`.
    Count,
    /// `max(column)` or `sum(column)`.
    Aggregate(crate::reduce::Aggregate, String),
    /// `round(column)`.
    Round(String),
    /// `column::int`.
    ToInteger(String),
    /// `column::text`.
    ToText(String),
    /// `md5(alias::text)`, the digest of the whole row.
    Digest(String),
    /// `CAST(NULL AS type)`.
    Null(String),
    Number(i128),
    Binary(Operator, Box<Expression>, Box<Expression>),
}

/// A GRANT or REVOKE. Each kind of object has only one privilege here.
#[derive(Debug, Clone)]
pub(crate) struct Grant {
    pub(crate) granted: bool,
    pub(crate) on: GrantOn,
    pub(crate) role: String,
}

#[derive(Debug, Clone)]
pub(crate) enum GrantOn {
    Relation(Vec<String>),
    /// `ALL TABLES IN SCHEMA`: the tables and views that it has now.
    AllRelations(Vec<String>),
    Cluster(String),
    Schema(Vec<String>),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum DropKind {
    Object(Kind),
    Schema,
    Cluster,
    Index,
}

/// A literal value of an INSERT.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Literal {
    Null,
    /// Written as a number.
    Number(String),
    /// Written as true or false.
    Bool(bool),
    /// Written in quotes.
    Text(String),
}

impl Literal {
    /// The text of the value, `None` for NULL.
    pub(crate) fn text(&self) -> Option<&str> {
        match self {
            Self::Null => None,
            Self::Bool(true) => Some("t"),
            Self::Bool(false) => Some("f"),
            Self::Number(text) | Self::Text(text) => Some(text),
        }
    }
}

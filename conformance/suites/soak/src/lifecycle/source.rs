//! A simulated Materialize with the sink's views, and the model of their rows.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use e2e::{Random, Wait, World};
use materialize_sim::{Column, Control};

use super::row::{EXTRA, KEY, NULL_KEY, ROUNDED_DIGITS, Row, SIZE_LIMIT, VALUE, key_sql};

/// The sink's view.
pub const VIEW: &str = "eu.items";

/// Another view whose name leads to the same place in a target.
pub const OTHER_VIEW: &str = "us.items";

/// A table that some sinks read too. Its only row changes whenever [`VIEW`] does.
pub const SECOND_VIEW: &str = "public.notes";

const STAGED_VIEW: &str = "next.items";

/// The user's values in a shared row are attached to this key, so it is never deleted.
pub const PINNED_KEY: i64 = 0;

const KEYS: u64 = 6;

/// The keys of [`Source::churn`]: so few that each changes often.
pub const BUSY_KEYS: Range<i64> = 0..20;

/// History is only lost when a step says so, and never because the machine is slow.
const RETENTION: &str = "RETAIN HISTORY FOR '48h'";

/// The new value of a key, or its deletion, by the time of the change and the key.
pub type Changes = BTreeMap<(u64, i64), Option<String>>;

/// How the frontier of a view advances.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shape {
    Live,
    /// It is finished.
    Constants,
    /// It is a day ahead, and stays there.
    Refresh,
}

/// The third column of a view.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Extra {
    Absent,
    Integer,
    Text,
}

pub struct Source {
    world: World,
    pub control: Control,
    pub shape: Shape,
    pub extra: Extra,
    /// Makes [`Extra::Integer`] a `numeric` that is slightly above the integer.
    pub has_numerics: bool,
    /// Makes one of the random keys NULL.
    pub has_null_key: bool,
    /// The catalog id of the object that is [`VIEW`] now.
    pub id: String,
    rows: Vec<Row>,
    /// The row of [`SECOND_VIEW`].
    pub note: Option<Row>,
    is_keyed: bool,
    is_stock: bool,
    /// The table that a live view reads.
    input: String,
    /// Makes names and values unique.
    serial: u64,
}

impl Source {
    /// Starts a server without views.
    pub async fn start(is_keyed: bool) -> Result<Self> {
        Self::start_with(is_keyed, false).await
    }

    /// Like [`Self::start`]. A stock server keeps history only while a worker holds it.
    pub async fn start_with(is_keyed: bool, is_stock: bool) -> Result<Self> {
        let world = World::ticking(materialize_sim::Options {
            tick: Duration::from_millis(100),
            stock: is_stock,
            ..Default::default()
        })
        .await?;
        let control = world.control().context("not simulated")?;
        for schema in ["eu", "us", "next"] {
            control.create_schema(schema);
        }
        let columns = format!("{KEY} int, {VALUE} text");
        let options = with_clause(is_stock, "");
        let create = format!("CREATE TABLE {SECOND_VIEW} ({columns}){options}");
        world.sql(&[&create]).await?;
        Ok(Self {
            world,
            control,
            shape: Shape::Live,
            extra: Extra::Absent,
            has_numerics: false,
            has_null_key: false,
            id: String::new(),
            rows: Vec::new(),
            note: None,
            is_keyed,
            is_stock,
            input: String::new(),
            serial: 0,
        })
    }

    pub fn url(&self) -> String {
        self.world.url().to_owned()
    }

    /// A temporary folder that lasts as long as the server.
    pub fn folder(&self) -> PathBuf {
        self.world.file("")
    }

    pub fn is_live(&self) -> bool {
        self.shape == Shape::Live
    }

    /// The write frontier of [`VIEW`]; the largest number if it is finished.
    pub fn frontier(&self) -> Result<u64> {
        Ok(self.control.frontier(VIEW)?.unwrap_or(u64::MAX))
    }

    /// The rows of [`VIEW`].
    pub fn rows(&self) -> Vec<Row> {
        let with_extra = |row: &Row| Row {
            extra: match self.extra {
                Extra::Absent => None,
                Extra::Integer if self.has_numerics => {
                    Some(format!("{}.0{ROUNDED_DIGITS}", row.key + 100))
                }
                Extra::Integer | Extra::Text => Some((row.key + 100).to_string()),
            },
            ..row.clone()
        };
        self.rows.iter().map(with_extra).collect()
    }

    /// Changes the model. The next [`Self::publish`], [`Self::swap`] or [`Self::recreate`] applies it.
    pub fn put(&mut self, key: i64, is_bad: bool) {
        self.serial += 1;
        let value = if is_bad {
            format!("bad{}{}", self.serial, ".".repeat(SIZE_LIMIT))
        } else {
            format!("v{}", self.serial)
        };
        self.rows.retain(|row| row.key != key);
        self.rows.push(Row {
            key,
            value,
            extra: None,
        });
    }

    /// Like [`Self::put`], for a random key.
    pub fn put_any(&mut self, random: &mut Random, is_bad: bool) {
        match 1 + random.below(KEYS) {
            KEYS if self.has_null_key => self.put(NULL_KEY, is_bad),
            key => self.put(key as i64, is_bad),
        }
    }

    /// Like [`Self::put`], with several changes, of which at least one is a new valid row.
    pub fn mutate(&mut self, random: &mut Random) {
        for _ in 0..random.below(4) {
            let at = random.below(KEYS) as usize;
            match (self.rows.get(at).cloned(), random.below(3)) {
                (None, _) => self.put_any(random, false),
                (Some(row), 0) if !self.is_keyed => self.rows.push(row),
                (Some(row), _) if row.key == PINNED_KEY => self.put(row.key, false),
                (Some(_), _) => drop(self.rows.remove(at)),
            }
        }
        self.put_any(random, false);
    }

    /// Like [`Self::put`], but deletes every row that is not pinned.
    pub fn clear(&mut self) {
        self.retain(|_| false);
    }

    /// Like [`Self::clear`], but keeps some rows.
    pub fn retain(&mut self, mut keeps: impl FnMut(&Row) -> bool) {
        self.rows.retain(|row| row.key == PINNED_KEY || keeps(row));
    }

    /// Like [`Self::put`], but gives a new key two rows. Returns one of them.
    pub fn duplicate_key(&mut self) -> Row {
        let key = 1000 + self.serial as i64;
        self.put(key, false);
        let duplicate = Row {
            key,
            value: "duplicate".into(),
            extra: None,
        };
        self.rows.push(duplicate.clone());
        duplicate
    }

    /// Deletes or puts one of [`BUSY_KEYS`], or puts all of them, and applies that.
    pub fn churn(&mut self, random: &mut Random) -> Result<()> {
        let key = random.below(BUSY_KEYS.end as u64) as i64;
        self.rows.retain(|row| row.key != key);
        match random.below(16) {
            0 => BUSY_KEYS.for_each(|key| self.put(key, false)),
            1..=4 => {}
            // Few values, so that a key often returns to what was delivered.
            _ => self.rows.push(Row {
                key,
                value: random.below(3).to_string(),
                extra: None,
            }),
        }
        self.update_input()
    }

    /// Applies the model. A view that is not live can only change by being created again.
    pub async fn publish(&mut self) -> Result<()> {
        if self.is_live() {
            self.update_input()
        } else {
            self.recreate().await
        }
    }

    /// Makes the input equal to the model, at one timestamp. This needs no connection.
    pub fn update_input(&mut self) -> Result<()> {
        let note = Row {
            key: (self.serial % 2) as i64,
            value: format!("n{}", self.serial),
            extra: None,
        };
        self.note = Some(note.clone());
        self.fill(SECOND_VIEW, vec![note])?;
        self.fill(&self.input, self.rows())
    }

    /// Applies the model to a live view, and compacts the history of all views beyond that.
    pub async fn publish_without_history(&mut self) -> Result<()> {
        self.update_input()?;
        self.await_closed().await?;
        self.control.compact(VIEW, u64::MAX)?;
        Ok(self.control.compact(SECOND_VIEW, u64::MAX)?)
    }

    /// Waits until the timestamps of all writes so far are complete.
    pub async fn await_closed(&self) -> Result<()> {
        let written = self.frontier()?;
        let mut wait = Wait::new(format!("a frontier after {written}"));
        while self.frontier()? <= written {
            wait.pending(()).await?;
        }
        Ok(())
    }

    /// Waits until a stock server has compacted the present of [`VIEW`], which nobody may hold.
    pub async fn await_compaction(&self) -> Result<()> {
        self.world.lose_history(VIEW).await
    }

    /// The rows of [`VIEW`] at `time`, and all changes after it.
    pub async fn changes_since(&self, time: u64) -> Result<Changes> {
        let end = self.frontier()?;
        let declare = format!(
            "DECLARE c CURSOR FOR SUBSCRIBE {VIEW} ENVELOPE UPSERT (KEY ({KEY})) AS OF {time} UP TO {end}"
        );
        let rows = self.world.sql(&["BEGIN", &declare, "FETCH ALL c"]).await?;
        let changes = rows.into_iter().map(|row| {
            let [Some(time), Some(_), Some(key), value] = &row[..] else {
                bail!("a row is not a change\n{row:?}");
            };
            Ok(((time.parse()?, key.parse()?), value.clone()))
        });
        changes.collect()
    }

    fn fill(&self, table: &str, rows: Vec<Row>) -> Result<()> {
        let old = self.control.fold(table, u64::MAX)?;
        let retractions = old.into_iter().map(|(row, count)| (row, -count));
        let additions = rows.into_iter().map(|row| {
            let key = (row.key != NULL_KEY).then(|| row.key.to_string());
            let values = [key, Some(row.value)].into_iter();
            (values.chain(row.extra.map(Some)).collect(), 1)
        });
        let mut net = BTreeMap::<materialize_sim::Row, i64>::new();
        for (row, diff) in retractions.chain(additions) {
            *net.entry(row).or_default() += diff;
        }
        let changes = net.into_iter().filter(|(_, diff)| *diff != 0).collect();
        self.control.apply(table, changes)?;
        Ok(())
    }

    pub async fn swap(&mut self) -> Result<()> {
        self.create(STAGED_VIEW).await?;
        Ok(self.control.swap_schemas("eu", "next")?)
    }

    /// Restarts as another environment, in which [`VIEW`] is another object.
    pub async fn become_environment(&mut self, id: String) -> Result<()> {
        self.create(STAGED_VIEW).await?;
        self.control.stop();
        // No session may see a mixture of the two environments.
        e2e::until("the end of all sessions", async || {
            self.control.connections() == 0
        })
        .await;
        self.control.set_environment_id(id);
        self.control.swap_schemas("eu", "next")?;
        self.control.drop_object(STAGED_VIEW)?;
        self.control.start();
        Ok(())
    }

    pub async fn recreate(&mut self) -> Result<()> {
        self.create(VIEW).await
    }

    /// Replaces the view `name` with one that has the model's rows from its first timestamp.
    async fn create(&mut self, name: &str) -> Result<()> {
        if self.shape == Shape::Constants && self.rows.iter().all(|row| row.key == NULL_KEY) {
            // VALUES needs a row, from which it takes the type of the key.
            self.put(1, false);
        }
        self.serial += 1;
        self.input = format!("input_{}", self.serial);
        let mut columns = vec![Column::new(KEY, "int")?, Column::new(VALUE, "text")?];
        match self.extra {
            Extra::Absent => {}
            Extra::Integer if self.has_numerics => columns.push(Column::new(EXTRA, "numeric")?),
            Extra::Integer => columns.push(Column::new(EXTRA, "int")?),
            Extra::Text => columns.push(Column::new(EXTRA, "text")?),
        }
        self.control.create_table(&self.input, columns, None)?;
        self.update_input()?;
        let select = format!("SELECT * FROM {}", self.input);
        let (schedule, query) = match self.shape {
            Shape::Live => ("", select),
            Shape::Refresh => (", REFRESH EVERY '1 day'", select),
            Shape::Constants => ("", self.values()),
        };
        if self.control.frontier(name).is_ok() {
            self.control.drop_object(name)?;
        }
        let options = with_clause(self.is_stock, schedule);
        let create = format!("CREATE MATERIALIZED VIEW {name}{options} AS {query}");
        let (schema, _) = name.split_once('.').context("no schema")?;
        let id = format!(
            "SELECT o.id FROM mz_objects o JOIN mz_schemas s ON o.schema_id = s.id \
             WHERE s.name = '{schema}' AND o.name = 'items'"
        );
        let found = self.world.sql(&[&create, &id]).await?;
        let found = found.into_iter().flatten().flatten().next();
        self.id = found.context("the view is not in the catalog")?;
        Ok(())
    }

    fn values(&self) -> String {
        let tuple = |Row { key, value, extra }| {
            let key = key_sql(key);
            match (extra, self.extra) {
                (Some(extra), Extra::Text) => format!("({key}, '{value}', '{extra}')"),
                (Some(extra), _) => format!("({key}, '{value}', {extra})"),
                (None, _) => format!("({key}, '{value}')"),
            }
        };
        let tuples: Vec<_> = self.rows().into_iter().map(tuple).collect();
        format!("VALUES {}", tuples.join(", "))
    }

    /// Makes [`OTHER_VIEW`] the only object that has the name of [`VIEW`] in another schema.
    pub async fn leave_one_namesake(&mut self) -> Result<()> {
        if self.control.frontier(STAGED_VIEW).is_ok() {
            self.control.drop_object(STAGED_VIEW)?;
        }
        self.create_other_view().await
    }

    /// Creates [`OTHER_VIEW`], with the same columns and with rows that [`VIEW`] never has.
    pub async fn create_other_view(&mut self) -> Result<()> {
        let kept = (self.rows.clone(), self.input.clone(), self.id.clone());
        let shape = std::mem::replace(&mut self.shape, Shape::Live);
        self.rows.clear();
        self.put(1, false);
        self.put(99, false);
        self.create(OTHER_VIEW).await?;
        (self.rows, self.input, self.id) = kept;
        self.shape = shape;
        Ok(())
    }
}

fn with_clause(is_stock: bool, schedule: &str) -> String {
    if is_stock {
        String::new()
    } else {
        format!(" WITH ({RETENTION}{schedule})")
    }
}

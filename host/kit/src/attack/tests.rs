//! Attacks on a slow target, with a paused clock.

use std::time::Duration;

use mz_sink_core::batch::{BatchRows, SinkError};
use mz_sink_core::types::View;
use mz_sink_driver::{Page, ReadBack, Retire, Sink};
use mz_sink_sandbox::interpose::Interposer;

use super::*;
use crate::target::Facts;

/// A database with a table for each run. Its leased sink creates that table, and never fills it.
#[derive(Clone)]
struct Database {
    facts: Facts,
    tables: Arc<Mutex<BTreeSet<String>>>,
    /// The table of this instance of the sink.
    table: String,
}

impl Sink for Database {
    async fn open(&mut self, _: &[View]) -> Result<Option<String>, SinkError> {
        Ok(None)
    }

    async fn checkpoint(&mut self) -> Result<Option<String>, SinkError> {
        Ok(None)
    }

    async fn write(
        &mut self,
        _: Box<dyn BatchRows>,
        _: Option<String>,
        _: String,
    ) -> Result<(), SinkError> {
        let table = self.table.clone();
        self.tables.lock().expect("no panic").insert(table);
        tokio::time::sleep(Duration::from_millis(700)).await;
        Ok(())
    }

    async fn close(&mut self) {}
}

impl ReadBack for Database {
    async fn rows(
        &mut self,
        _: u32,
        _: Option<Vec<u8>>,
        _: u32,
    ) -> Result<Option<Page>, SinkError> {
        let rows = "[]".into();
        Ok(Some(Page { rows, next: None }))
    }
}

impl Retire for Database {
    async fn belongings(&mut self) -> Result<Option<Vec<String>>, SinkError> {
        Ok(Some(vec![self.table.clone()]))
    }

    async fn retire(&mut self, _: &str, keep_data: bool) -> Result<bool, SinkError> {
        if !keep_data {
            self.tables.lock().expect("no panic").remove(&self.table);
        }
        Ok(true)
    }
}

impl Target for Database {
    type Sink = Self;
    type Place = String;

    fn facts(&self) -> &Facts {
        &self.facts
    }

    fn is_leased(&self) -> bool {
        true
    }

    async fn place(&self, run: &str) -> Result<String, String> {
        Ok(run.into())
    }

    async fn prepare(&self, _: &String, _: &[View]) -> Result<(), String> {
        Ok(())
    }

    async fn clean(&self, _: &String, _: &[View]) -> bool {
        false
    }

    fn sink(&self, run: &String, _: Arc<dyn Interposer>) -> Result<Self, String> {
        Ok(Self {
            table: run.clone(),
            ..self.clone()
        })
    }

    fn view_name(&self, run: &String, view: &str) -> String {
        format!("{run}_{view}")
    }

    fn sink_id(&self, run: &String) -> String {
        run.clone()
    }

    fn is_new(&self, _: &String) -> bool {
        false
    }
}

#[tokio::test(start_paused = true)]
async fn a_failing_sink_leaves_no_table_behind_when_shrinking_runs_out_of_time() {
    let text = "view v (id bigint not null) key (id)\nbatch\n+ v [{n}] for 1..1000";
    let options = Options {
        scenarios: vec![Scenario::parse("many", text).expect("a scenario")],
        only: Vec::new(),
        calls: 0,
        random: 0,
        seed: 0,
        jobs: 1,
        fail_fast: false,
    };
    let database = Database {
        facts: Facts {
            guarantee: Guarantee::Convergent,
            envelope: Envelope::Upsert,
            netted: true,
            has_maintenance: false,
            digest: "sha256:0".into(),
            never_deletes: false,
            removes_target: true,
            seeds: false,
            pairs_rows: false,
        },
        tables: Arc::default(),
        table: String::new(),
    };
    let tables = database.tables.clone();
    let progress = Arc::new(Progress::default());
    let tests = attack(database, "t", options, progress.clone(), |_| {}).await;
    let finding = tests.expect("a usable target").remove(0).finding;
    let scenario = finding.expect("missing rows").scenario;
    assert!(progress.runs.load(Relaxed) > 1, "nothing was shrunk");
    assert!(scenario.matches("+ v").count() > 1, "{scenario}");
    assert_eq!(*tables.lock().expect("no panic"), BTreeSet::new());
    assert!(progress.leftovers().is_empty());
}

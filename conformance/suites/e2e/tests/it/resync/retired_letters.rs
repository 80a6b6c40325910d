//! `retire` keeps the dead letters where a later sink with the same id does not inherit them.

use std::fs;

use super::Site;
use super::dead_letters::terminate;

const RETIRE: &str = "retire --keep-data --yes";

impl Site {
    /// Lets the receiver refuse an event whose row then leaves the view.
    async fn refuse_passing_row(&self, value: &str) -> e2e::Host {
        self.refuse_bad(413);
        let mut host = self.start("run");
        self.committed(&mut host).await;
        self.insert_rows(&format!("(7, '{value}')")).await;
        self.delete_rows("k = 7").await;
        self.committed(&mut host).await;
        assert_eq!(self.kept_values("").await, [value]);
        host
    }

    /// Retires the sink, and returns the flags that the output gives for its one dead letter.
    async fn retire_with_letter(&self) -> String {
        let output = self.command(RETIRE, 0).await;
        let line = output
            .lines()
            .find(|line| line.starts_with("kept 1 dead letter in "));
        let flags = line.and_then(|line| line.split_once("`dlq show` with"));
        flags.unwrap_or_else(|| panic!("{output}")).1.to_owned()
    }
}

async fn retire_twice(settings: &[&str]) {
    let site = Site::new().await;
    site.configure_webhook(&[&["version = 2"], settings].concat());
    let running = site.refuse_passing_row("bad first").await;
    let first = site.retire_with_letter().await;
    running.kill_9().unwrap();

    terminate(site.refuse_passing_row("bad second").await).await;
    let second = site.retire_with_letter().await;
    assert_eq!(site.kept_values(&first).await, ["bad first"]);
    assert_eq!(site.kept_values(&second).await, ["bad second"]);

    site.run_once().await;
    let output = site.command(RETIRE, 0).await;
    assert!(!output.contains("kept 1"), "{output}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn each_retirement_keeps_its_dead_letters_in_a_file() {
    retire_twice(&[]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn each_retirement_keeps_its_dead_letters_in_the_table() {
    let database = postgres_server::database().await.unwrap();
    let url = format!("postgres.state.url = '{}'", database.url());
    retire_twice(&["dead_letter.store = 'postgres:state'", &url]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn a_retirement_that_was_killed_is_completed_and_spares_other_sinks() {
    for settings in ["", "dead_letter.path = 'shared.jsonl'"] {
        let site = Site::new().await;
        site.configure_webhook(&["version = 2", settings]);
        terminate(site.refuse_passing_row("bad").await).await;
        let file = site.file("jsonl");
        let own = fs::read_to_string(&file).unwrap();
        let other = own.replace(r#""sink_id":"s""#, r#""sink_id":"other""#);
        let other = other.replace(r#""id":""#, r#""id":"0"#);
        fs::write(&file, own + &other).unwrap();
        // The first step of a retirement removes the checkpoint.
        fs::remove_file(site.file("checkpoint")).unwrap();

        let flags = site.retire_with_letter().await;
        assert_eq!(site.kept_values(&flags).await, ["bad"]);
        assert_eq!(fs::read_to_string(&file).unwrap(), other);
    }
}

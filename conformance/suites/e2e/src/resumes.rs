//! Checks that restarted workers resume instead of reading their views again.

use anyhow::{Result, ensure};

use crate::World;

/// Returns whether `sql` subscribes to a view's rows, as opposed to watching its key or its name.
#[must_use]
pub fn subscribes_to_rows(sql: &str) -> bool {
    let watches = ["HAVING count(*) > 1", "mz_object_fully_qualified_names"];
    sql.contains("SUBSCRIBE") && !watches.iter().any(|watch| sql.contains(watch))
}

impl World {
    /// Checks that, once a subscription among `statements` has resumed, snapshots were read only for
    /// the ledger rebuilds that workers have logged. A snapshot enters the ledger after its commit, so
    /// the successor of a worker that dies in between reads each of the `views` once.
    ///
    /// # Errors
    /// Returns an error if there are more snapshots, or the workers' output cannot be listed.
    pub fn check_resumes(&self, statements: &[String], views: usize) -> Result<()> {
        let is_snapshot = |sql: &&String| !sql.contains("SNAPSHOT = false");
        let subscriptions = statements.iter().filter(|sql| subscribes_to_rows(sql));
        let late = Vec::from_iter(subscriptions.skip_while(is_snapshot).filter(is_snapshot));
        let mut rebuilds = 0;
        for entry in std::fs::read_dir(self.file(""))? {
            let output = std::fs::read_to_string(entry?.path()).unwrap_or_default();
            rebuilds += output.matches("rebuilding the ledger").count();
        }
        ensure!(
            late.len() <= rebuilds * views,
            "{rebuilds} ledger rebuilds do not explain these snapshots after a commit: {late:#?}"
        );
        Ok(())
    }
}

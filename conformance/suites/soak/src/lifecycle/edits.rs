//! Commands after an edit of the configuration. They must pass the same guards as a worker.
//!
//! | edit | what must happen |
//! | --- | --- |
//! | stored setting, table, component | Writers are refused with the code of `run`. A running server keeps the old version, for remote commands too. |
//! | address, other setting | The sink continues, and finds its dead letters. |
//! | objects, grant | The tenant can no longer read or write rows. |

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use e2e::Random;
use serde_json::Value;

use super::advice::Report;
use super::plan::{Edit, REPAIR, REPLAY, Step};
use super::scenario::{Scenario, tail};
use super::sink::Sink;
use super::targets::{OtherComponent, Target};

impl<T: Target> Scenario<T> {
    pub async fn edit(
        &mut self,
        edit: Edit,
        command: &str,
        step: &Step,
        random: &mut Random,
    ) -> Result<()> {
        let traits = self.target.traits();
        let edit = match edit {
            Edit::Table if !traits.has_tables => Edit::Setting,
            Edit::Component if traits.other_component.is_none() => Edit::Setting,
            // Only the targets of built-in sinks are compared with the grants in advance.
            Edit::Grant if traits.is_leased => Edit::Objects,
            edit => edit,
        };
        let is_unsupported = traits.sends_events && command.starts_with("verify");
        let command = if is_unsupported { REPLAY } else { command };

        // A command that has nothing to write would pass without any guard.
        self.settle_on_live_view().await?;
        if command.starts_with("dlq") || edit == Edit::Address {
            self.write_bad_row(random).await?;
            self.settle().await?;
        }
        if command.starts_with("verify") {
            self.tamper(random).await?;
        }
        if step.is_offline {
            self.stop().await?;
        }

        // A new address changes the grants, and `serve` never rolls those back.
        let keeps_running = self.sink.is_served() && self.worker.is_some() && edit != Edit::Address;
        let code = match edit {
            Edit::Objects | Edit::Grant => return self.revoke(edit, command, random).await,
            Edit::Address if !traits.is_leased => return self.continue_with(edit, command).await,
            Edit::Setting if traits.sends_events => return self.continue_with(edit, command).await,
            Edit::Component => "component-changed",
            // Commands compare the settings before the sink can.
            Edit::Setting if keeps_running || command == "run" => traits.setting_error,
            Edit::Setting | Edit::Table | Edit::Address | Edit::Template => "settings-changed",
        };
        let edited = self.sink.toggled(edit);
        if keeps_running {
            self.expect_previous_version(&edited, command, code).await?;
        } else {
            self.end_server();
            self.unlock_dead_letters().await?;
            self.expect_refusal(&edited, command, Some(code)).await?;
            self.stop().await?;
            self.resume_after_unlock().await?;
        }
        match edit {
            Edit::Setting | Edit::Address if random.below(2) == 0 => {
                self.accept_with_snapshot(edited).await
            }
            Edit::Component if traits.other_component == Some(OtherComponent::Renamed) => {
                self.stop().await?;
                self.sink = edited;
                self.command("checkpoint accept-component --yes").await
            }
            // The next start has the old files again, and must resume.
            _ => self.stop().await,
        }
    }

    async fn accept_with_snapshot(&mut self, edited: Sink) -> Result<()> {
        self.sink = edited;
        self.may_stop = true;
        self.command("resnapshot --yes").await?;
        let is_applied = |status: &Value| status["refused_change"].is_null();
        self.await_status("the new version", is_applied).await
    }

    async fn continue_with(&mut self, edit: Edit, command: &str) -> Result<()> {
        const WHEN: &str = "after a harmless edit";
        self.stop().await?;
        self.sink = self.sink.toggled(edit);
        let listed = self.expect_success("dlq list --json", WHEN).await?;
        ensure!(
            listed.contains("\"category\"") != self.sink.dead_letters()?.is_empty(),
            "`dlq list` does not find the dead letters {WHEN}\n{}",
            tail(&listed)
        );
        match command {
            REPLAY => self.replay(false).await,
            // Rows without a key have no repair. The checks after this step follow the advice of `verify`.
            REPAIR if !self.target.traits().is_keyed => Ok(()),
            REPAIR | "status" => self.expect_success(command, WHEN).await.map(drop),
            // The checks after each step start a worker and run `verify`.
            _ => Ok(()),
        }
    }

    async fn revoke(&mut self, edit: Edit, command: &str, random: &mut Random) -> Result<()> {
        let edited = self.sink.toggled(edit);
        edited.write_directory(&self.target)?;
        // A worker runs until a request is denied, and an event sink may send none without a change.
        let needs_changes = edit == Edit::Grant && self.target.traits().sends_events;
        let started = Instant::now();
        while needs_changes && started.elapsed() < self.options.timeout {
            let Some(worker) = &self.worker else { break };
            if Report::of_stopped(&self.sink.status(worker).await).is_some() {
                break;
            }
            self.write(random).await?;
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
        let has_stopped = |status: &Value| status["state"] == "failed";
        self.await_status("a revoked grant", has_stopped).await?;
        self.expect_refusal(&edited, command, None).await?;
        self.stop().await
    }

    /// No command may change anything, and one that has rows to write must fail with `code`. Without a
    /// code, access was revoked: any error will do, and reading rows must fail too.
    async fn expect_refusal(
        &mut self,
        edited: &Sink,
        command: &str,
        code: Option<&str>,
    ) -> Result<()> {
        let rows = self.target.rows(&self.sink).await?;
        let letters = self.sink.dead_letters()?;
        let (refusal, output) = if command == "run" {
            self.stop().await?;
            let worker = edited.spawn(&self.target, command)?;
            (
                self.await_stop(&self.source, edited, worker).await?,
                String::new(),
            )
        } else {
            let ended = self.attempt(edited, command).await?;
            (
                if ended.code == Some(0) {
                    None
                } else {
                    Report::of(&ended)
                },
                ended.output,
            )
        };
        let culprit = format!("`{command}` after an edit");
        self.check_user_data().await?;
        self.check_untouched(&rows, &culprit).await?;
        ensure!(
            self.sink.dead_letters()? == letters,
            "{culprit} changed the dead letters"
        );
        ensure!(
            code.is_some() || !output.contains("tampered"),
            "`{command}` shows rows after access was revoked\n{}",
            tail(&output)
        );
        let must_fail = match command {
            "run" => true,
            REPLAY => !letters.is_empty(),
            REPAIR => self.may_differ || code.is_none(),
            _ => command.starts_with("verify") && code.is_none(),
        };
        // Without a server, the operator runs it, and the sink may reject a row before any request.
        let is_local = self.worker.is_none();
        // A message that is too large needs no request, and so no grant, on a server either.
        let is_too_large = |letter: &Value| {
            (letter["category"].as_str()).is_some_and(|category| category.ends_with("too-large"))
        };
        let may_reject = is_local
            || (edited.has(Edit::Grant) && self.sink.dead_letter_lines()?.iter().all(is_too_large));
        let is_expected = |report: &Report| {
            code.map_or(may_reject || report.code != "dead-letter", |code| {
                report.code == code
            })
        };
        ensure!(
            !must_fail || refusal.as_ref().is_some_and(is_expected),
            "{culprit} is not refused with {}\n{refusal:?}\n{}",
            code.unwrap_or("an error"),
            tail(&output)
        );
        Ok(())
    }

    async fn expect_previous_version(
        &mut self,
        edited: &Sink,
        command: &str,
        code: &str,
    ) -> Result<()> {
        edited.write_directory(&self.target)?;
        let is_refused = |status: &Value| status["refused_change"]["code"] == code;
        self.await_status(&format!("a change as refused with {code}"), is_refused)
            .await?;
        self.settle().await?;
        if command == REPLAY {
            self.replay(false).await?;
            self.settle().await?;
        }
        // This runs `verify` remotely, and repairs a tampered row.
        self.check().await
    }
}

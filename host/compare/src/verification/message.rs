//! Describes the result of a comparison to an operator, with its remedy.

use std::fmt;

use mz_sink_core::other_rows;
use mz_sink_message::plural::counted;
use mz_sink_message::{Message, assign, command, command_with, setting};

use super::{MAX_STARTUP_BYTES, Unrepaired, Verdict, Verification};

impl Verification {
    /// Returns the result as a message, with a remedy if the operator needs to act.
    pub fn message(&self) -> Message {
        let message = Message::new(self);
        let verify = command("verify");
        if !self.leftovers.is_empty() {
            return self.leftovers_message();
        }
        match (self.verdict, self.unrepaired) {
            (Verdict::Matches | Verdict::Repaired, _) => message,
            (Verdict::Differs, Some(cause)) => cause.advise(message),
            (Verdict::Differs, None) => {
                message.advise_with("run {} to see whether it still does", [verify])
            }
            (Verdict::Failed, _) if self.differences() > 0 => message.advise_with(
                "see the log, and run {}",
                [command_with("verify", ["--repair"])],
            ),
            (Verdict::Failed, _) => message.advise_with("see the log, or run {}", [verify]),
            (Verdict::Skipped, _) => {
                message.advise_with("set {}, or run {}", [setting("verify.interval"), verify])
            }
        }
    }

    fn leftovers_message(&self) -> Message {
        let views = mz_sink_message::names::quoted(&self.leftovers);
        Message::new(format!(
            "{self}: no ledger recorded which rows this sink had written for {views}, so its \
             snapshot has deleted nothing (target-differs)"
        ))
        .advise_with(
            "If the sink has `list`, {} shows the extra rows, and {} deletes them. If no other \
             writer has rows in the target, {} clears and refills it. Otherwise remove the \
             leftovers there, and set {}",
            [
                command("verify"),
                command_with("verify", ["--repair"]),
                command("resnapshot"),
                assign(other_rows::SETTING, "\"keep\""),
            ],
        )
    }
}

/// Describes the result, without its time or a remedy.
impl fmt::Display for Verification {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let rows = |count: u64| counted(count, "row", "rows");
        let differs = format!(
            "the target differs from its view in {} ({} missing, {} extra, {} different)",
            rows(self.differences()),
            self.missing,
            self.extra,
            self.different
        );
        let code = self.error.as_deref().unwrap_or_default();
        match self.verdict {
            Verdict::Matches => f.write_str("the target matches its view"),
            Verdict::Repaired => write!(f, "repaired {} in the target", rows(self.repaired)),
            _ if self.differences() == 0 && !self.leftovers.is_empty() => {
                f.write_str("the target may have rows that have left their view")
            }
            Verdict::Differs => f.write_str(&differs),
            Verdict::Failed if self.differences() > 0 => {
                write!(f, "{differs}, and the last attempt failed ({code})")
            }
            Verdict::Failed => write!(f, "the comparison could not run ({code})"),
            Verdict::Skipped => write!(
                f,
                "views of more than {} MiB are not compared at startup",
                MAX_STARTUP_BYTES >> 20
            ),
        }?;
        if !matches!(self.verdict, Verdict::Matches | Verdict::Repaired) {
            return Ok(());
        }
        if self.other_rows > 0 {
            write!(
                f,
                ", beside {}",
                counted(self.other_rows, "other row", "other rows")
            )?;
        }
        if !self.not_compared.is_empty() {
            let names = mz_sink_message::names::quoted(&self.not_compared);
            write!(f, " (not compared: {names})")?;
        }
        Ok(())
    }
}

impl Unrepaired {
    /// Appends this reason and its remedy to `message`.
    pub fn advise(self, message: Message) -> Message {
        let repair = command_with("verify", ["--repair"]);
        let resnapshot = command("resnapshot");
        let because = |cause: &str| message.clone().append(format!(", and {cause}"));
        match self {
            Self::Disabled => message.advise_with(
                "run {}, or set {}",
                [repair, assign("verify.repair", "true")],
            ),
            Self::NoKey => because("rows without a key cannot be repaired individually")
                .advise_with("run {}", [resnapshot]),
            Self::TooManyRows => because("these are too many to repair individually")
                .advise_with("run {}", [resnapshot]),
            Self::TooManyDeletes => because("a repair would delete too many rows").advise_with(
                "if nobody needs them, run {}, or raise {}",
                [repair, setting("verify.max_deletes")],
            ),
            Self::Referenced => because("a repair would delete rows that other data may depend on")
                .advise_with("if nobody needs them, run {}", [repair]),
            Self::OtherSink => because("another sink has written to it").advise_with(
                "retire that sink or give it another target, then run {}",
                [repair],
            ),
            Self::Recurring => because("repaired rows differ again")
                .advise_with("stop whatever changes them, then run {}", [repair]),
            Self::ShortHistory => because("the view keeps too little history for a repair")
                .advise_with("run {}", [resnapshot]),
            Self::OtherRows => {
                other_rows::advise(because("the extra rows may belong to another writer"))
            }
            Self::OtherView => because("several views of this sink share one collection")
                .advise_with("set {}", [assign(other_rows::SETTING, "\"keep\"")]),
            Self::Duplicates => because("it lists rows of the view more than once")
                .advise_with("remove the copies in the target; {} shows their keys", [command("verify")]),
            Self::NotListed => because("rows that were written are not listed under their keys")
                .advise_with(
                    "if the target lists changes late, raise {}. If it normalises keys, the view needs \
                     the same form, but changing a key deletes its record and creates it again",
                    [setting("verify.settle_time")],
                ),
            Self::NewDifferences => because("these rows differ only since a repair of other rows")
                .advise_with(
                    "check whether something else changes the target, or two keys lead to the same \
                     record; {} shows the rows",
                    [command("verify")],
                ),
            Self::AwaitsRefresh => because("their repair must wait for the view's next refresh")
                .advise_with("to correct them now, run {}", [resnapshot]),
            Self::AwaitsCommit => because("their repair must wait for the sink's next commit")
                .advise_with("run {} after that", [repair]),
            Self::Triggers => because("a trigger may change or skip the rows that the sink writes")
                .advise_with(
                    "leave the columns that it sets out of the view, or make it ignore the sink's role; \
                     {} lists the triggers and columns",
                    [command("verify")],
                ),
            Self::Ineffective => {
                because("a repair did not correct that").advise_with("run {}", [resnapshot])
            }
        }
    }
}

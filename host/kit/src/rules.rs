//! The rules of the contract that a sink can break, worded for its author.

/// One line of the contract.
#[derive(Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Rule {
    /// Stable, for scripts.
    pub id: &'static str,
    /// What a sink must do.
    pub line: &'static str,
    /// What usually breaks it, and what to do.
    pub advice: &'static str,
}

macro_rules! rules {
    ($($name:ident = $id:literal, $line:literal, $advice:literal;)*) => {
        $(pub(crate) static $name: Rule = Rule { id: $id, line: $line, advice: $advice };)*

        /// All rules, in the order in which an author meets them.
        pub static RULES: &[&Rule] = &[$(&$name),*];
    };
}

rules! {
    ALL_ROWS = "all-rows",
        "write every row of a batch before `write` returns",
        "write all rows that you are given, not only the first row or chunk, and `await` each request";
    AWAIT = "await",
        "wait for the response to every request before returning",
        "look for a missing `await`; `forEach(async ...)` does not wait, so use `for ... of` or `await Promise.all(rows.map(...))`";
    FULL_CALL = "full-call",
        "write batches of any size",
        "one call can have 1,000 rows or more: send every page of them, and keep no more than `limits.http_exchanges` requests open at once";
    QUOTA = "quota",
        "finish a batch through a rate limit",
        "after a 429, return the response or throw, and the host waits and continues; in the full interface, acknowledge each event that was accepted, so that a retry skips it";
    SECRETS = "secrets",
        "put a secret's placeholder only where the host replaces it",
        "send `{{secret:NAME}}` in a header, or as the whole user name or password of Basic authentication; in a URL or body it stays as it is, because a row could name a secret there";
    ACCEPTS = "accepts",
        "write every batch that the target can hold",
        "the sink stopped with the error above although no fault was injected";
    BY_KEY = "by-key",
        "replace the row that has the same key, and leave all other rows unchanged",
        "identify a row in the target by the values of its key, not by its position in a batch or by a random number";
    EVERY_VIEW = "every-view",
        "write the rows of every view, and keep the views separate",
        "each row names its view; use the view's name in the target, too";
    EXACT_VALUES = "exact-values",
        "preserve every value exactly",
        "do not parse and reformat numbers: 64-bit integers and numerics do not fit in a floating-point number, and strings can have any length";
    WHOLE_KEY = "whole-key",
        "distinguish rows by the exact values of all key columns",
        "join the values so that (\"a\", \"bc\") and (\"ab\", \"c\") differ, preserve case and whitespace, and escape them in a URL; in the short form, use the row's `id`";
    NULL_KEYS = "null-keys",
        "treat NULL in a key like any other value, or reject the row",
        "a row that is skipped without `reject` is silently lost";
    DELETES = "deletes",
        "remove a row when its `delete` arrives, and write it again if it returns",
        "`delete` must remove the same id that `put` wrote, also from any cache that skips unchanged rows. A row whose key changes arrives as a `delete` of the old key and a `put` of the new one; remove it by its key, not by its position";
    ORDER = "order",
        "apply the changes of a key in the order in which they arrive",
        "the last change of a key wins; do not apply all puts first and then all deletes, or apply them in parallel";
    SNAPSHOTS = "snapshots",
        "replace all rows of the views in `snapshot-of`",
        "before you write the batch, remove the rows of these views and of no other view, which in the short form is the job of `clear`: they may be from a different object";
    REJECTS = "rejects",
        "reject a row that the target cannot hold, and only such a row",
        "call `reject` only when the target refuses that row, and continue with the others; check the result of each item in a bulk response. If the sink only updates existing records, create them with `test.seed`";
    OTHER_FIELDS = "other-fields",
        "leave the records and fields of other writers in place",
        "update only the sink's own fields, for example with PATCH instead of PUT";
    KEEPS_CHECKPOINT = "keeps-checkpoint",
        "store the string `next` verbatim, even for a batch without rows, and return it from `open` and `checkpoint`",
        "the string is opaque to the sink: do not parse, truncate or reformat it";
    CHECKPOINT_LAST = "checkpoint-last",
        "store the checkpoint after all rows, and never before",
        "a worker can be killed between any two requests; everything that the checkpoint covers must already be in the target";
    TOGETHER = "together",
        "commit rows and checkpoint in one transaction, because the sink declares itself transactional",
        "if the target cannot do this, describe the sink as `convergent`";
    COMPARE = "compare",
        "replace the checkpoint only if `expected` is stored, and return `conflict` with the stored checkpoint if it is not",
        "use an atomic compare-and-swap in the target, such as `If-Match` or `UPDATE ... WHERE`";
    COMPARE_ALL = "compare-all",
        "compare the entire checkpoint string",
        "the checkpoints of two workers can differ in only a few characters";
    READ_AGAIN = "read-again",
        "read the checkpoint from the target each time",
        "another worker may have replaced it, so do not cache it between calls or return the one that you last wrote";
    SAME_AGAIN = "same-again",
        "make writing the same batch again idempotent",
        "after a crash, the host resends the last batch; derive each row's id from its key, and set values instead of incrementing them";
    CHECK_ANSWERS = "check-answers",
        "check the status of every response",
        "an error response has a body too, and most clients do not throw for it: check its status (`response.ok`) before you read the body, or return the response; a `catch` must rethrow. In the full interface, return `retryable` or `permanent`";
    ITEM_ERRORS = "item-errors",
        "check the result of each item of a bulk request",
        "this API responds with 200 even if items have failed: read the body, then resend those items, reject their rows, or throw";
    DOUBT = "doubt",
        "treat a request without a response as one that may not have arrived",
        "return `unknown` or `retryable`: a `catch` that swallows the error loses its rows";
    RETRYABLE = "retryable",
        "return `retryable` for a transient failure",
        "the host stops on a `permanent` error, and an operator has to restart the sink; check the status before you parse a body, which may be HTML";
    LATE_WRITES = "late-writes",
        "make the target refuse writes from a superseded worker",
        "make each write conditional on the version that it was made for, or store each row's timestamp and ignore older ones";
    OPEN_KEEPS = "open-keeps",
        "preserve the target's contents when `open` is called",
        "`open` is called at every start and after failures, not just the first time";
    NO_CRASH = "no-crash",
        "return an error instead of crashing",
        "the log has the message and location of the crash; any column can be NULL unless its view says otherwise";
    IN_TIME = "in-time",
        "return from each call",
        "limit your retries: the host also retries if you return `retryable`";
    EVENTS = "events",
        "send every change at least once",
        "return success only after the receiver has accepted all events of the batch";
    EVENTS_IN_ORDER = "events-in-order",
        "send the events of a key in the order of its changes",
        "wait for the response to one event of a key before you send the next";
    READ_BACK = "read-back",
        "return every row of a view from `read-back`, page by page",
        "start each page after the position that the previous page returned, and return no position with the last page";
    FREE_CHOICE = "as-expected",
        "leave the target with exactly the rows of the view",
        "compare the rows below with the sink's calls in the trace";
}

/// The rule with this id.
pub(crate) fn rule(id: &str) -> Option<&'static Rule> {
    RULES.iter().copied().find(|rule| rule.id == id)
}

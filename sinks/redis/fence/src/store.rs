//! The sink's state in Redis: one hash with its checkpoint and what it owns.

use mz_sink_guest::redis::{Command, Redis, RedisError, Reply};
use mz_sink_guest::{Error, Result};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

use crate::claim::displaced;
use crate::memory::{self, OUT_OF_MEMORY, is_out_of_memory};
use crate::operation::Operation;
use crate::ownership::Record;
use crate::pattern::Pattern;
use crate::slots::{self, HashingPolicy, SLOTS, Tags};
use crate::watch::Watch;

/// The prefix of the keys in which sinks store their own state.
pub const KEY_PREFIX: &str = "mz-wasm-sink:";

/// Nothing in a sink id may act as a hash tag, a pattern or a separator.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.');

const RETIRE: &str = concat!(
    include_str!("lua/guard.lua"),
    include_str!("lua/retire.lua")
);

const SET: &str = "return redis.call('SET', KEYS[1], ARGV[1])";
const TIME: &str =
    "local time = redis.call('TIME') return time[1] * 1e3 + math.floor(time[2] / 1e3)";
/// Only a stream that has never had an entry accepts an id that begins with 0. The entry is trimmed at once.
const UNUSED: &str = include_str!("lua/unused.lua");

/// The commands that every Redis sink needs.
const COMMANDS: [&str; 6] = ["+eval", "+hmget", "+hset", "+scan", "+unlink", "+expire"];
const CLUSTER_COMMANDS: [&str; 4] = ["+get", "+set", "+time", "+hdel"];

/// The ACL rule for reading what other sinks own.
pub(crate) const READ_PEERS: &str = "%R~mz-wasm-sink:*";

/// How many keys the server examines in one SCAN.
pub(crate) const SCAN_COUNT: usize = 1000;

/// The COUNT for a scan of the whole database, which takes a round trip for each page. A page
/// blocks the server for about as long as a piece.
pub const FULL_SCAN_COUNT: usize = 5000;

/// The position of a SCAN; `None` at its end.
pub type Cursor = Option<String>;

/// The position at which a SCAN begins.
pub fn first_cursor() -> Cursor {
    Some("0".into())
}

/// Commands in one call, for work on every slot.
pub(crate) const SLOTS_PER_CALL: usize = 1024;

/// The key of a sink's state. `id` is escaped.
pub(crate) fn state_key(id: &str) -> String {
    format!("{KEY_PREFIX}{id}")
}

/// Fields of a sink's state.
#[derive(Clone, Default)]
pub(crate) struct State {
    pub checkpoint: Option<String>,
    /// The patterns of its rows, as JSON.
    pub owned: Option<String>,
    /// A [`Record`], as JSON.
    pub ownership: Option<String>,
    /// Changes whenever another sink writes to this state.
    pub takeovers: Option<String>,
}

impl State {
    pub(crate) fn query(id: &str) -> Command {
        Command::new("HMGET").arg(state_key(id)).args([
            "checkpoint",
            "owned",
            "ownership",
            "takeovers",
        ])
    }

    pub(crate) fn of(reply: Reply) -> Self {
        let mut fields = reply.into_array().into_iter().map(Reply::into_text);
        Self {
            checkpoint: fields.next().flatten(),
            owned: fields.next().flatten(),
            ownership: fields.next().flatten(),
            takeovers: fields.next().flatten(),
        }
    }

    /// Updates the ownership fields from the reply of `lua/piece.lua` or `lua/refresh.lua`.
    pub(crate) fn update(&mut self, reply: Reply) -> Result {
        let mut fields = outcome(reply)?.into_iter();
        self.owned = fields.next().flatten();
        self.ownership = fields.next().flatten();
        Ok(())
    }
}

/// One sink's connection to Redis, and its state there.
pub struct Store<H> {
    /// The capabilities.
    pub host: H,
    /// The name of the connection.
    pub connection: String,
    /// The escaped sink id.
    pub(crate) id: String,
    pub(crate) key: String,
    /// The state as of the last call to Redis.
    pub(crate) state: State,
    /// Whether a claim has succeeded, perhaps without access to the other sinks.
    pub(crate) has_claimed: bool,
    /// Whether the warning about sinks that the ACL hides has been logged.
    pub(crate) has_warned: bool,
    pub(crate) watch: Watch,
    /// Only in a cluster, which includes a sharded server behind a proxy.
    pub(crate) tags: Option<Tags>,
    /// The ticket from which a write looks for primaries without a probe again.
    pub(crate) slot_map_due: u64,
    /// Detected when a key is first written that the policies would hash differently.
    hashing_policy: Option<HashingPolicy>,
    /// Whether the write in progress is the repeat of one that `maxmemory` has refused.
    pub(crate) is_full: bool,
    /// The ACL for one primary.
    rules: Vec<String>,
}

impl<H: Redis> Store<H> {
    /// Connects, and declares the ACL: `rules`, and what fencing needs.
    pub fn open(
        host: H,
        connection: String,
        sink_id: &str,
        mut rules: Vec<String>,
    ) -> Result<Self> {
        let id = utf8_percent_encode(sink_id, ESCAPED).to_string();
        let key = state_key(&id);
        rules.extend([format!("~{key}"), READ_PEERS.into()]);
        rules.extend(COMMANDS.map(String::from));
        let mut store = Self {
            host,
            connection,
            id,
            key,
            state: State::default(),
            has_claimed: false,
            has_warned: false,
            watch: Watch::default(),
            tags: None,
            slot_map_due: 0,
            hashing_policy: None,
            is_full: false,
            rules,
        };
        store.detect_topology()?;
        Ok(store)
    }

    fn detect_topology(&mut self) -> Result {
        let declare = |mut rules: Vec<String>| {
            rules.sort_by_key(|rule| (rule.starts_with('+'), rule.clone()));
            rules.dedup();
            self.host.declare_acl(&self.connection, &rules);
        };
        // The host detects a sharded server with keys that these rules allow.
        let mut rules = self.rules.clone();
        declare(rules.clone());
        if self.host.is_cluster(&self.connection)? {
            rules.push(format!("~{}:*", self.key));
            rules.extend(CLUSTER_COMMANDS.map(String::from));
            declare(rules);
            self.tags = Some(Tags::new());
        }
        Ok(())
    }

    /// Runs `write`, and runs it again if the server turns out to be full, or to have been sharded since
    /// [`Self::open`].
    pub fn attempt(&mut self, mut write: impl FnMut(&mut Self) -> Result) -> Result {
        let mut result = write(self);
        if self.tags.is_none() && result.as_ref().is_err_and(is_cross_slot) {
            self.detect_topology()?;
            result = write(self);
        }
        if result.as_ref().is_err_and(is_out_of_memory) {
            self.is_full = true;
            result = write(self);
            self.is_full = false;
        }
        match result {
            Err(error) if is_cross_slot(&error) => Err(Error::permanent(
                "redis-cross-slot",
                "the server replied with CROSSSLOT, so it assigns keys to slots in a way that the \
                 sink does not support",
            )
            .advise("replace the database's custom hashing policy with the Redis or standard one")),
            Err(error) if is_out_of_memory(&error) => Err(Error::retryable(
                OUT_OF_MEMORY,
                "Redis has reached maxmemory, and this batch needs more memory",
            )
            .advise("raise maxmemory, or free memory in Redis")),
            result => result,
        }
    }

    /// How the server hashes the keys of these operations.
    pub(crate) fn hashing_policy(&mut self, operations: &[Operation]) -> Result<HashingPolicy> {
        let matters = |operation: &Operation| HashingPolicy::matters_for(&operation.key);
        if self.hashing_policy.is_none() && operations.iter().any(matters) {
            let keys = ["{0}", "{0}{1}"].map(|tags| format!("{}:probe:{tags}", self.key).into());
            self.hashing_policy = Some(match self.read(Command::eval("return 1", keys.into())) {
                Err(error) if is_cross_slot(&error) => HashingPolicy::LastTag,
                reply => reply.map(|_| HashingPolicy::FirstTag)?,
            });
        }
        Ok(self.hashing_policy.unwrap_or(HashingPolicy::FirstTag))
    }

    /// The server's Unix time in milliseconds, which decides when keys expire.
    pub fn now_ms(&self) -> Result<u64> {
        match self.read(Command::eval(TIME, vec![self.key.clone().into()]))? {
            Reply::Int(now) => Ok(now.unsigned_abs()),
            _ => Err(unexpected_reply()),
        }
    }

    /// Whether a key is a stream that has ever had an entry. This needs no command beyond those for appending.
    pub fn is_used_stream(&self, key: &str) -> Result<bool> {
        Ok(self.read(self.bookkeeping(UNUSED, key.into()))? != Reply::Int(1))
    }

    /// Whether the write in progress is the repeat of one that `maxmemory` has refused.
    pub fn is_full(&self) -> bool {
        self.is_full
    }

    /// A script that must also run on a full server, because it stores only a bounded amount of data.
    pub(crate) fn bookkeeping(&self, script: &str, key: Vec<u8>) -> Command {
        Command::eval(&memory::script(script, self.is_full), vec![key])
    }

    /// Reads the checkpoint, and what [`Self::owner`] returns.
    pub fn checkpoint(&mut self) -> Result<Option<String>> {
        self.state = State::of(self.read(State::query(&self.id))?);
        Ok(self.state.checkpoint.clone())
    }

    /// The next keys of a pattern, perhaps none; `None` at the end.
    pub fn scan(
        &self,
        pattern: &Pattern,
        cursor: &mut Cursor,
        count: usize,
    ) -> Result<Option<Vec<Vec<u8>>>> {
        let mut keys = self.scan_with(Command::new("SCAN"), &pattern.glob(), cursor, count)?;
        if let Some(keys) = &mut keys {
            keys.retain(|key| pattern.matches(key));
        }
        Ok(keys)
    }

    /// Whether a key of the pattern satisfies `is_wanted`.
    pub fn any_key(
        &self,
        pattern: &Pattern,
        mut is_wanted: impl FnMut(&[u8]) -> bool,
    ) -> Result<bool> {
        let mut cursor = first_cursor();
        while let Some(keys) = self.scan(pattern, &mut cursor, FULL_SCAN_COUNT)? {
            if keys.iter().any(|key| is_wanted(key)) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// The next keys that match `glob`, from a command that takes the arguments of SCAN and replies like it.
    pub(crate) fn scan_with(
        &self,
        command: Command,
        glob: &str,
        cursor: &mut Cursor,
        count: usize,
    ) -> Result<Option<Vec<Vec<u8>>>> {
        let Some(at) = cursor.take() else {
            return Ok(None);
        };
        let command = command.args([&*at, "MATCH", glob, "COUNT", &count.to_string()]);
        let mut page = self.read(command)?.into_array().into_iter();
        *cursor = page
            .next()
            .and_then(Reply::into_text)
            .filter(|next| next != "0");
        let keys = page.flat_map(Reply::into_array);
        Ok(Some(keys.filter_map(Reply::into_bytes).collect()))
    }

    /// A script that begins with `lua/guard.lua`, and so runs only if the checkpoint is `expected` and no other
    /// sink has taken over since the state was read.
    pub(crate) fn guarded(&self, script: &str, expected: &str) -> Command {
        self.bookkeeping(script, self.key.clone().into())
            .args([expected, self.takeovers()])
    }

    pub(crate) fn takeovers(&self) -> &str {
        self.state.takeovers.as_deref().unwrap_or_default()
    }

    /// Runs a command that does not commit.
    pub fn read(&self, command: Command) -> Result<Reply> {
        Ok(self.send(vec![command])?.pop().unwrap_or(Reply::Nil))
    }

    /// Runs commands that do not commit, so an unknown outcome is only a reason to retry.
    pub(crate) fn send(&self, commands: Vec<Command>) -> Result<Vec<Reply>> {
        Reply::all_checked(self.send_unchecked(commands)?)
    }

    pub(crate) fn send_unchecked(&self, commands: Vec<Command>) -> Result<Vec<Reply>> {
        let replies = self.host.pipeline(&self.connection, commands);
        replies.map_err(not_committed)
    }

    pub(crate) fn store_copies(&self, id: &str, owned: &str) -> Result {
        let keys = self.copy_keys(id).into_iter();
        self.send(
            keys.map(|key| self.bookkeeping(SET, key).arg(owned))
                .collect(),
        )
        .map(drop)
    }

    pub(crate) fn copy_keys(&self, id: &str) -> Vec<Vec<u8>> {
        let state = state_key(id);
        let keys = |tags: &Tags| {
            slots::probed()
                .map(|slot| tags.key(&state, "owner", slot))
                .collect()
        };
        self.tags.as_ref().map(keys).unwrap_or_default()
    }

    /// Removes the checkpoint `expected` and the keys for fencing. A marker stays for an hour, so that a
    /// running worker stops instead of refilling what looks like a flushed cache.
    pub fn retire(&mut self, expected: &str) -> Result {
        if let Some(tags) = &self.tags {
            let fences = (0..SLOTS).map(|slot| tags.key(&self.key, "fence", slot));
            let probes = slots::probed()
                .flat_map(|slot| ["probe", "owner"].map(|kind| tags.key(&self.key, kind, slot)));
            let extra_probes = self.extra_probes()?.into_iter();
            let commands: Vec<_> = fences
                .chain(probes)
                .chain(extra_probes.map(|slot| tags.key(&self.key, "probe", slot)))
                .map(|key| Command::new("UNLINK").arg(key))
                .collect();
            for commands in commands.chunks(SLOTS_PER_CALL) {
                self.send(commands.into())?;
            }
        }
        let command = self.guarded(RETIRE, expected);
        outcome(self.host.command(&self.connection, command)?.checked()?).map(drop)
    }
}

/// Interprets the reply of a script, and returns the values after `ok`.
pub(crate) fn outcome(reply: Reply) -> Result<Vec<Option<String>>> {
    let mut values = reply.into_array().into_iter().map(Reply::into_text);
    Err(match values.next().flatten().as_deref() {
        Some("ok") => return Ok(values.collect()),
        Some("conflict") => Error::Conflict(values.next().flatten()),
        Some("retired") => {
            Error::permanent("retired", "this sink was retired while it was running")
                .advise("restart it to take a new snapshot")
        }
        Some("displaced") => {
            let record = values.next().flatten().unwrap_or_default();
            let record: Record = serde_json::from_str(&record).unwrap_or_default();
            record
                .displaced_by
                .as_deref()
                .map_or_else(superseded, displaced)
        }
        Some("superseded") => superseded(),
        Some("wrong-type") => Error::permanent(
            "not-a-stream",
            "the stream's key already holds a value of another type",
        )
        .advise("delete that key, or choose another key in sink.streams"),
        _ => unexpected_reply(),
    })
}

/// The error of a command that does not commit.
pub(crate) fn not_committed(error: RedisError) -> Error {
    match error.into() {
        Error::Unknown(failure) => Error::Retryable(failure),
        other => other,
    }
}

fn unexpected_reply() -> Error {
    Error::permanent("redis-refused", "a Lua script returned an unexpected reply")
}

/// Some proxies put `ERR` before the code.
fn is_cross_slot(error: &Error) -> bool {
    matches!(error, Error::Permanent(failure) if failure.code == "redis-refused" && failure.message.contains("CROSSSLOT"))
}

pub(crate) fn superseded() -> Error {
    Error::retryable(
        "superseded",
        "the write was interrupted by a concurrent write, or Redis lost part of it in a failover",
    )
}

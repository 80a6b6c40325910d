//! The sink's state in Redis: one hash with its checkpoint and what it owns.

use mz_sink_guest::redis::{Command, Redis, Reply};
use mz_sink_guest::{Error, Result};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

use crate::claim::displaced;
use crate::ownership::Record;
use crate::slots::{self, SLOTS, Tags};

/// The keys of the sinks' own begin with this.
pub const KEY_PREFIX: &str = "mz-wasm-sink:";

/// Nothing in a sink id may act as a hash tag, a pattern or a separator.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.');

const RETIRE: &str = concat!(
    include_str!("lua/guard.lua"),
    include_str!("lua/retire.lua")
);

/// The commands that every Redis sink needs.
const COMMANDS: [&str; 6] = ["+eval", "+hmget", "+hset", "+scan", "+unlink", "+expire"];
const CLUSTER_COMMANDS: [&str; 4] = ["+get", "+set", "+time", "+hdel"];

/// The ACL rule for reading what other sinks own.
pub(crate) const READ_PEERS: &str = "%R~mz-wasm-sink:*";

/// How many keys the server examines in one SCAN.
pub const SCAN_COUNT: usize = 1000;

/// The position of a SCAN; `None` at its end.
pub type Cursor = Option<String>;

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

    /// Takes over what `lua/piece.lua` or `lua/refresh.lua` has returned.
    pub(crate) fn update(&mut self, reply: Reply) -> Result {
        let mut fields = outcome(reply)?.into_iter();
        self.owned = fields.next().flatten();
        self.ownership = fields.next().flatten();
        Ok(())
    }
}

/// The place of one sink in Redis.
pub struct Store<H> {
    /// The capabilities.
    pub host: H,
    /// The name of the connection.
    pub connection: String,
    /// The escaped sink id.
    pub(crate) id: String,
    pub(crate) key: String,
    /// As of the last call.
    pub(crate) state: State,
    /// Whether a claim has succeeded, perhaps without access to the other sinks.
    pub(crate) has_claimed: bool,
    /// Only in a cluster.
    pub(crate) tags: Option<Tags>,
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
        let is_cluster = host.is_cluster(&connection);
        if is_cluster == Ok(true) {
            rules.push(format!("~{key}:*"));
            rules.extend(CLUSTER_COMMANDS.map(String::from));
        }
        rules.sort_by_key(|rule| (rule.starts_with('+'), rule.clone()));
        rules.dedup();
        host.declare_acl(&connection, &rules);
        let tags = is_cluster?.then(Tags::new);
        Ok(Self {
            host,
            connection,
            id,
            key,
            state: State::default(),
            has_claimed: false,
            tags,
        })
    }

    /// Reads the checkpoint, and what [`Self::owner`] returns.
    pub fn checkpoint(&mut self) -> Result<Option<String>> {
        self.state = State::of(self.read(State::query(&self.id))?);
        Ok(self.state.checkpoint.clone())
    }

    /// The next keys that match `glob`, perhaps none; `None` at the end.
    pub fn scan(
        &self,
        glob: &str,
        cursor: &mut Cursor,
        count: usize,
    ) -> Result<Option<Vec<Vec<u8>>>> {
        self.scan_with(Command::new("SCAN"), glob, cursor, count)
    }

    /// [`Self::scan`] with a command that takes the arguments of SCAN and replies like it.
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
        Command::eval(script, vec![self.key.clone().into()]).args([expected, self.takeovers()])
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
        replies.map_err(|error| match error.into() {
            Error::Unknown(failure) => Error::Retryable(failure),
            other => other,
        })
    }

    pub(crate) fn store_copies(&self, id: &str, owned: &str) -> Result {
        let keys = self.copy_keys(id).into_iter();
        self.send(
            keys.map(|key| Command::new("SET").arg(key).arg(owned))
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
            let commands: Vec<_> = fences
                .chain(probes)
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
        Some("retired") => Error::permanent(
            "retired",
            "this sink was retired while it was running; start it again for a new snapshot",
        ),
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
            "the key of a stream holds another type; delete it, or choose another name in sink.streams",
        ),
        _ => Error::permanent("redis-refused", "a script has returned an unexpected reply"),
    })
}

pub(crate) fn superseded() -> Error {
    Error::retryable(
        "superseded",
        "another attempt has written in between, or Redis has lost part of this one",
    )
}

//! The sink's state in Redis: one hash with its checkpoint and what it owns.

use std::collections::BTreeSet;

use mz_sink_guest::redis::{Command, Redis, Reply};
use mz_sink_guest::{Error, Result};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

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
const COMMANDS: [&str; 5] = ["+eval", "+hmget", "+hset", "+unlink", "+expire"];
const CLUSTER_COMMANDS: [&str; 4] = ["+get", "+set", "+time", "+hdel"];

/// Commands in one call, for work on every slot.
pub(crate) const SLOTS_PER_CALL: usize = 1024;

/// The place of one sink in Redis.
pub struct Store<H> {
    /// The capabilities.
    pub host: H,
    /// The name of the connection.
    pub connection: String,
    /// What the sink has recorded about the keys that it owns, as of the last call.
    pub owned: Option<String>,
    pub(crate) key: String,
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
        let key = format!("{KEY_PREFIX}{}", utf8_percent_encode(sink_id, ESCAPED));
        rules.push(format!("~{key}"));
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
            owned: None,
            key,
            tags,
        })
    }

    /// Reads the checkpoint, and [`Self::owned`].
    pub fn checkpoint(&mut self) -> Result<Option<String>> {
        let reply = self.read(
            Command::new("HMGET")
                .arg(&*self.key)
                .args(["checkpoint", "owned"]),
        )?;
        let mut fields = reply.into_array().into_iter().map(Reply::into_text);
        let checkpoint = fields.next().flatten();
        self.owned = fields.next().flatten();
        Ok(checkpoint)
    }

    /// Runs a command that does not commit.
    pub fn read(&self, command: Command) -> Result<Reply> {
        Ok(self.send(vec![command])?.pop().unwrap_or(Reply::Nil))
    }

    /// Runs commands that do not commit, so an unknown outcome is only a reason to retry.
    pub(crate) fn send(&self, commands: Vec<Command>) -> Result<Vec<Reply>> {
        let replies =
            self.host
                .pipeline(&self.connection, commands)
                .map_err(|error| match error.into() {
                    Error::Unknown(failure) => Error::Retryable(failure),
                    other => other,
                })?;
        Reply::all_checked(replies)
    }

    /// The copies of [`Self::owned`] in a cluster, whose other primaries keep their keys if the one with the
    /// state loses its own.
    pub fn copies_of_owned(&self) -> Result<BTreeSet<String>> {
        let keys = self.copy_keys().into_iter();
        let replies = self.send(keys.map(|key| Command::new("GET").arg(key)).collect())?;
        Ok(replies.into_iter().filter_map(Reply::into_text).collect())
    }

    pub(crate) fn store_copies(&self, owned: &str) -> Result {
        let keys = self.copy_keys().into_iter();
        self.send(
            keys.map(|key| Command::new("SET").arg(key).arg(owned))
                .collect(),
        )
        .map(drop)
    }

    fn copy_keys(&self) -> Vec<Vec<u8>> {
        let keys = |tags: &Tags| {
            slots::probed()
                .map(|slot| tags.key(&self.key, "owner", slot))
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
        let command = Command::eval(RETIRE, vec![self.key.clone().into()]).arg(expected);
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
        Some("superseded") => Error::retryable(
            "superseded",
            "another attempt has written in between, or Redis has lost part of this one",
        ),
        Some("wrong-type") => Error::permanent(
            "not-a-stream",
            "the key of a stream holds another type; delete it, or choose another name in sink.streams",
        ),
        _ => Error::permanent("redis-refused", "a script has returned an unexpected reply"),
    })
}

/// A literal as part of an ACL key pattern, which cannot have spaces.
pub fn acl_pattern(literal: &str) -> String {
    let is_plain = |byte: u8| byte.is_ascii_graphic() && !b"*?[]\\'\"".contains(&byte);
    literal
        .bytes()
        .map(|byte| {
            if is_plain(byte) {
                char::from(byte)
            } else {
                '?'
            }
        })
        .collect()
}

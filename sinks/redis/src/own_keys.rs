//! Tells the sink's keys from those of an application that match the same pattern.
//!
//! A key is the sink's if one of its layouts could have written the key's value. The check uses only commands
//! that the ACL of that layout allows.

use std::collections::BTreeMap;

use mz_sink_guest::redis::{Command, Redis, RedisError, Reply};
use mz_sink_guest::{Error, Result};
use redis_fence::{KeyColumn, Store, StoredLayout, ValueFormat};
use serde_json::value::RawValue;

/// A GET that replaces a string by an empty one, unless it begins with `ARGV[1]`. An application's string
/// can be too large for a reply.
const GET_IF_PREFIXED: &str = "local value = redis.pcall('GET', KEYS[1])
if type(value) == 'string' and value:sub(1, 1) ~= ARGV[1] then return '' end
return value";

/// An HGETALL that ignores a hash with more fields than a view has columns, which can be too large for a reply.
const GET_SMALL_HASH: &str = "local fields = redis.pcall('HGETALL', KEYS[1])
return #fields < 20000 and fields";

/// The members of a JSON object or the fields of a hash, with their texts.
type Members = BTreeMap<Vec<u8>, Vec<u8>>;

/// Returns the keys that one of the layouts could have written.
pub(crate) fn own_keys(
    store: &Store<impl Redis>,
    layouts: &[StoredLayout],
    mut keys: Vec<Vec<u8>>,
) -> Result<Vec<Vec<u8>>> {
    let mut own = Vec::new();
    for layout in layouts {
        let candidates = Vec::from_iter(keys.extract_if(.., |key| layout.pattern.matches(key)));
        let fits = fits(store, layout, &candidates)?;
        for (key, fits) in candidates.into_iter().zip(fits) {
            if fits {
                own.push(key);
            } else {
                keys.push(key);
            }
        }
    }
    Ok(own)
}

/// For each key, whether the layout could have written its value.
fn fits(store: &Store<impl Redis>, layout: &StoredLayout, keys: &[Vec<u8>]) -> Result<Vec<bool>> {
    let get =
        |key: &[u8], prefix: &str| Command::eval(GET_IF_PREFIXED, vec![key.into()]).arg(prefix);
    let get_object = |key: &[u8]| get(key, "{");
    let values_of = |key: &[u8]| layout.pattern.parse(key).unwrap_or_default();
    match &layout.format {
        ValueFormat::Any => Ok(vec![true; keys.len()]),
        ValueFormat::String => {
            let is_string = |_: &[u8], reply| Ok(checked(reply)?.into_bytes().is_some());
            test_each(store, keys, |key| get(key, ""), is_string)
        }
        ValueFormat::Set => has_members(store, keys, "SCARD"),
        ValueFormat::SortedSet(_) => has_members(store, keys, "ZCARD"),
        ValueFormat::Json(columns) => test_each(store, keys, get_object, |key, reply| {
            let members = json_members(checked(reply)?);
            Ok(has_key_columns(&members, columns, &values_of(key)))
        }),
        ValueFormat::Hash(columns) => {
            let names = || columns.iter().map(|column| column.name.as_str());
            let get_fields = |key: &[u8]| Command::new("HMGET").arg(key).args(names());
            test_each(store, keys, get_fields, |key, reply| {
                let fields = names().zip(checked(reply)?.into_array());
                let fields =
                    fields.filter_map(|(name, text)| Some((name.into(), text.into_bytes()?)));
                Ok(has_key_columns(&fields.collect(), columns, &values_of(key)))
            })
        }
        // An error reply keeps the key, because the sink's ACL lets it read the types that it writes.
        ValueFormat::Unrecorded => {
            let has_key = |key: &[u8], texts: Vec<Vec<u8>>| {
                Ok(values_of(key).iter().all(|value| texts.contains(value)))
            };
            let objects = test_each(store, keys, get_object, |key, reply| {
                has_key(key, json_members(reply).into_values().collect())
            })?;
            let get_all = |key: &[u8]| Command::eval(GET_SMALL_HASH, vec![key.into()]);
            let hashes = test_each(store, keys, get_all, |key, reply| {
                let texts = reply.into_array().into_iter().skip(1).step_by(2);
                has_key(key, texts.filter_map(Reply::into_bytes).collect())
            })?;
            let both = objects.into_iter().zip(hashes);
            Ok(both.map(|(object, hash)| object || hash).collect())
        }
    }
}

/// For each key, whether `command` counts any members in it.
fn has_members(store: &Store<impl Redis>, keys: &[Vec<u8>], command: &str) -> Result<Vec<bool>> {
    let count = |key: &[u8]| Command::new(command).arg(key);
    test_each(store, keys, count, |_, reply| {
        Ok(matches!(checked(reply)?, Reply::Int(1..)))
    })
}

/// Whether a value repeats the key columns, whose texts in its key are `key_values`.
fn has_key_columns(members: &Members, columns: &[KeyColumn], key_values: &[Vec<u8>]) -> bool {
    columns.iter().zip(key_values).all(|(column, in_key)| {
        let member = members.get(column.name.as_bytes());
        member.is_some_and(|member| !column.is_verbatim || member == in_key)
    })
}

/// A reply that is not a JSON object has no members. The text of a JSON string is its content.
fn json_members(reply: Reply) -> Members {
    let json = reply.into_bytes().unwrap_or_default();
    let members: BTreeMap<String, &RawValue> = serde_json::from_slice(&json).unwrap_or_default();
    let text = |value: &RawValue| {
        serde_json::from_str::<String>(value.get()).unwrap_or_else(|_| value.get().into())
    };
    members
        .into_iter()
        .map(|(name, value)| (name.into(), text(value).into()))
        .collect()
}

pub(crate) fn is_wrong_type(reply: &Reply) -> bool {
    matches!(reply, Reply::Error(error) if error.starts_with("WRONGTYPE"))
}

/// Treats a key of another type like a missing one, and fails for any other error reply.
fn checked(reply: Reply) -> Result<Reply> {
    if is_wrong_type(&reply) {
        return Ok(Reply::Nil);
    }
    reply.checked().map_err(|mut error| {
        if let Error::Permanent(failure) = &mut error
            && failure.code == "redis-denied"
        {
            *failure.remedy.get_or_insert_default() += ", but until the keys of an earlier format \
                or template have been deleted, it also needs `+get`, the commands of that format, and access to those keys";
        }
        error
    })
}

/// Runs a command for each key, and tests its reply.
fn test_each(
    store: &Store<impl Redis>,
    keys: &[Vec<u8>],
    command: impl Fn(&[u8]) -> Command,
    test: impl Fn(&[u8], Reply) -> Result<bool>,
) -> Result<Vec<bool>> {
    let mut results = Vec::with_capacity(keys.len());
    while results.len() < keys.len() {
        let rest = &keys[results.len()..];
        for (key, reply) in rest.iter().zip(read_some(store, rest, |key| command(key))?) {
            results.push(test(key, reply)?);
        }
    }
    Ok(results)
}

/// Runs a command for the first keys, and for as many as fit into one reply.
pub(crate) fn read_some<K>(
    store: &Store<impl Redis>,
    mut keys: &[K],
    command: impl Fn(&K) -> Command,
) -> Result<Vec<Reply>> {
    loop {
        let commands = keys.iter().map(&command).collect();
        match store.host.pipeline(&store.connection, commands) {
            Err(RedisError::Limit(_)) if keys.len() > 1 => keys = &keys[..keys.len().div_ceil(4)],
            Err(RedisError::OutcomeUnknown(message)) => {
                return Err(Error::retryable("redis-unavailable", message));
            }
            replies => return Ok(replies?),
        }
    }
}

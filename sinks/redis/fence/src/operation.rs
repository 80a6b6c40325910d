//! One change of one key, and its encoding for `lua/apply.lua`.

use std::collections::BTreeMap;

use mz_sink_guest::redis::Command;

/// A change of a key.
pub struct Operation {
    /// The key.
    pub key: Vec<u8>,
    /// What happens to it.
    pub action: Action,
    /// When the key expires afterwards.
    pub expiry: Option<Expiry>,
}

/// When a key expires.
#[derive(Clone, Copy)]
pub enum Expiry {
    /// This many milliseconds after the key is written.
    After(u64),
    /// At this Unix time in milliseconds. A time in the past deletes the key.
    At(u64),
}

/// What happens to a key.
pub enum Action {
    /// Deletes the key.
    Delete,
    /// Replaces the key, whatever its type, with a string.
    Set(Vec<u8>),
    /// Replaces the key, whatever its type, with a hash of exactly these names and values. An existing
    /// hash is changed in place, so that subscribers of the keyspace see no deletion.
    Hash(Vec<Vec<u8>>),
    /// Appends an entry to the stream. These are the arguments of XADD after the key.
    Append(Vec<Vec<u8>>),
    /// Adds a member to a set, which replaces a key of any other type.
    Add(Vec<u8>),
    /// Like [`Self::Add`], for a sorted set. The elements are the score and the member.
    AddSorted([Vec<u8>; 2]),
    /// Removes a member from a set. A key of any other type stays.
    Remove(SetKind, Vec<u8>),
}

/// The type of a key that has members.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum SetKind {
    /// A set.
    Plain,
    /// A sorted set.
    Sorted,
}

impl SetKind {
    /// The ACL rules for writing and reading such keys.
    pub fn acl_rules(self) -> &'static [&'static str] {
        match self {
            Self::Plain => &["+sadd", "+srem", "+sscan", "+scard", "+sismember"],
            Self::Sorted => &["+zadd", "+zrem", "+zscan", "+zcard", "+zscore"],
        }
    }

    /// The command that iterates over the members.
    pub fn scan_command(self) -> &'static str {
        match self {
            Self::Plain => "SSCAN",
            Self::Sorted => "ZSCAN",
        }
    }
}

impl Action {
    fn arguments(&self) -> &[Vec<u8>] {
        match self {
            Self::Delete => &[],
            Self::Set(value) | Self::Add(value) | Self::Remove(_, value) => {
                std::slice::from_ref(value)
            }
            Self::AddSorted(arguments) => arguments,
            Self::Hash(arguments) | Self::Append(arguments) => arguments,
        }
    }

    /// The size of its values.
    pub fn bytes(&self) -> usize {
        self.arguments().iter().map(Vec::len).sum()
    }
}

impl Operation {
    /// An operation without an expiry.
    pub fn new(key: Vec<u8>, action: Action) -> Self {
        Self {
            key,
            action,
            expiry: None,
        }
    }

    pub(crate) fn is_append(&self) -> bool {
        matches!(self.action, Action::Append(_))
    }

    /// The size of its key and values.
    pub fn bytes(&self) -> usize {
        self.key.len() + self.action.bytes()
    }

    /// The number of arguments, which decides the script's time when values are small.
    pub(crate) fn words(&self) -> usize {
        2.max(1 + self.action.arguments().len()) + self.expiry.map_or(0, |_| 2)
    }
}

/// Runs `script` with `fence` and the operations' keys. Its `ARGV` is `header`, a plan with one letter for
/// each key, and then their arguments. The members that one command adds to a set, or removes from it,
/// count as one operation.
pub(crate) fn eval(
    script: &str,
    fence: Vec<u8>,
    header: &[&str],
    operations: Vec<Operation>,
) -> Command {
    let mut keys = vec![fence];
    let mut plan = Vec::new();
    let mut arguments = Vec::new();
    // The commands that add sort before those that remove, so a set that gets another member stays.
    let mut of_sets = BTreeMap::<(&str, Vec<u8>), Vec<Vec<u8>>>::new();
    for Operation {
        key,
        action,
        expiry,
    } in operations
    {
        let expiry = expiry.map(|expiry| (key.clone(), expiry));
        let (letter, list) = match action {
            Action::Delete => (b'D', None),
            Action::Set(value) => {
                arguments.push(value);
                (b'S', None)
            }
            Action::Hash(list) => (b'H', Some(list)),
            Action::Append(list) => (b'X', Some(list)),
            Action::Add(member) => {
                of_sets.entry(("SADD", key)).or_default().push(member);
                continue;
            }
            Action::AddSorted(entry) => {
                of_sets.entry(("ZADD", key)).or_default().extend(entry);
                continue;
            }
            Action::Remove(kind, member) => {
                let command = if kind == SetKind::Plain {
                    "SREM"
                } else {
                    "ZREM"
                };
                of_sets.entry((command, key)).or_default().push(member);
                continue;
            }
        };
        keys.push(key);
        plan.push(letter);
        if let Some(list) = list {
            arguments.push(list.len().to_string().into());
            arguments.extend(list);
        }
        if let Some((key, expiry)) = expiry {
            let (letter, milliseconds) = match expiry {
                Expiry::After(milliseconds) => (b'T', milliseconds),
                Expiry::At(milliseconds) => (b'A', milliseconds),
            };
            keys.push(key);
            plan.push(letter);
            arguments.push(milliseconds.to_string().into());
        }
    }
    for ((command, key), list) in of_sets {
        keys.push(key);
        plan.push(b'M');
        arguments.extend([(list.len() + 1).to_string().into(), command.into()]);
        arguments.extend(list);
    }
    Command::eval(script, keys)
        .args(header.iter().copied())
        .arg(plan)
        .args(arguments)
}

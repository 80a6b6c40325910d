//! One change of one key, and its encoding for `lua/apply.lua`.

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
    /// Replaces the key, whatever its type, with a hash of exactly these names and values.
    Hash(Vec<Vec<u8>>),
    /// Appends an entry to the stream. These are the arguments of XADD after the key.
    Append(Vec<Vec<u8>>),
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

    fn arguments(&self) -> &[Vec<u8>] {
        match &self.action {
            Action::Delete => &[],
            Action::Set(value) => std::slice::from_ref(value),
            Action::Hash(arguments) | Action::Append(arguments) => arguments,
        }
    }

    /// The size of its key and values.
    pub fn bytes(&self) -> usize {
        self.key.len() + self.arguments().iter().map(Vec::len).sum::<usize>()
    }

    /// The number of arguments, which decides the script's time when values are small.
    pub(crate) fn words(&self) -> usize {
        2.max(1 + self.arguments().len()) + self.expiry.map_or(0, |_| 2)
    }
}

/// Runs `script` with `fence` and the operations' keys. Its `ARGV` is `header`, a plan with one letter for
/// each operation, and then their arguments.
pub(crate) fn eval(
    script: &str,
    fence: Vec<u8>,
    header: &[&str],
    operations: Vec<Operation>,
) -> Command {
    let mut keys = vec![fence];
    let mut plan = Vec::new();
    let mut arguments = Vec::new();
    for Operation {
        key,
        action,
        expiry,
    } in operations
    {
        let expiry = expiry.map(|expiry| (key.clone(), expiry));
        keys.push(key);
        let (letter, list) = match action {
            Action::Delete => (b'D', None),
            Action::Set(value) => {
                arguments.push(value);
                (b'S', None)
            }
            Action::Hash(list) => (b'H', Some(list)),
            Action::Append(list) => (b'X', Some(list)),
        };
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
    Command::eval(script, keys)
        .args(header.iter().copied())
        .arg(plan)
        .args(arguments)
}

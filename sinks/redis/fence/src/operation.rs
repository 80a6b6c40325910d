//! One change of one key, and its encoding for `lua/apply.lua`.

use std::fmt::Write as _;

use mz_sink_guest::redis::Command;

/// Packing spares the server the parsing of each argument, but makes Lua hash each byte twice. It saves
/// up to a tenth of the server's time for values of 200 bytes, and costs a sixth for values of 2,000.
const MAX_PACKED_MEAN_BYTES: usize = 384;
const MIN_PACKED_STRINGS: usize = 100;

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

/// Returns a format for Lua's `struct.unpack` and the concatenated values, if the operations only set many
/// short strings.
fn pack(operations: &[Operation]) -> Option<(String, Vec<u8>)> {
    if operations.len() < MIN_PACKED_STRINGS {
        return None;
    }
    let mut values = Vec::with_capacity(operations.len());
    for operation in operations {
        match (&operation.action, operation.expiry) {
            // The format `c0` does not mean an empty string.
            (Action::Set(value), None) if !value.is_empty() => values.push(value.as_slice()),
            _ => return None,
        }
    }
    let bytes: usize = values.iter().map(|value| value.len()).sum();
    if bytes > MAX_PACKED_MEAN_BYTES * values.len() {
        return None;
    }
    let mut format = String::with_capacity(4 * values.len());
    for value in &values {
        write!(format, "c{}", value.len()).ok()?;
    }
    Some((format, values.concat()))
}

/// Runs `script` with `fence` and the operations' keys. Its `ARGV` is `header`, a plan with one letter for
/// each operation, and then their arguments. The result of [`pack`] can replace the last two.
pub(crate) fn eval(
    script: &str,
    fence: Vec<u8>,
    header: &[&str],
    operations: Vec<Operation>,
) -> Command {
    let mut keys = vec![fence];
    if let Some((format, values)) = pack(&operations) {
        keys.extend(operations.into_iter().map(|operation| operation.key));
        return Command::eval(script, keys)
            .args(header.iter().copied())
            .arg(format)
            .arg(values);
    }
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

#[cfg(test)]
mod tests {
    use super::*;

    fn set(value: &[u8]) -> Operation {
        Operation::new(b"key".into(), Action::Set(value.into()))
    }

    /// Many short strings, and then `last`.
    fn strings_and(last: Operation) -> Vec<Operation> {
        let strings = (0..MIN_PACKED_STRINGS).map(|_| set(b"ab"));
        strings.chain([last]).collect()
    }

    #[test]
    fn many_short_strings_take_two_arguments() {
        let Command(words) = eval("", Vec::new(), &[], strings_and(set(b"xyz")));
        let (_, arguments) = words.split_at(3 + 1 + MIN_PACKED_STRINGS + 1);
        let format = "c2".repeat(MIN_PACKED_STRINGS) + "c3";
        let values = "ab".repeat(MIN_PACKED_STRINGS) + "xyz";
        assert_eq!(arguments, [format.as_bytes(), values.as_bytes()]);
    }

    #[test]
    fn an_empty_or_large_value_a_delete_or_an_expiry_prevents_packing() {
        let expiring = Operation {
            expiry: Some(Expiry::After(1)),
            ..set(b"ab")
        };
        let delete = Operation::new(b"key".into(), Action::Delete);
        for last in [set(b""), set(&[b'x'; 100_000]), delete, expiring] {
            assert!(pack(&strings_and(last)).is_none());
        }
    }
}

//! Converts replies for the guest.

use mz_sink_sandbox::TargetResponse;
use redis::Value;

use crate::bindings::wire;

/// The longest error message, in characters.
const MAX_MESSAGE: usize = 512;

/// Appends a reply in prefix order. The parser limits the depth.
pub(crate) fn flatten(reply: Value, out: &mut Vec<wire::Value>) {
    let value = match reply {
        Value::Array(items) => {
            out.push(wire::Value::Array(
                u32::try_from(items.len()).unwrap_or(u32::MAX),
            ));
            for item in items {
                flatten(item, out);
            }
            return;
        }
        Value::Nil => wire::Value::Nil,
        Value::Int(number) => wire::Value::Int(number),
        Value::BulkString(bytes) => wire::Value::Bytes(bytes),
        Value::SimpleString(text) => wire::Value::Bytes(text.into_bytes()),
        Value::Okay => wire::Value::Bytes(b"OK".into()),
        Value::ServerError(error) => {
            wire::Value::Error(redact(error.code(), error.details().unwrap_or_default()))
        }
        _ => wire::Value::Error("ERR the reply is not RESP2".into()),
    };
    out.push(value);
}

/// Sinks pass errors on to the log, so quoted keys and arguments are removed, as are node addresses.
fn redact(code: &str, details: &str) -> String {
    let is_name = |text: &str| {
        text.len() <= 32
            && text
                .bytes()
                .all(|byte| byte.is_ascii_alphabetic() || byte == b'|')
    };
    let quoted = [" '", " `", "='"]
        .into_iter()
        .filter_map(|quote| details.find(quote))
        .min();
    let details = match quoted.map(|at| (&details[..at], &details[at + 2..])) {
        _ if matches!(code, "MOVED" | "ASK") => "the key is on another node".into(),
        None => details.into(),
        Some((before, after)) => match after.split_once("' command") {
            Some((name, _))
                if is_name(name) && (before.ends_with("run the") || before.ends_with("for")) =>
            {
                format!("{before} '{name}' command")
            }
            _ => format!("{before} '…'"),
        },
    };
    format!("{code} {details}")
        .trim_end()
        .chars()
        .take(MAX_MESSAGE)
        .collect()
}

/// The first error among replies, with the keys and arguments that it quotes.
pub(crate) fn first_error(connection: &str, replies: &[Value]) -> Option<TargetResponse> {
    let errors = replies.iter().filter_map(|reply| match reply {
        Value::ServerError(error) => Some((error.code(), error.details().unwrap_or_default())),
        _ => None,
    });
    // The other commands of an aborted transaction only say that it was aborted.
    let (code, details) = errors.min_by_key(|(code, _)| *code == "EXECABORT")?;
    let text = match code {
        "MOVED" | "ASK" => redact(code, details),
        _ => format!("{code} {details}"),
    };
    let origin = format!("the Redis connection `{connection}`");
    Some(TargetResponse::new(
        origin,
        Some(code.into()),
        text.as_bytes(),
    ))
}

/// One reply for each command of a transaction, from those to MULTI, the commands and EXEC.
pub(crate) fn of_transaction(mut replies: Vec<Value>) -> Vec<Value> {
    match replies.pop().unwrap_or_default() {
        Value::Array(executed) => executed,
        aborted => {
            let queued = replies.into_iter().skip(1);
            queued
                .map(|reply| {
                    if code(&reply).is_some() {
                        reply
                    } else {
                        aborted.clone()
                    }
                })
                .collect()
        }
    }
}

/// The code of an error reply.
pub(crate) fn code(reply: &Value) -> Option<&str> {
    match reply {
        Value::ServerError(error) => Some(error.code()),
        _ => None,
    }
}

/// Whether the server has stopped being a primary. Before Redis 7, scripts wrap the code in `ERR`.
pub(crate) fn is_demoted(reply: &Value) -> bool {
    let Value::ServerError(error) = reply else {
        return false;
    };
    matches!(error.code(), "READONLY" | "MASTERDOWN" | "CLUSTERDOWN")
        || error
            .details()
            .is_some_and(|details| details.contains("-READONLY"))
}

/// Whether the keys of a command were in several slots. Some proxies put `ERR` before the code.
pub(crate) fn is_cross_slot(reply: &Value) -> bool {
    matches!(reply, Value::ServerError(error)
        if error.code() == "CROSSSLOT" || error.details().is_some_and(|details| details.contains("CROSSSLOT")))
}

/// The elements of an array; none for any other reply.
pub(crate) fn items(reply: &Value) -> &[Value] {
    reply.as_sequence().unwrap_or_default()
}

/// A bulk string as text.
pub(crate) fn text(reply: &Value) -> Option<&str> {
    match reply {
        Value::BulkString(bytes) => std::str::from_utf8(bytes).ok(),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_keep_command_names_and_lose_keys_and_arguments() {
        for (error, expected) in [
            (
                "NOPERM User u has no permissions to access the 'user:it's me' key",
                "NOPERM User u has no permissions to access the '…'",
            ),
            (
                "NOPERM User u has no permissions to access the 'ann' command' key",
                "NOPERM User u has no permissions to access the '…'",
            ),
            (
                "NOPERM User u has no permissions to run the 'eval' command",
                "NOPERM User u has no permissions to run the 'eval' command",
            ),
            (
                "ERR unknown command `x`, with args beginning with: `secret`",
                "ERR unknown command '…'",
            ),
            (
                "READONLY You can't write against a read only replica.",
                "READONLY You can't write against a read only replica.",
            ),
            (
                "CROSSSLOT Keys in request don't hash to the same slot (first-key='user:ann')",
                "CROSSSLOT Keys in request don't hash to the same slot (first-key '…'",
            ),
            ("MOVED 3 10.0.0.1:6379", "MOVED the key is on another node"),
        ] {
            let (code, details) = error.split_once(' ').expect("a code");
            assert_eq!(redact(code, details), expected);
        }
    }
}

//! Describes calls for the trace.

use mz_sink_sandbox::interpose::Call;

/// How many characters of a URL or a statement are shown.
const SHOWN: usize = 100;

/// A call without values: no headers, no body, no query and no literals.
pub(crate) fn described(call: Call<'_>) -> String {
    let cut = |text: &str| match text.char_indices().nth(SHOWN) {
        Some((at, _)) => format!("{}…", &text[..at]),
        None => text.to_owned(),
    };
    match call {
        Call::Http { method, url, body } => {
            let (url, query) = url.split_once('?').unwrap_or((url, ""));
            let query = if query.is_empty() { "" } else { "?…" };
            let body = match body.len() {
                0 => String::new(),
                bytes => format!(" ({bytes} bytes)"),
            };
            format!("{method} {}{query}{body}", cut(url))
        }
        Call::Postgres { step, sql, .. } => {
            let words: Vec<_> = sql.split_whitespace().collect();
            let parts = words.join(" ");
            let shown = parts.split('\'').enumerate();
            let shown = shown.map(|(at, part)| if at % 2 == 0 { part } else { "'…'" });
            format!("{step} {}", cut(&shown.collect::<String>()))
                .trim_end()
                .to_owned()
        }
        Call::Other {
            capability,
            operation,
            ..
        } => format!("{capability} {}", cut(operation)),
        _ => "a call".into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_trace_has_no_values() {
        let http = Call::Http {
            method: "GET",
            url: "http://h/stores/s?after=secret",
            body: b"secret",
        };
        assert_eq!(described(http), "GET http://h/stores/s?… (6 bytes)");
        let postgres = Call::Postgres {
            step: "run",
            sql: "SELECT 'secret',\n  $1",
            body: b"secret",
            commits: true,
        };
        assert_eq!(described(postgres), "run SELECT '…', $1");
    }
}

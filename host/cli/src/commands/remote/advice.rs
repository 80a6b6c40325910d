//! Completes the commands that a server's errors advise. As they are, they would act on the sink in the
//! working directory.

use mz_sink_runtime::Failure;

/// The commands that can be sent to a server.
const REMOTE: [&str; 11] = [
    "dlq discard",
    "dlq list",
    "dlq replay",
    "dlq show",
    "pause",
    "resnapshot",
    "restart",
    "resume",
    "rollback",
    "status",
    "verify",
];

/// The commands that take a sink's name, but run only where its files are.
const LOCAL: [&str; 6] = [
    "check",
    "checkpoint accept-component",
    "checkpoint export",
    "checkpoint import",
    "checkpoint reset",
    "retire",
];

/// How a command line selects a sink on a server.
#[derive(Clone)]
pub struct Selector {
    /// `TENANT/NAME`.
    pub name: String,
    /// The options that select the server, each after a space.
    pub options: String,
}

impl Selector {
    /// The full command line.
    pub fn command_line(&self, command: &str, arguments: &str) -> String {
        let options = if REMOTE.contains(&command) {
            &self.options
        } else {
            ""
        };
        format!("mz-wasm-sink {command} {}{arguments}{options}", self.name)
    }

    /// Completes the commands in an error.
    pub fn qualify(&self, failure: Failure) -> Failure {
        let (code, text) = (failure.code(), self.qualify_text(failure.text()));
        match failure.exit_status() {
            2 => Failure::usage(code, text),
            3 => Failure::needs_operator(code, text),
            _ => Failure::failed(code, text),
        }
    }

    /// A command without the program's name is part of a sentence, so its full form follows at the end.
    fn qualify_text(&self, text: &str) -> String {
        let mut spans: Vec<_> = text.split('`').map(String::from).collect();
        let mut full_forms = Vec::new();
        for code in spans.iter_mut().skip(1).step_by(2) {
            if let Some(command) = code.strip_prefix("mz-wasm-sink ") {
                *code = self.qualify_command(command).unwrap_or(code.clone());
            } else if !["check", "status"].contains(&code.as_str()) {
                // Those two are more likely the names of columns.
                full_forms.extend(self.qualify_command(code));
            }
        }
        let text = spans.join("`");
        if full_forms.is_empty() {
            return text;
        }
        let text = text.trim_end_matches('.');
        format!("{text}. Use the full form: `{}`", full_forms.join("`, `"))
    }

    fn qualify_command(&self, code: &str) -> Option<String> {
        REMOTE.into_iter().chain(LOCAL).find_map(|command| {
            let rest = code.strip_prefix(command)?;
            let rest = rest
                .strip_prefix(&format!(" {}", self.name))
                .unwrap_or(rest);
            let is_whole = rest.is_empty() || rest.starts_with(" --");
            is_whole.then(|| self.command_line(command, rest))
        })
    }
}

/// Quotes a word for a POSIX shell, if it needs that.
pub fn shell_word(word: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_./:@=+,".contains(c);
    if word.chars().all(is_plain) {
        word.to_owned()
    } else {
        format!("'{}'", word.replace('\'', r"'\''"))
    }
}

#[cfg(test)]
mod tests {
    use super::Selector;

    #[test]
    fn advised_commands_name_the_sink_and_its_server() {
        let selector = Selector {
            name: "a/s".into(),
            options: " --server U".into(),
        };
        for (advised, expected) in [
            (
                "mz-wasm-sink resnapshot --view v",
                "mz-wasm-sink resnapshot a/s --view v --server U",
            ),
            (
                "mz-wasm-sink dlq list a/s",
                "mz-wasm-sink dlq list a/s --server U",
            ),
            ("mz-wasm-sink retire", "mz-wasm-sink retire a/s"),
            ("status", "status"),
            ("paused", "paused"),
            ("mz-wasm-sink sinks", "mz-wasm-sink sinks"),
        ] {
            let text = selector.qualify_text(&format!("pause; run `{advised}` now"));
            assert_eq!(text, format!("pause; run `{expected}` now"));
        }
        assert_eq!(
            selector.qualify_text("`pause` it."),
            "`pause` it. Use the full form: `mz-wasm-sink pause a/s --server U`"
        );
    }
}

//! Reads the next step out of an error message, as an operator would.

use e2e::Ended;
use serde_json::Value;

/// The error with which a process ended.
#[derive(Debug)]
pub struct Report {
    pub code: String,
    pub text: String,
}

/// What an operator does about a [`Report`].
#[derive(Debug, PartialEq, Eq)]
pub enum Advice {
    /// Run this statement in the target.
    Execute(String),
    /// Let the sink replace what is at its place.
    Replace,
    Run(&'static str),
    /// Wait until the frontier of the view advances.
    AwaitSource,
    StartAgain,
}

/// `retire` is missing, because it must never be the only way forward.
const COMMANDS: [(&str, &str); 7] = [
    (
        "resnapshot --accept-environment`",
        "resnapshot --accept-environment --yes",
    ),
    ("resnapshot --view items`", "resnapshot --view items --yes"),
    ("resnapshot --view notes`", "resnapshot --view notes --yes"),
    ("resnapshot`", "resnapshot --yes"),
    ("checkpoint reset`", "checkpoint reset --yes"),
    ("verify --repair`", "verify --repair --yes"),
    ("use --repair", "verify --repair --yes"),
];

/// Removes the arguments that select the sink from advised commands. The operator adds its own.
fn without_selectors(text: &str) -> String {
    let spans = text.split('`').map(|span| {
        let command = span.strip_prefix("mz-wasm-sink ").unwrap_or_default();
        let mut names = ["resnapshot", "checkpoint reset", "verify"].into_iter();
        let Some(name) = names.find(|name| command.starts_with(name)) else {
            return span.to_owned();
        };
        let options = [
            " --accept-environment",
            " --view items",
            " --view notes",
            " --repair",
        ];
        let options = options
            .into_iter()
            .filter(|option| command.contains(option));
        [name].into_iter().chain(options).collect()
    });
    spans.collect::<Vec<_>>().join("`")
}

impl Report {
    pub fn of(ended: &Ended) -> Option<Self> {
        let (_, error) = ended.output.rsplit_once("error[")?;
        let (code, text) = error.split_once(']')?;
        Some(Self {
            code: code.to_owned(),
            text: text.trim_start_matches(':').trim().to_owned(),
        })
    }

    /// The error of a sink that has stopped within `serve`, where `run` would have exited.
    pub fn of_stopped(status: &Value) -> Option<Self> {
        let has_stopped = status["state"] == "failed" || status["state"] == "restarting";
        let error = has_stopped.then_some(&status["last_error"])?;
        Some(Self {
            code: error["code"].as_str()?.to_owned(),
            text: error["text"].as_str()?.to_owned(),
        })
    }

    /// Whether an outage or a restart that is already over explains it.
    pub fn is_transient(&self) -> bool {
        ["connection", "sink-retryable", "sink-unknown"].contains(&self.code.as_str())
    }

    /// Whether the message warns that the receiver of events can keep deleted rows.
    pub fn warns_of_missed_deletes(&self) -> bool {
        self.text.contains("can miss deletes")
    }

    pub fn advice(&self) -> Option<Advice> {
        let text = &self.text;
        if let Some(at) = text.find("run ALTER ").or(text.find("run COMMENT ")) {
            // The statement ends with its sentence.
            let rest = &text[at + "run ".len()..];
            return Some(Advice::Execute(rest.split(". ").next()?.to_owned()));
        }
        if text.contains("= \"replace\"") {
            return Some(Advice::Replace);
        }
        let text = &without_selectors(text);
        if let Some((_, command)) = COMMANDS.iter().find(|(words, _)| text.contains(words)) {
            return Some(Advice::Run(command));
        }
        if text.contains("wait until it advances") {
            return Some(Advice::AwaitSource);
        }
        let lower = text.to_lowercase();
        let phrases = [
            "start it again",
            "start this one again",
            "start the sink again",
            "restart to continue",
            "run it again",
            // The steps create a dropped view again at once.
            "create it again",
        ];
        let says_so = phrases.iter().any(|phrase| lower.contains(phrase));
        // `serve` omits the advice to restart, because it does that by itself.
        let restarts = self.code == "checkpoint-went-back";
        (says_so || restarts || self.is_transient()).then_some(Advice::StartAgain)
    }
}

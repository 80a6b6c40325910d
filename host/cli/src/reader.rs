//! Completes the commands in log lines and reports. Pasted without the arguments of this process, they
//! would act on the sink in the working directory.

use std::borrow::Cow;
use std::sync::OnceLock;

use mz_sink_core::message::{Audience, Form, Message};

static AUDIENCE: OnceLock<Audience> = OnceLock::new();

/// Sets the reader of everything that this process prints.
pub fn set(audience: Audience) {
    // Only the final error is followed by the notes that explain flags.
    AUDIENCE.get_or_init(|| Audience {
        form: Form::File,
        ..audience
    });
}

/// Adds the arguments that select the sink to each command in `text`. A server has no such arguments,
/// so it names the sink by its id.
pub fn complete<'a>(text: &'a str, served_id: Option<&str>) -> Cow<'a, str> {
    let served = served_id.map(|id| Audience::of_named(Form::File, id));
    match served.as_ref().or(AUDIENCE.get()) {
        Some(audience) if !audience.sink.is_empty() && text.contains('`') => {
            Message::parse(text).text(audience).into()
        }
        _ => text.into(),
    }
}

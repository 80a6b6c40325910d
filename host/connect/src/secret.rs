//! Reads passwords and other secrets.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use mz_sink_message::Message;

/// The longest secret, in bytes. More could fill the memory, and is probably a wrong file.
pub const LONGEST: u64 = 64 << 10;

/// Reads to the end; `None` if the text is too long for a secret.
pub fn read(from: impl Read) -> io::Result<Option<String>> {
    let mut text = String::new();
    let length = from.take(LONGEST + 1).read_to_string(&mut text)?;
    Ok((length as u64 <= LONGEST).then_some(text))
}

/// The largest file of certificates, keys or passwords, in bytes.
pub(crate) const MAX_FILE: u64 = 16 << 20;

/// The content of a file, without a newline at its end. May wait, if it is a pipe.
///
/// # Errors
/// A text that says what to do; it never holds the content.
pub fn from_file(path: &Path) -> Result<String, Message> {
    let shown = path.display();
    let text = File::open(path)
        .and_then(read)
        .map_err(|error| match error.kind() {
            io::ErrorKind::InvalidData => {
                Message::new(format!("{shown} is not UTF-8")).advise("save it as UTF-8")
            }
            _ => Message::new(format!("cannot read {shown}: {error}"))
                .advise("check the path and its permissions"),
        })?
        .ok_or_else(|| {
            Message::new(format!("{shown} is larger than {LONGEST} bytes"))
                .advise("use a file that holds only the secret")
        })?;
    trimmed(text)
        .ok_or_else(|| Message::new(format!("{shown} is empty")).advise("write the secret into it"))
}

/// Removes a byte order mark and final newlines; `None` if nothing is left.
pub fn trimmed(text: String) -> Option<String> {
    let text = mz_sink_files::without_bom(&text).trim_end_matches(['\r', '\n']);
    (!text.is_empty()).then(|| text.into())
}

//! Reads a file up to a limit, without its byte order mark.

use std::fs::File;
use std::io::{self, ErrorKind, Read};
use std::path::Path;

/// Some editors and shells put this byte order mark before UTF-8 text.
const BOM: &str = "\u{feff}";

/// Reads a file of at most `max` bytes, without a leading byte order mark. A device or a pipe is not
/// read beyond the limit.
///
/// # Errors
/// Returns [`ErrorKind::FileTooLarge`] if the file exceeds the limit.
pub fn read(path: &Path, max: u64) -> io::Result<Vec<u8>> {
    let file = File::open(path)?;
    let mut bytes = Vec::new();
    if file.metadata()?.len() > max || file.take(max + 1).read_to_end(&mut bytes)? as u64 > max {
        let message = format!("it is larger than the limit of {max} bytes");
        return Err(io::Error::new(ErrorKind::FileTooLarge, message));
    }
    if bytes.starts_with(BOM.as_bytes()) {
        bytes.drain(..BOM.len());
    }
    Ok(bytes)
}

/// Like [`read`], for a text file.
///
/// # Errors
/// Also returns [`ErrorKind::InvalidData`] if the file is not UTF-8.
pub fn read_text(path: &Path, max: u64) -> io::Result<String> {
    String::from_utf8(read(path, max)?)
        .map_err(|_| io::Error::new(ErrorKind::InvalidData, "it is not UTF-8"))
}

/// Removes the byte order mark from text that may have been copied from a file, such as an
/// environment variable or standard input.
pub fn without_bom(text: &str) -> &str {
    text.trim_start_matches(BOM)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn read_content(content: &[u8], max: u64) -> Result<String, ErrorKind> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, content).unwrap();
        read_text(file.path(), max).map_err(|error| error.kind())
    }

    #[test]
    fn a_file_is_not_read_beyond_its_limit() {
        assert_eq!(read_content(b"four", 4).unwrap(), "four");
        assert_eq!(read_content(b"four", 3), Err(ErrorKind::FileTooLarge));
    }

    #[test]
    fn only_a_leading_byte_order_mark_is_removed() {
        let text = "\u{feff}a\u{feff}";
        assert_eq!(read_content(text.as_bytes(), 100).unwrap(), "a\u{feff}");
        assert_eq!(without_bom(text), "a\u{feff}");
    }

    #[test]
    fn utf_16_is_refused() {
        assert_eq!(
            read_content(b"\xff\xfea\0", 100),
            Err(ErrorKind::InvalidData)
        );
    }
}

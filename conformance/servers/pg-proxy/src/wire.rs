//! Reads where messages begin and end, and leaves long ones in the stream.

use std::io;

use tokio::io::{AsyncBufRead, AsyncBufReadExt, AsyncReadExt, AsyncWrite, AsyncWriteExt, copy_buf};

use crate::message::UNTYPED;

/// So much of a message's body is looked at.
const START: usize = 8 * 1024;

/// The codes in place of a protocol version by which a client asks for TLS or GSSAPI.
const ENCRYPTION: [[u8; 4]; 2] = [80_877_103_u32.to_be_bytes(), 80_877_104_u32.to_be_bytes()];

/// A message whose beginning was read.
pub(crate) struct Frame {
    pub kind: char,
    /// The header and the first bytes of the body.
    read: Vec<u8>,
    header: usize,
    /// How many bytes are still in the stream.
    rest: u64,
}

impl Frame {
    /// Reads the beginning of the next message. Returns `None` if the stream ends before it.
    pub async fn read(reader: &mut (impl AsyncBufRead + Unpin)) -> io::Result<Option<Self>> {
        if reader.fill_buf().await?.is_empty() {
            return Ok(None);
        }
        let kind = reader.read_u8().await?;
        Self::after_kind(reader, Some(kind)).await.map(Some)
    }

    /// Like [`read`](Self::read), for messages before the login, which have no kind.
    pub async fn read_untyped(
        reader: &mut (impl AsyncBufRead + Unpin),
    ) -> io::Result<Option<Self>> {
        if reader.fill_buf().await?.is_empty() {
            return Ok(None);
        }
        Self::after_kind(reader, None).await.map(Some)
    }

    /// Reads the server's answer to a request for encryption, which is a single byte.
    pub async fn read_answer(reader: &mut (impl AsyncBufRead + Unpin)) -> io::Result<Self> {
        Ok(Self {
            kind: UNTYPED,
            read: vec![reader.read_u8().await?],
            header: 0,
            rest: 0,
        })
    }

    async fn after_kind(
        reader: &mut (impl AsyncBufRead + Unpin),
        kind: Option<u8>,
    ) -> io::Result<Self> {
        let length = reader.read_u32().await?;
        // The length counts itself.
        let body = length.checked_sub(4).ok_or(io::ErrorKind::InvalidData)? as usize;
        let mut read: Vec<u8> = kind.into_iter().chain(length.to_be_bytes()).collect();
        let header = read.len();
        read.resize(header + body.min(START), 0);
        reader.read_exact(&mut read[header..]).await?;
        Ok(Self {
            kind: kind.map_or(UNTYPED, char::from),
            read,
            header,
            rest: body.saturating_sub(START) as u64,
        })
    }

    /// The first bytes of the body.
    pub fn body(&self) -> &[u8] {
        &self.read[self.header..]
    }

    pub fn asks_for_encryption(&self) -> bool {
        ENCRYPTION.iter().any(|code| self.body() == code)
    }

    /// Writes the whole message, and takes what was not read yet from the reader.
    pub async fn pass_on(
        self,
        reader: &mut (impl AsyncBufRead + Unpin),
        writer: &mut (impl AsyncWrite + Unpin),
    ) -> io::Result<()> {
        writer.write_all(&self.read).await?;
        if copy_buf(&mut reader.take(self.rest), writer).await? < self.rest {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        Ok(())
    }
}

/// Whether a buffer begins with a whole message.
pub(crate) fn has_message(buffer: &[u8]) -> bool {
    match buffer {
        [_, a, b, c, d, body @ ..] => {
            body.len() + 4 >= u32::from_be_bytes([*a, *b, *c, *d]) as usize
        }
        _ => false,
    }
}

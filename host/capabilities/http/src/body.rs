//! Receives and decodes the body of a response, and masks the secrets in it.
//!
//! ```text
//!   the server's bytes ──> decoded, up to a limit ──> without secrets, for the guest
//! ```
//!
//! The host sets `accept-encoding`, because it must decode a response to mask it. A response in an
//! unknown encoding is refused if the server may know a secret.

use std::io::{self, Write};

use flate2::write::{MultiGzDecoder, ZlibDecoder};

use super::HttpError;
use super::mask::Mask;
use mz_sink_sandbox::budget::{Budget, Held, Permit};
use mz_sink_sandbox::{Exceeded, Limit};

/// The `accept-encoding` that the host sends.
pub(super) const ACCEPTED: &str = "gzip";

/// About how many bytes a decoder takes.
const DECODER: usize = 80 << 10;

/// How many bytes are searched for secrets before yielding to other tasks.
const STEP: usize = 64 << 10;

/// A body that is being received.
pub(super) struct Body<'a> {
    way: Way<'a>,
    budget: &'a Budget,
    /// Bytes as the server has sent them.
    received: u64,
    allowed: u64,
    /// Accounts for the decoder's memory.
    _permit: Permit,
}

enum Way<'a> {
    Plain(Decoded<'a>),
    Gzip(Box<MultiGzDecoder<Decoded<'a>>>),
    Deflate(Box<ZlibDecoder<Decoded<'a>>>),
    /// In an encoding that the host does not know.
    Unknown(String),
}

impl<'a> Body<'a> {
    /// Starts a body of at most `allowed` bytes. `encoding` is the response's `content-encoding`,
    /// or empty. If the server `may_know` secrets, the encoding must be one that the host decodes.
    ///
    /// # Errors
    /// When the budget has nothing left for a decoder.
    pub(super) fn new(
        encoding: &str,
        may_know: bool,
        budget: &'a Budget,
        allowed: u64,
    ) -> Result<Self, Exceeded> {
        let decoded = Decoded {
            budget,
            allowed,
            bytes: Held::empty(budget),
        };
        let mut permit = budget.nothing();
        let way = match encoding.to_ascii_lowercase().as_str() {
            "" | "identity" => Way::Plain(decoded),
            "gzip" | "x-gzip" => {
                permit.resize(DECODER)?;
                Way::Gzip(Box::new(MultiGzDecoder::new(decoded)))
            }
            "deflate" => {
                permit.resize(DECODER)?;
                Way::Deflate(Box::new(ZlibDecoder::new(decoded)))
            }
            _ if !may_know => Way::Plain(decoded),
            _ => Way::Unknown(encoding.chars().take(32).collect()),
        };
        Ok(Self {
            way,
            budget,
            received: 0,
            allowed,
            _permit: permit,
        })
    }

    /// Appends `part`, or only a prefix of it if it decodes to a lot of data. Returns how many
    /// bytes were consumed.
    ///
    /// # Errors
    /// When it is too much, or cannot be decoded.
    pub(super) fn add(&mut self, part: &[u8]) -> Result<usize, HttpError> {
        let usage = self.budget.usage();
        // Limit the encoded size too, because any amount of input can decode to nothing.
        let received = self.received.saturating_add(part.len() as u64);
        usage.check(Limit::HttpResponse, received, self.allowed)?;
        let taken =
            match &mut self.way {
                _ if part.is_empty() => Ok(0),
                Way::Plain(decoded) => decoded.write(part),
                Way::Gzip(decoder) => decoder.write(part),
                Way::Deflate(decoder) => decoder.write(part),
                Way::Unknown(encoding) => {
                    return Err(HttpError::MaybeSent(format!(
                    "the response has the content-encoding {encoding:?}, which the host cannot \
                     scan for secrets; the server must use {ACCEPTED}, as requested"
                ).into()));
                }
            };
        let taken = taken.map_err(failure)?;
        if taken == 0 && !part.is_empty() {
            return Err(failure(io::ErrorKind::WriteZero.into()));
        }
        self.received += taken as u64;
        Ok(taken)
    }

    /// The body, and whether it was decoded.
    ///
    /// # Errors
    /// When its end is missing, or it is too much.
    pub(super) fn finish(self) -> Result<(Held<Vec<u8>>, bool), HttpError> {
        let (decoded, is_decoded) = match self.way {
            // A response to HEAD has a `content-encoding`, but no body to decode.
            _ if self.received == 0 => return Ok((Held::empty(self.budget), false)),
            Way::Plain(decoded) => (decoded, false),
            Way::Gzip(decoder) => (decoder.finish().map_err(failure)?, true),
            Way::Deflate(decoder) => (decoder.finish().map_err(failure)?, true),
            Way::Unknown(_) => return Ok((Held::empty(self.budget), false)),
        };
        Ok((decoded.bytes, is_decoded))
    }
}

/// Converts a decoder's error, which may wrap a limit that [`Decoded`] has exceeded.
fn failure(error: io::Error) -> HttpError {
    match error.downcast::<Exceeded>() {
        Ok(exceeded) => exceeded.into(),
        Err(error) => {
            HttpError::MaybeSent(format!("the response cannot be decoded: {error}").into())
        }
    }
}

/// A decoded body.
struct Decoded<'a> {
    budget: &'a Budget,
    allowed: u64,
    bytes: Held<Vec<u8>>,
}

impl Write for Decoded<'_> {
    fn write(&mut self, part: &[u8]) -> io::Result<usize> {
        let wanted = (self.bytes.len() + part.len()) as u64;
        let usage = self.budget.usage();
        let allowed = usage.check(Limit::HttpResponse, wanted, self.allowed);
        let added = allowed.and_then(|()| self.bytes.extend(part));
        added.map_err(io::Error::other)?;
        Ok(part.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Masks the secrets in a complete body, which may grow to `allowed` bytes. Also returns whether
/// any were found. A body without secrets is not copied.
///
/// # Errors
/// When it is too much with the names instead of them.
pub(super) async fn clean(
    body: Held<Vec<u8>>,
    mask: &Mask,
    budget: &Budget,
    allowed: u64,
) -> Result<(Held<Vec<u8>>, bool), Exceeded> {
    let mut done = Held::empty(budget);
    let mut put = |piece: &[u8]| {
        let wanted = (done.len() + piece.len()) as u64;
        let usage = budget.usage();
        usage.check(Limit::HttpResponse, wanted, allowed)?;
        done.extend(piece)
    };
    let mut search = mask.search(&body);
    while search.step(STEP, &mut put)? {
        tokio::task::yield_now().await;
    }
    if search.found_nothing() {
        return Ok((body, false));
    }
    put(search.rest())?;
    Ok((done, true))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use flate2::Compression;
    use flate2::write::{GzEncoder, ZlibEncoder};

    use super::*;

    const SECRET: (&str, &str) = ("<key>", "canary-value");

    fn gzip(text: &[u8]) -> Vec<u8> {
        let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
        encoder.write_all(text).unwrap();
        encoder.finish().unwrap()
    }

    fn deflate(text: &[u8]) -> Vec<u8> {
        let mut encoder = ZlibEncoder::new(Vec::new(), Compression::fast());
        encoder.write_all(text).unwrap();
        encoder.finish().unwrap()
    }

    /// What a guest gets of these bytes in parts of `size`, with at most a megabyte allowed, and whether
    /// they were decoded.
    async fn received(
        secrets: &[(&str, &str)],
        encoding: &str,
        bytes: &[u8],
        size: usize,
    ) -> Result<(Vec<u8>, bool), HttpError> {
        let mask = Mask::new(
            secrets
                .iter()
                .map(|(name, secret)| ((*name).into(), *secret)),
        )
        .unwrap();
        let budget = Budget::new(4 << 20, Arc::default());
        let mut body = Body::new(encoding, !mask.is_empty(), &budget, 1 << 20)?;
        for mut part in bytes.chunks(size) {
            while !part.is_empty() {
                part = &part[body.add(part)?..];
            }
        }
        let (body, is_decoded) = body.finish()?;
        let (body, _) = clean(body, &mask, &budget, 1 << 20).await?;
        Ok((body.to_vec(), is_decoded))
    }

    #[tokio::test]
    async fn a_secret_is_taken_out_of_every_encoding_and_over_all_borders() {
        let around = |text: &str| [&[b' '; 300_000], text.as_bytes(), &[b'x'; 300_000]].concat();
        let expected = around(SECRET.0);
        let text = around(SECRET.1);
        for (encoding, bytes) in [
            ("", text.clone()),
            ("identity", text.clone()),
            ("GZIP", gzip(&text)),
            (
                "x-gzip",
                [gzip(&text[..300_005]), gzip(&text[300_005..])].concat(),
            ),
            ("deflate", deflate(&text)),
        ] {
            for size in [7, 65_537, usize::MAX] {
                let (body, is_decoded) = received(&[SECRET], encoding, &bytes, size).await.unwrap();
                assert!(body == expected, "{encoding}, {size}");
                assert_eq!(is_decoded, bytes.len() < text.len());
            }
        }
    }

    #[tokio::test]
    async fn an_unknown_encoding_is_passed_on_only_by_servers_without_secrets() {
        let passed = received(&[], "br", b"\x01\x02", 1).await.unwrap();
        assert_eq!(passed, (b"\x01\x02".to_vec(), false));
        for encoding in ["br", "gzip, gzip", "zstd"] {
            match received(&[SECRET], encoding, b"\x01\x02", 1).await {
                Err(HttpError::MaybeSent(text)) => {
                    assert!(text.to_string().contains("must use gzip"), "{text}")
                }
                other => panic!("{other:?}"),
            }
            assert_eq!(
                received(&[SECRET], encoding, b"", 1).await,
                Ok((Vec::new(), false))
            );
        }
    }

    #[tokio::test]
    async fn what_is_damaged_or_becomes_too_large_is_refused() {
        let whole = gzip(SECRET.1.as_bytes());
        for bytes in [&whole[..whole.len() - 1], b"no gzip"] {
            let result = received(&[SECRET], "gzip", bytes, 5).await;
            assert!(matches!(result, Err(HttpError::MaybeSent(_))), "{result:?}");
        }
        let long_name = "x".repeat(100);
        for (secret, encoding, bytes) in [
            (SECRET, "gzip", gzip(&vec![0; 2 << 20])),
            (SECRET, "gzip", gzip(b"").repeat(60_000)),
            (SECRET, "", vec![0; (1 << 20) + 1]),
            ((&long_name, "8 bytes!"), "", b"8 bytes!".repeat(20_000)),
        ] {
            match received(&[secret], encoding, &bytes, 4096).await {
                Err(HttpError::Limit(met)) => assert_eq!(met.limit, Limit::HttpResponse),
                other => panic!("{:?}", other.map(|(body, _)| body.len())),
            }
        }
    }

    #[tokio::test]
    async fn others_get_their_turn_while_a_body_is_decoded_and_searched() {
        let budget = Budget::new(4 << 20, Arc::default());
        let bytes = gzip(&[b' '; 1 << 20]);
        let mut body = Body::new("gzip", true, &budget, 1 << 20).unwrap();
        assert!(body.add(&bytes).unwrap() < bytes.len() / 4);

        let mut body = Held::empty(&budget);
        body.extend(&[b' '; 1 << 20]).unwrap();
        let mask = Mask::new([(SECRET.0.into(), SECRET.1)]).unwrap();
        let mut turns = 0;
        let others = async {
            loop {
                turns += 1;
                tokio::task::yield_now().await;
            }
        };
        tokio::select! {
            biased;
            _ = others => {}
            cleaned = clean(body, &mask, &budget, 1 << 20) => assert!(!cleaned.unwrap().1),
        }
        assert!(turns >= (1 << 20) / STEP, "{turns}");
    }
}

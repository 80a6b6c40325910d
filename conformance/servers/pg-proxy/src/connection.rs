//! One client, its session in the server, and the two directions between them.

use std::io;
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWriteExt, BufReader, BufWriter, copy, sink};
use tokio::net::TcpStream;
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::time::timeout;

use crate::fault::{Action, Cut};
use crate::message::{Message, Side};
use crate::shared::Shared;
use crate::wire::{Frame, has_message};

/// The size of each buffer, in bytes.
const BUFFER: usize = 64 * 1024;

/// How long the proxy waits for the end of a stream that it has closed in the other direction.
const END_LIMIT: Duration = Duration::from_secs(10);

/// Passes messages on until one side closes the connection, or a fault cuts it.
pub(crate) async fn run(
    mut client: TcpStream,
    mut server: TcpStream,
    number: u32,
    shared: &Shared,
) {
    // An answer must not wait for the next one.
    let _ = client.set_nodelay(true).and(server.set_nodelay(true));
    let (from_client, to_client) = client.split();
    let (from_server, to_server) = server.split();
    let mut up = Flow::new(Side::Frontend, from_client, to_server, number, shared);
    let mut down = Flow::new(Side::Backend, from_server, to_client, number, shared);
    if pass_on(&mut up, &mut down).await == Cut::Reset {
        let _ = client.set_zero_linger();
    } else {
        // Dropping a connection with unread data would reset it.
        let _ = down.writer.shutdown().await;
        drain(&mut up.reader).await;
    }
}

/// Returns how the client's connection has to end. The session in the server has ended.
async fn pass_on<'a>(up: &mut Flow<'a>, down: &mut Flow<'a>) -> Cut {
    let end = match startup(up, down).await {
        Ok(None) => tokio::select! {
            end = until_cut(up) => end,
            end = down.run() => end,
        },
        Ok(Some(end)) => end,
        Err(_) => End::Lost,
    };
    let (cut, flow, last) = match end {
        End::Closed => return Cut::Close,
        End::Lost => return Cut::Reset,
        End::Cut(Side::Frontend, cut, last) => (cut, &mut *up, last),
        End::Cut(Side::Backend, cut, last) => (cut, &mut *down, last),
    };
    if let Some(last) = last {
        let _ = last.pass_on(&mut flow.reader, &mut flow.writer).await;
    }
    let _ = down.writer.flush().await;
    // The server does what it was told until here, and ends the session.
    let _ = up.writer.shutdown().await;
    drain(&mut down.reader).await;
    cut
}

/// Passes on the messages before the login. Returns the end if the connection ended in them.
async fn startup(up: &mut Flow<'_>, down: &mut Flow<'_>) -> io::Result<Option<End>> {
    while let Some(frame) = Frame::read_untyped(&mut up.reader).await? {
        let is_encryption = frame.asks_for_encryption();
        if let Some(end) = up.pass(frame).await? {
            return Ok(Some(end));
        }
        up.writer.flush().await?;
        if !is_encryption || up.is_closed {
            return Ok(None);
        }
        let answer = Frame::read_answer(&mut down.reader).await?;
        if answer.body() != b"N" {
            tracing::warn!("the proxy closes a connection, because it cannot read encrypted ones");
            return Ok(Some(End::Closed));
        }
        if let Some(end) = down.pass(answer).await? {
            return Ok(Some(end));
        }
        down.writer.flush().await?;
    }
    Ok(Some(End::Closed))
}

/// Passes on what the client sends. When the client is gone, the server has to end the session, and
/// when the server is gone, its last words may still be on their way. So only a cut ends this.
async fn until_cut(up: &mut Flow<'_>) -> End {
    let end = up.run().await;
    if let End::Cut(..) = end {
        return end;
    }
    let _ = up.writer.shutdown().await;
    std::future::pending().await
}

/// Reads until the stream ends.
async fn drain(reader: &mut (impl AsyncRead + Unpin)) {
    let _ = timeout(END_LIMIT, copy(reader, &mut sink())).await;
}

/// One direction of a connection.
struct Flow<'a> {
    from: Side,
    reader: BufReader<ReadHalf<'a>>,
    writer: BufWriter<WriteHalf<'a>>,
    /// After a half-close, what the sender still sends is dropped.
    is_closed: bool,
    number: u32,
    shared: &'a Shared,
}

/// Why a direction ended.
enum End {
    /// The sender closed it.
    Closed,
    /// The connection to one of the sides was lost.
    Lost,
    /// A fault cut it at a message from this side. The message is here if it still has to arrive.
    Cut(Side, Cut, Option<Frame>),
}

impl<'a> Flow<'a> {
    fn new(
        from: Side,
        reader: ReadHalf<'a>,
        writer: WriteHalf<'a>,
        number: u32,
        shared: &'a Shared,
    ) -> Self {
        Self {
            from,
            reader: BufReader::with_capacity(BUFFER, reader),
            writer: BufWriter::with_capacity(BUFFER, writer),
            is_closed: false,
            number,
            shared,
        }
    }

    async fn run(&mut self) -> End {
        self.pass_all().await.unwrap_or(End::Lost)
    }

    async fn pass_all(&mut self) -> io::Result<End> {
        while !self.is_closed {
            if !has_message(self.reader.buffer()) {
                self.writer.flush().await?;
            }
            let Some(frame) = Frame::read(&mut self.reader).await? else {
                return Ok(End::Closed);
            };
            if let Some(end) = self.pass(frame).await? {
                return Ok(end);
            }
        }
        copy(&mut self.reader, &mut sink()).await?;
        Ok(End::Closed)
    }

    /// Passes on one message, with the fault that was planned for it. Returns the end if the
    /// connection ends here.
    async fn pass(&mut self, frame: Frame) -> io::Result<Option<End>> {
        let message = Message::new(self.number, self.from, frame.kind, frame.body());
        let fault = self.shared.plan.next(&message, frame.body());
        self.shared.messages().push(message);
        match fault {
            None => {}
            Some((Action::Delay(time), _)) => {
                self.writer.flush().await?;
                tokio::time::sleep(time).await;
            }
            Some((Action::Hold, trigger)) => {
                self.writer.flush().await?;
                trigger.released().await;
            }
            Some((Action::CutBefore(Cut::HalfClose), _)) => {
                self.is_closed = true;
                self.writer.shutdown().await?;
                return Ok(None);
            }
            Some((Action::CutAfter(Cut::HalfClose), _)) => {
                self.is_closed = true;
                frame.pass_on(&mut self.reader, &mut self.writer).await?;
                self.writer.shutdown().await?;
                return Ok(None);
            }
            Some((Action::CutBefore(cut), _)) => return Ok(Some(End::Cut(self.from, cut, None))),
            // The other direction must stop before the message arrives, so that no answer to it can
            // slip through.
            Some((Action::CutAfter(cut), _)) => {
                return Ok(Some(End::Cut(self.from, cut, Some(frame))));
            }
        }
        frame.pass_on(&mut self.reader, &mut self.writer).await?;
        Ok(None)
    }
}

//! Makes one server look like a sharded database behind a proxy, as in Redis Enterprise.
//!
//! It claims to be standalone, and refuses a script whose keys are in several slots under the "standard" hashing
//! policy. A real proxy runs a script without keys on one arbitrary shard, so this one refuses that too.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::{Context, Result};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::{JoinHandle, JoinSet};

use crate::Server;

/// A running proxy. It stops when it is dropped.
pub struct ShardingProxy {
    port: u16,
    is_sharded: Arc<AtomicBool>,
    task: JoinHandle<()>,
}

impl ShardingProxy {
    /// Starts a proxy for a server.
    ///
    /// # Errors
    /// Returns an error if there is no free port.
    pub async fn start(server: &Server) -> Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let port = listener.local_addr()?.port();
        let backend = server.port;
        let is_sharded = Arc::new(AtomicBool::new(true));
        let shared = is_sharded.clone();
        let task = tokio::spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((client, _)) = listener.accept().await {
                connections.spawn(relay(client, backend, shared.clone()));
            }
        });
        Ok(Self {
            port,
            is_sharded,
            task,
        })
    }

    /// Its URL.
    pub fn url(&self) -> String {
        format!("redis://127.0.0.1:{}", self.port)
    }

    /// Turns sharding on or off, without closing connections.
    pub fn set_sharded(&self, is_sharded: bool) {
        self.is_sharded.store(is_sharded, Ordering::SeqCst);
    }
}

impl Drop for ShardingProxy {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn relay(mut client: TcpStream, backend: u16, is_sharded: Arc<AtomicBool>) -> Result<()> {
    let mut server = TcpStream::connect(("127.0.0.1", backend)).await?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    let (requests, mut to_client) = client.split();
    let (mut replies, mut to_server) = server.split();
    let mut requests = BufReader::new(requests);
    let forward = async {
        loop {
            let mut words = read_command(&mut requests).await?;
            if is_sharded.load(Ordering::SeqCst)
                && let Some(error) = refusal(&words)
            {
                // The server sends the error, which keeps the replies in order.
                words = ["EVAL", "return redis.error_reply(ARGV[1])", "0", &error]
                    .map(Vec::from)
                    .into();
            }
            let command = redis::Cmd::new().arg(&words).get_packed_command();
            to_server.write_all(&command).await?;
        }
    };
    tokio::select! {
        result = forward => result,
        result = tokio::io::copy(&mut replies, &mut to_client) => Ok(result.map(drop)?),
    }
}

async fn read_command(input: &mut (impl AsyncBufReadExt + Unpin)) -> Result<Vec<Vec<u8>>> {
    let mut words = Vec::new();
    for _ in 0..read_length(input).await? {
        let mut word = vec![0; read_length(input).await? + 2];
        input.read_exact(&mut word).await?;
        word.truncate(word.len() - 2);
        words.push(word);
    }
    Ok(words)
}

async fn read_length(input: &mut (impl AsyncBufReadExt + Unpin)) -> Result<usize> {
    let mut line = String::new();
    input.read_line(&mut line).await?;
    Ok(line.get(1..).context("closed")?.trim_end().parse()?)
}

fn refusal(words: &[Vec<u8>]) -> Option<String> {
    let text = String::from_utf8_lossy;
    if !text(words.first()?).to_uppercase().starts_with("EVAL") {
        return None;
    }
    let count = text(words.get(2)?).parse().ok()?;
    let Some((first, others)) = words.get(3..)?.get(..count)?.split_first() else {
        return Some("ERR a script without keys sees only one shard".into());
    };
    let other = others.iter().find(|key| slot(key) != slot(first))?;
    Some(format!(
        "CROSSSLOT Keys in request don't hash to the same slot (command='EVAL', first-key='{}', violating-key='{}')",
        text(first),
        text(other)
    ))
}

/// Hashes what `.*\{(?<tag>.*)\}.*` captures, or else the whole key.
fn slot(key: &[u8]) -> u16 {
    let tag = || {
        let end = key.iter().rposition(|byte| *byte == b'}')?;
        let start = key[..end].iter().rposition(|byte| *byte == b'{')?;
        Some(&key[start + 1..end])
    };
    crc16::State::<crc16::XMODEM>::calculate(tag().unwrap_or(key)) % 16384
}

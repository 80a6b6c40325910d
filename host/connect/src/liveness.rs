//! Detects a half-open connection: one whose peer no longer acknowledges packets.
//!
//! Keepalives are not sent while data is outstanding, and Linux retransmits that data for 15 minutes.
//! `TCP_USER_TIMEOUT` would end that, but it also ends a connection whose server is alive and merely does
//! not read, as when a COPY waits for a lock. So this looks at the socket's own counters.

use std::os::fd::RawFd;
use std::time::Duration;

/// How long the peer may acknowledge nothing.
pub(crate) const MAX_SILENCE: Duration = Duration::from_secs(30);

/// Returns once the peer is gone. `socket` must stay open until then.
#[cfg(target_os = "linux")]
pub(crate) async fn peer_lost(socket: RawFd) {
    const INTERVAL: Duration = Duration::from_secs(5);
    // The last acknowledgement is also old on an idle connection, so several packets must have been lost.
    const MIN_RETRANSMISSIONS: u8 = 6;
    const MIN_PROBES: u8 = 3;
    loop {
        tokio::time::sleep(INTERVAL).await;
        if let Some(info) = tcp_info(socket)
            && Duration::from_millis(info.tcpi_last_ack_recv.into()) >= MAX_SILENCE
            && (info.tcpi_retransmits >= MIN_RETRANSMISSIONS || info.tcpi_probes >= MIN_PROBES)
        {
            return;
        }
    }
}

/// Other systems rely on keepalives and on the timeouts of statements.
#[cfg(not(target_os = "linux"))]
pub(crate) async fn peer_lost(_socket: RawFd) {
    std::future::pending().await
}

#[cfg(target_os = "linux")]
#[allow(unsafe_code, reason = "no dependency wraps TCP_INFO")]
fn tcp_info(socket: RawFd) -> Option<libc::tcp_info> {
    let mut length = libc::socklen_t::try_from(size_of::<libc::tcp_info>()).ok()?;
    // SAFETY: The struct consists of integers, and the kernel writes at most `length` bytes to it.
    unsafe {
        let mut info: libc::tcp_info = std::mem::zeroed();
        let level = libc::IPPROTO_TCP;
        let name = libc::TCP_INFO;
        let value = (&raw mut info).cast();
        (libc::getsockopt(socket, level, name, value, &raw mut length) == 0).then_some(info)
    }
}

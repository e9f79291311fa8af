//! Sockets on Unix, where a flag decides for each call whether it may block.

use rustix::event::PollFlags;
use rustix::fd::{AsFd, BorrowedFd, OwnedFd};
use rustix::net::sockopt::{Timeout, set_socket_timeout};
use rustix::net::{RecvFlags, SendFlags, Shutdown, recv, send, shutdown};
use socket2::TcpKeepalive;
use std::io;
use std::time::Duration;

pub(crate) use std::os::unix::net::UnixStream as LocalStream;
#[cfg(feature = "tokio")]
pub(crate) use tokio::net::UnixStream as TokioStream;

/// The event to poll for in order to learn of a close by the peer, but not of input.
#[cfg(all(any(target_os = "linux", target_os = "android"), not(redismutex_other_unix)))]
pub(crate) const CLOSED_BY_PEER: PollFlags = PollFlags::RDHUP;
#[cfg(any(not(any(target_os = "linux", target_os = "android")), redismutex_other_unix))]
pub(crate) const CLOSED_BY_PEER: PollFlags = PollFlags::HUP;

/// Makes a write to a closed peer return an error instead of raising `SIGPIPE`.
#[cfg(not(target_vendor = "apple"))]
const NO_SIGNAL: SendFlags = SendFlags::NOSIGNAL;
/// Apple's systems use the socket option `SO_NOSIGPIPE` instead.
#[cfg(target_vendor = "apple")]
const NO_SIGNAL: SendFlags = SendFlags::empty();

/// macOS ignores `MSG_DONTWAIT` when the send buffer is full, so `SO_SNDTIMEO` ends that wait. A
/// non-blocking socket would instead cost a `poll` before each read.
const SEND_TIMEOUT: Duration = Duration::from_micros(100);

/// Returns two sockets that are connected to each other.
#[cfg_attr(target_os = "linux", allow(dead_code, reason = "Linux wakes a thread with an eventfd"))]
pub(crate) fn pair() -> io::Result<(LocalStream, LocalStream)> {
    LocalStream::pair()
}

/// Probes a TCP socket whenever it has been idle for `idle`. On Linux, the connection is closed if
/// the peer has not acknowledged sent data for `unacknowledged`.
pub(crate) fn detect_dead_peer(socket: &socket2::Socket, idle: Duration, unacknowledged: Duration) {
    // Linux waits for the interval, 75 s by default, even after a probe that was answered.
    let _ = socket.set_tcp_keepalive(&TcpKeepalive::new().with_time(idle).with_interval(idle));
    let _millis = unacknowledged.as_millis().min(i32::MAX as u128) as u32;
    #[cfg(all(any(target_os = "linux", target_os = "android"), not(redismutex_other_unix)))]
    let _ = rustix::net::sockopt::set_tcp_user_timeout(socket, _millis);
}

/// A connected socket. One thread may read it while another writes to it.
pub(crate) struct Socket(OwnedFd);

impl Socket {
    /// Takes a socket that is in blocking mode.
    pub(crate) fn new(socket: OwnedFd) -> Self {
        #[cfg(target_vendor = "apple")]
        let _ = rustix::net::sockopt::set_socket_nosigpipe(&socket, true);
        // This fails only for a broken socket, on which writes fail too.
        let _ = set_socket_timeout(&socket, Timeout::Send, Some(SEND_TIMEOUT));
        Self(socket)
    }

    pub(crate) fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }

    pub(crate) fn set_read_timeout(&self, timeout: Duration) -> io::Result<()> {
        Ok(set_socket_timeout(&self.0, Timeout::Recv, Some(timeout))?)
    }

    /// With `may_block`, waits for input until the read timeout passes.
    pub(crate) fn receive(&self, buffer: &mut [u8], may_block: bool) -> io::Result<usize> {
        let flags = if may_block { RecvFlags::empty() } else { RecvFlags::DONTWAIT };
        Ok(recv(&self.0, buffer, flags)?.1)
    }

    /// Waits for room no longer than [`SEND_TIMEOUT`], and on Linux not at all.
    pub(crate) fn send(&self, bytes: &[u8]) -> io::Result<usize> {
        Ok(send(&self.0, bytes, SendFlags::DONTWAIT | NO_SIGNAL)?)
    }

    /// Ignores errors, which mean that the socket is already closed.
    pub(crate) fn shut_down(&self) {
        let _ = shutdown(&self.0, Shutdown::Both);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use redismutex_testkit::PATIENCE;

    #[test]
    fn send_to_a_frozen_peer_ends_if_dontwait_is_ignored() {
        let (ours, _frozen) = pair().unwrap();
        let (socket, bytes) = (Socket::new(ours.into()), vec![0; 1 << 20]);
        let (report, reported) = std::sync::mpsc::channel();
        std::thread::spawn(move || {
            let mut sends = std::iter::repeat_with(|| send(socket.as_fd(), &bytes, NO_SIGNAL));
            report.send(sends.find_map(Result::err))
        });
        assert_eq!(reported.recv_timeout(PATIENCE), Ok(Some(rustix::io::Errno::WOULDBLOCK)));
    }
}

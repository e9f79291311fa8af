//! Sockets on Windows.
//!
//! Winsock has no `MSG_DONTWAIT`, and a read that reaches `SO_RCVTIMEO` leaves the connection in an
//! undefined state. Sockets are therefore always non-blocking, and a read that may block polls
//! first.

use super::poll;
use rustix::event::{PollFd, PollFlags};
use rustix::fd::{AsFd, BorrowedFd, OwnedFd};
use socket2::TcpKeepalive;
use std::io::{self, ErrorKind, Read, Write};
use std::net::{Ipv4Addr, Shutdown, TcpListener, TcpStream};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

pub(crate) use std::net::TcpStream as LocalStream;
#[cfg(feature = "tokio")]
pub(crate) use tokio::net::TcpStream as TokioStream;

/// `WSAPoll` always reports `POLLHUP`, and fails if it is asked to.
pub(crate) const CLOSED_BY_PEER: PollFlags = PollFlags::empty();

/// A blocked read returns at least this often, because `shutdown` on another thread does not
/// interrupt `WSAPoll`.
const MAX_READ_WAIT: Duration = Duration::from_millis(50);
/// Windows sets the idle time and this interval together, so its default has to be repeated.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(1);

/// Returns two sockets that are connected to each other over the loopback interface.
pub(crate) fn pair() -> io::Result<(LocalStream, LocalStream)> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    let first = TcpStream::connect(listener.local_addr()?)?;
    first.set_nodelay(true)?;
    loop {
        // Another process may have connected to the port first.
        let (second, peer) = listener.accept()?;
        if peer == first.local_addr()? {
            second.set_nodelay(true)?;
            return Ok((first, second));
        }
    }
}

/// Enables keep-alive probes on a TCP socket that has been idle for `idle`.
pub(crate) fn detect_dead_peer(
    socket: &socket2::Socket,
    idle: Duration,
    _unacknowledged: Duration,
) {
    let probes = TcpKeepalive::new().with_time(idle).with_interval(KEEP_ALIVE_INTERVAL);
    let _ = socket.set_tcp_keepalive(&probes);
}

/// A connected socket. One thread may read it while another writes to it.
pub(crate) struct Socket {
    stream: TcpStream,
    read_timeout_micros: AtomicU64,
}

impl Socket {
    /// Takes a socket that is in blocking mode.
    pub(crate) fn new(socket: OwnedFd) -> Self {
        let stream = TcpStream::from(socket);
        // This fails only for a broken socket, on which reads and writes fail too.
        let _ = stream.set_nonblocking(true);
        Self { stream, read_timeout_micros: AtomicU64::new(0) }
    }

    pub(crate) fn as_fd(&self) -> BorrowedFd<'_> {
        self.stream.as_fd()
    }

    pub(crate) fn set_read_timeout(&self, timeout: Duration) -> io::Result<()> {
        let micros = timeout.min(MAX_READ_WAIT).as_micros() as u64;
        self.read_timeout_micros.store(micros, Ordering::Relaxed);
        Ok(())
    }

    /// With `may_block`, waits for input at most until the read timeout passes.
    pub(crate) fn receive(&self, buffer: &mut [u8], may_block: bool) -> io::Result<usize> {
        if may_block {
            let timeout = Duration::from_micros(self.read_timeout_micros.load(Ordering::Relaxed));
            poll(&mut [PollFd::from_borrowed_fd(self.as_fd(), PollFlags::IN)], timeout);
        }
        (&self.stream).read(buffer).map_err(timeout_is_fatal)
    }

    /// Never blocks.
    pub(crate) fn send(&self, bytes: &[u8]) -> io::Result<usize> {
        (&self.stream).write(bytes).map_err(timeout_is_fatal)
    }

    /// Ignores errors, which mean that the socket is already closed.
    pub(crate) fn shut_down(&self) {
        // If the receiving side were shut down too, any unread input would reset the connection,
        // and a final release could be discarded.
        let _ = self.stream.shutdown(Shutdown::Write);
    }
}

/// On a non-blocking socket, `WSAETIMEDOUT` means that the peer is gone, so a retry is useless.
fn timeout_is_fatal(error: io::Error) -> io::Error {
    match error.kind() {
        ErrorKind::TimedOut => io::Error::new(ErrorKind::ConnectionAborted, error),
        _ => error,
    }
}

//! A socket, of whatever family, with or without encryption.

use rustix::net::sockopt::{Timeout, set_socket_timeout};
use rustix::net::{RecvFlags, SendFlags, Shutdown, recv, send, shutdown};
use std::io::{self, Read, Write};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::time::Duration;

/// A server that has gone away is an error, and no signal that ends the program.
#[cfg(not(target_vendor = "apple"))]
const NO_SIGNAL: SendFlags = SendFlags::NOSIGNAL;
/// There the socket itself is told.
#[cfg(target_vendor = "apple")]
const NO_SIGNAL: SendFlags = SendFlags::empty();

/// A connected socket.
pub(crate) struct Socket(OwnedFd);

impl Socket {
    fn new(socket: OwnedFd) -> Self {
        #[cfg(target_vendor = "apple")]
        let _ = rustix::net::sockopt::set_socket_nosigpipe(&socket, true);
        Self(socket)
    }
}

impl AsFd for Socket {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}

/// Reads from a socket: whether it may block for as long as the socket's time limit says.
struct Reader<'a>(&'a Socket, RecvFlags);

impl Read for Reader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        Ok(recv(&self.0.0, buffer, self.1)?.1)
    }
}

/// Never blocks: what does not go now is kept by the caller.
impl Write for &Socket {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        Ok(send(&self.0, bytes, SendFlags::DONTWAIT | NO_SIGNAL)?)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// A socket and the encryption on it. Reading and writing may go on at the same time in two
/// threads.
pub(crate) struct Stream {
    socket: Socket,
    #[cfg(feature = "tls-rustls")]
    tls: Option<crate::net::tls::Session>,
}

impl Stream {
    pub(crate) fn plain(socket: OwnedFd) -> Self {
        Self {
            socket: Socket::new(socket),
            #[cfg(feature = "tls-rustls")]
            tls: None,
        }
    }

    #[cfg(feature = "tls-rustls")]
    pub(crate) fn encrypted(socket: OwnedFd, tls: crate::net::tls::Session) -> Self {
        Self { socket: Socket::new(socket), tls: Some(tls) }
    }

    pub(crate) fn socket(&self) -> BorrowedFd<'_> {
        self.socket.as_fd()
    }

    /// How long a read that may block does.
    pub(crate) fn set_read_timeout(&self, timeout: Duration) -> io::Result<()> {
        Ok(set_socket_timeout(&self.socket.0, Timeout::Recv, Some(timeout))?)
    }

    /// An error means that it is closed already.
    pub(crate) fn shut_down(&self) {
        let _ = shutdown(&self.socket.0, Shutdown::Both);
    }

    /// Reads into `buffer`, decrypted; zero bytes mean that the other side closed.
    pub(crate) fn read(&self, buffer: &mut [u8], may_block: bool) -> io::Result<usize> {
        let flags = if may_block { RecvFlags::empty() } else { RecvFlags::DONTWAIT };
        let mut reader = Reader(&self.socket, flags);
        #[cfg(feature = "tls-rustls")]
        if let Some(tls) = &self.tls {
            return tls.read(reader, &self.socket, buffer);
        }
        reader.read(buffer)
    }

    /// Writes as much as goes now, from the front of `pending`.
    pub(crate) fn write(&self, pending: &mut Vec<u8>) -> io::Result<()> {
        #[cfg(feature = "tls-rustls")]
        if let Some(tls) = &self.tls {
            return tls.write(&self.socket, pending);
        }
        write_some(&self.socket, pending)
    }

    pub(crate) fn is_encrypted(&self) -> bool {
        #[cfg(feature = "tls-rustls")]
        return self.tls.is_some();
        #[cfg(not(feature = "tls-rustls"))]
        false
    }

    /// Whether something is waiting to be written that the caller does not see.
    pub(crate) fn has_backlog(&self) -> bool {
        #[cfg(feature = "tls-rustls")]
        if let Some(tls) = &self.tls {
            return tls.has_backlog();
        }
        false
    }
}

fn write_some(mut socket: &Socket, pending: &mut Vec<u8>) -> io::Result<()> {
    let mut written = 0;
    let outcome = loop {
        if written == pending.len() {
            break Ok(());
        }
        match socket.write(&pending[written..]) {
            Ok(0) => break Err(io::ErrorKind::WriteZero.into()),
            Ok(count) => written += count,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => break Err(error),
        }
    };
    pending.drain(..written);
    outcome
}

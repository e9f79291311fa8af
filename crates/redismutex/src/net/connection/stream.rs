//! A TCP or unix socket, with or without TLS.

use crate::sys::socket::Socket;
use rustix::fd::{BorrowedFd, OwnedFd};
use std::io::{self, Read, Write};
use std::time::Duration;

struct SocketReader<'a> {
    socket: &'a Socket,
    may_block: bool,
}

impl Read for SocketReader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.socket.receive(buffer, self.may_block)
    }
}

/// Never blocks. The caller keeps any unwritten bytes.
impl Write for &Socket {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.send(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// A socket with optional TLS. One thread may read it while another writes to it.
pub(crate) struct Stream {
    socket: Socket,
    #[cfg(feature = "tls-rustls-no-provider")]
    tls: Option<crate::net::tls::Session>,
}

impl Stream {
    pub(crate) fn unencrypted(socket: OwnedFd) -> Self {
        Self {
            socket: Socket::new(socket),
            #[cfg(feature = "tls-rustls-no-provider")]
            tls: None,
        }
    }

    #[cfg(feature = "tls-rustls-no-provider")]
    pub(crate) fn encrypted(socket: OwnedFd, tls: crate::net::tls::Session) -> Self {
        Self { socket: Socket::new(socket), tls: Some(tls) }
    }

    pub(crate) fn socket(&self) -> BorrowedFd<'_> {
        self.socket.as_fd()
    }

    pub(crate) fn set_read_timeout(&self, timeout: Duration) -> io::Result<()> {
        self.socket.set_read_timeout(timeout)
    }

    pub(crate) fn shut_down(&self) {
        self.socket.shut_down();
    }

    /// Reads into `buffer`, decrypted; zero bytes mean that the other side closed.
    pub(crate) fn read(&self, buffer: &mut [u8], may_block: bool) -> io::Result<usize> {
        let mut reader = SocketReader { socket: &self.socket, may_block };
        #[cfg(feature = "tls-rustls-no-provider")]
        if let Some(tls) = &self.tls {
            return tls.read(reader, &self.socket, buffer);
        }
        reader.read(buffer)
    }

    /// Writes and removes as much of `pending` as the socket accepts without blocking.
    pub(crate) fn write(&self, pending: &mut Vec<u8>) -> io::Result<()> {
        #[cfg(feature = "tls-rustls-no-provider")]
        if let Some(tls) = &self.tls {
            return tls.write(&self.socket, pending);
        }
        write_some(&self.socket, pending)
    }

    pub(crate) fn is_encrypted(&self) -> bool {
        #[cfg(feature = "tls-rustls-no-provider")]
        return self.tls.is_some();
        #[cfg(not(feature = "tls-rustls-no-provider"))]
        false
    }

    /// Whether the TLS session has buffered output.
    pub(crate) fn has_backlog(&self) -> bool {
        #[cfg(feature = "tls-rustls-no-provider")]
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

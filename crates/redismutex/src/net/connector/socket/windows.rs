//! A blocking `connect` on a helper thread.
//!
//! The reactor cannot wait for it, because before Windows 10 version 2004 `WSAPoll` does not report
//! that a `connect` has failed. The standard library waits with `select`, which does.

use crate::net::connector::{Connector, spawn_helper};
use socket2::{SockAddr, Socket};
use std::io::{self, ErrorKind};
use std::net::TcpStream;

impl Connector {
    /// Returns a connected socket in blocking mode.
    pub(super) async fn open_socket(&self, socket_addr: &SockAddr) -> io::Result<Socket> {
        let socket_addr = socket_addr.as_socket().ok_or(ErrorKind::Unsupported)?;
        // The caller's timeout comes first and names the cause. This one only ends the thread.
        let limit = 2 * self.limits().one_address();
        let connect = move || TcpStream::connect_timeout(&socket_addr, limit);
        Ok(spawn_helper(connect)?.await?.into())
    }
}

//! Connecting a socket without blocking the reactor.

#[cfg(unix)]
mod unix;
#[cfg(windows)]
mod windows;

use super::{Connector, unreachable};
use crate::net::config::ServerAddress;
use crate::sys::limits;
use crate::sys::socket::detect_dead_peer;
use redismutex_core::protocol::Fault;
use redismutex_core::text::rounded;
use rustix::fd::OwnedFd;
use socket2::{Domain, SockAddr};
use std::time::Duration;

/// An idle connection is probed this often, which keeps it in the table of a NAT.
const KEEP_ALIVE: Duration = Duration::from_secs(20);

impl Connector {
    pub(super) async fn socket(
        &self,
        socket_addr: &SockAddr,
        address: &ServerAddress,
    ) -> Result<OwnedFd, Fault> {
        let limit = self.limits().one_address();
        let opened = self.within(limit, self.open_socket(socket_addr)).await;
        let slow =
            || unreachable(address, format!("no answer within {}", rounded(limit))).timed_out();
        let socket = opened
            .ok_or_else(slow)?
            .map_err(|error| limits::fault_of(&error, |why| unreachable(address, why)))?;
        if socket_addr.domain() != Domain::UNIX {
            let _ = socket.set_tcp_nodelay(true);
            detect_dead_peer(&socket, KEEP_ALIVE, self.limits().system_step());
        }
        Ok(socket.into())
    }
}

//! A loopback port that stays reserved across restarts of its server.

use std::io;
use std::net::{SocketAddr, TcpListener};

use socket2::{Domain, Socket, Type};

/// A port number that is reserved for one server.
///
/// Another test could take a free port before the server starts or after it crashes, so a socket
/// stays bound to the port. The socket never listens, so connections are refused while the server
/// is down. Linux lets the server bind too, because both sockets set `SO_REUSEADDR`.
///
/// The port stays out of use for a minute after the drop. A client that still retries a release
/// would take another test's server for its own after a restart, and begin a pause there.
#[derive(Debug)]
pub struct Port {
    number: u16,
    kept: Vec<Socket>,
}

/// The offset from a node's port to its cluster bus port.
const BUS_PORT_OFFSET: u16 = 10_000;
/// How often to look for a free port whose bus port is free too. Most tries succeed.
const TRIES: usize = 100;
const BACKLOG: i32 = 1024;

impl Port {
    pub fn reserve() -> io::Result<Self> {
        Self::reserve_number(0)
    }

    /// Reserves a port and its cluster bus port.
    pub(crate) fn reserve_with_bus() -> io::Result<Self> {
        Self::reserve_pair(Self::reserve)
    }

    fn reserve_pair(mut any_free: impl FnMut() -> io::Result<Self>) -> io::Result<Self> {
        for _ in 0..TRIES {
            let free = any_free()?;
            let pair = match free.number.checked_add(BUS_PORT_OFFSET) {
                Some(above) => Self::reserve_number(above).map(|bus| (free, bus)),
                // macOS hands out 49152 to 65535 in sequence, so the next tries have no room above
                // them either.
                None => Self::reserve_number(free.number - BUS_PORT_OFFSET).map(|it| (it, free)),
            };
            if let Ok((mut port, mut bus)) = pair {
                port.kept.append(&mut bus.kept);
                return Ok(port);
            }
        }
        Err(io::Error::other(format!("no free port has a free one {BUS_PORT_OFFSET} above it")))
    }

    /// Port 0 selects any free port.
    fn reserve_number(number: u16) -> io::Result<Self> {
        let kept = Socket::new(Domain::IPV4, Type::STREAM, None)?;
        // Wine lets a proxy bind beside this socket only if `SO_REUSEADDR` was set before the bind.
        // Linux would then let it succeed on a port that another test reserves.
        kept.set_reuse_address(cfg!(windows))?;
        kept.bind(&loopback(number).into())?;
        kept.set_reuse_address(true)?;
        let address = kept.local_addr()?.as_socket().expect("an IP address");
        // Only Linux, and Wine on it, lets the server bind beside this socket. Elsewhere the port
        // stays unreserved.
        let kept = cfg!(any(target_os = "linux", windows)).then_some(kept).into_iter().collect();
        Ok(Self { number: address.port(), kept })
    }

    #[must_use]
    pub fn number(&self) -> u16 {
        self.number
    }

    pub(crate) fn listen(&self) -> io::Result<TcpListener> {
        let socket = Socket::new(Domain::IPV4, Type::STREAM, None)?;
        socket.set_reuse_address(true)?;
        socket.bind(&loopback(self.number).into())?;
        socket.listen(BACKLOG)?;
        Ok(socket.into())
    }
}

impl Drop for Port {
    fn drop(&mut self) {
        // A socket that was connected to itself ends in TIME_WAIT, which keeps its port taken.
        if cfg!(target_os = "linux")
            && let Some(socket) = self.kept.first()
        {
            let _ = socket.connect(&loopback(self.number).into());
        }
    }
}

fn loopback(port: u16) -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], port))
}

#[cfg(test)]
mod tests {
    use super::{BUS_PORT_OFFSET, Port};

    #[test]
    fn node_gets_a_bus_port_wherever_the_sequence_of_macos_stands() {
        for next in [49_152, 55_535, 55_536, 60_000, 65_535] {
            let sequence = (next..=u16::MAX).chain(49_152..next);
            let mut free = sequence.map(Port::reserve_number).filter(Result::is_ok);
            let port = Port::reserve_pair(|| free.next().expect("a port is free"));
            let port = port.unwrap_or_else(|error| panic!("from {next}: {error}"));
            let bus = Port { number: port.number + BUS_PORT_OFFSET, kept: Vec::new() };
            assert!(port.listen().is_ok() && bus.listen().is_ok(), "{port:?}");
        }
    }
}

//! A loopback port that stays reserved across restarts of its server.

use std::io;
use std::net::SocketAddr;

use socket2::{Domain, Socket, Type};

/// A port number that is reserved for one server.
///
/// Another test could take a free port before the server starts or after it crashes, so a socket
/// stays bound to the port. The socket never listens, so connections are refused while the server
/// is down. Linux lets the server bind too, because both sockets set `SO_REUSEADDR`.
#[derive(Debug)]
pub struct Port {
    number: u16,
    _kept: Vec<Socket>,
}

/// The offset from a node's port to its cluster bus port.
const BUS_PORT_OFFSET: u16 = 10_000;
/// How often to look for a free port whose bus port is free too. About four tries in five succeed.
const TRIES: usize = 100;

impl Port {
    pub fn reserve() -> io::Result<Self> {
        Self::reserve_number(0)
    }

    /// Reserves a port and its cluster bus port.
    pub(crate) fn reserve_with_bus() -> io::Result<Self> {
        for _ in 0..TRIES {
            let mut port = Self::reserve()?;
            let bus = port.number.checked_add(BUS_PORT_OFFSET).map(Self::reserve_number);
            if let Some(Ok(bus)) = bus {
                port._kept.extend(bus._kept);
                return Ok(port);
            }
        }
        Err(io::Error::other(format!("no free port has a free one {BUS_PORT_OFFSET} above it")))
    }

    /// Port 0 selects any free port.
    fn reserve_number(number: u16) -> io::Result<Self> {
        let kept = Socket::new(Domain::IPV4, Type::STREAM, None)?;
        kept.set_reuse_address(true)?;
        kept.bind(&SocketAddr::from(([127, 0, 0, 1], number)).into())?;
        let address = kept.local_addr()?.as_socket().expect("an IP address");
        // Only Linux, and Wine on it, lets the server bind beside this socket. Elsewhere the port
        // stays unreserved.
        let kept = cfg!(any(target_os = "linux", windows)).then_some(kept).into_iter().collect();
        Ok(Self { number: address.port(), _kept: kept })
    }

    #[must_use]
    pub fn number(&self) -> u16 {
        self.number
    }
}

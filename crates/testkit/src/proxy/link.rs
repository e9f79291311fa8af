//! One connection through the proxy: a socket to the client and a socket to the server.

use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use nix::libc;
use nix::sys::socket::{setsockopt, sockopt};

use super::pending::Pending;
use super::rule::ActiveRule;
use super::shared::{Closed, Direction, Shared};

/// The pause between bytes in drip mode, long enough that the receiver reads them separately.
const DRIP_PAUSE: Duration = Duration::from_micros(100);

pub(super) struct Link {
    pub(super) shared: Arc<Shared>,
    pub(super) client: TcpStream,
    /// Empty until the proxy has reached the server.
    server: OnceLock<TcpStream>,
    pending: Mutex<Pending>,
    closed: AtomicBool,
}

impl Link {
    pub(super) fn new(shared: Arc<Shared>, client: TcpStream) -> Self {
        let _ = client.set_nodelay(true);
        let (server, pending) = (OnceLock::new(), Mutex::default());
        Self { shared, client, server, pending, closed: AtomicBool::new(false) }
    }

    pub(super) fn attach(&self, server: TcpStream) -> io::Result<()> {
        server.set_nodelay(true)?;
        let _ = self.server.set(server);
        if self.is_closed() {
            // The link was closed before it had this socket, so close the socket now.
            self.close();
        }
        Ok(())
    }

    /// `None` for a connection that was closed before the server was reached.
    pub(super) fn server(&self) -> Option<&TcpStream> {
        self.server.get()
    }

    pub(super) fn pending(&self) -> MutexGuard<'_, Pending> {
        self.pending.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn is_closed(&self) -> bool {
        self.closed.load(Ordering::SeqCst)
    }

    pub(super) fn close(&self) {
        self.end(Shutdown::Both);
    }

    /// Resets the client's connection. The RST is sent when the last thread drops the socket.
    pub(super) fn reset(&self) {
        reset_on_close(&self.client);
        // Shutting down the read half wakes the reader and sends no FIN.
        self.end(Shutdown::Read);
    }

    fn end(&self, how: Shutdown) {
        self.closed.store(true, Ordering::SeqCst);
        // Fails only if the peer has already closed the socket.
        let _ = self.client.shutdown(how);
        if let Some(server) = self.server() {
            let _ = server.shutdown(Shutdown::Both);
        }
        self.shared.update(|_| ());
    }

    /// Blocks the calling thread until `Proxy::let_go`.
    pub(super) fn hold(&self, armed: &ActiveRule) -> Result<(), Closed> {
        let before = self.shared.look(|state| state.releases);
        self.shared.fired(armed);
        self.shared.pause(self, None, |state| state.releases > before)
    }

    pub(super) fn delay(&self, armed: &ActiveRule, delay: Duration) -> Result<(), Closed> {
        self.shared.fired(armed);
        self.shared.pause(self, Some(Instant::now() + delay), |_| false)
    }

    /// Applies the proxy's latency and blackhole modes to bytes that were read at `arrived`.
    pub(super) fn pass(&self, direction: Direction, arrived: Instant) -> Result<(), Closed> {
        let delay = self.shared.look(|state| state.modes.delay);
        if !delay.is_zero() {
            self.shared.pause(self, Some(arrived + delay), |_| false)?;
        }
        self.shared.pause(self, None, |state| !state.modes.stuck(direction))
    }

    /// Writes byte by byte in drip mode, otherwise at once.
    pub(super) fn write(&self, mut socket: &TcpStream, bytes: &[u8]) -> io::Result<()> {
        if !self.shared.look(|state| state.modes.drip) {
            return socket.write_all(bytes);
        }
        for byte in bytes.chunks(1) {
            socket.write_all(byte)?;
            thread::sleep(DRIP_PAUSE);
        }
        Ok(())
    }
}

/// Reads the available bytes. Returns 0 at the end of the stream and on errors.
pub(super) fn read(mut socket: &TcpStream, chunk: &mut [u8]) -> usize {
    loop {
        match socket.read(chunk) {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            read => return read.unwrap_or(0),
        }
    }
}

/// Makes the socket close with RST instead of FIN.
pub(super) fn reset_on_close(socket: &TcpStream) {
    let at_once = libc::linger { l_onoff: 1, l_linger: 0 };
    if let Err(error) = setsockopt(socket, sockopt::Linger, &at_once) {
        eprintln!("fault proxy: closes instead of resetting: {error}");
    }
}

//! An administrative connection to a server. Every wait has a timeout, so a stuck server fails a
//! test instead of hanging it.

mod commands;

use std::collections::VecDeque;
use std::fmt;
use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
#[cfg(unix)]
use std::os::unix::net::UnixStream;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use crate::PATIENCE;
use crate::resp::{self, Reply};

pub(crate) use commands::field;

/// A blocking connection to one server. It speaks RESP2 until `HELLO 3` is sent.
///
/// Methods such as [`get`](Self::get) panic on connection errors and error replies,
/// [`cmd`](Self::cmd) only on connection errors, and [`try_cmd`](Self::try_cmd) on neither.
pub struct Admin(Mutex<Connection>);

impl Admin {
    #[cfg(unix)]
    pub fn connect_unix(path: impl AsRef<std::path::Path>) -> io::Result<Self> {
        let socket = UnixStream::connect(path)?;
        Ok(Self::over(Socket::Unix(socket)))
    }

    /// Connects over TCP, to a server or a proxy.
    pub fn connect_tcp(address: SocketAddr) -> io::Result<Self> {
        Self::connect_tcp_within(PATIENCE, address)
    }

    /// Like [`connect_tcp`](Self::connect_tcp), with a custom timeout.
    pub fn connect_tcp_within(timeout: Duration, address: SocketAddr) -> io::Result<Self> {
        let socket = TcpStream::connect_timeout(&address, timeout)?;
        socket.set_nodelay(true)?;
        Ok(Self::over(Socket::Tcp(socket)))
    }

    fn over(socket: Socket) -> Self {
        Self(Mutex::new(Connection { socket, buf: Vec::new(), pushes: VecDeque::new() }))
    }

    fn connection(&self) -> MutexGuard<'_, Connection> {
        // A panic in another test thread does not invalidate the connection.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sends one command and waits for its reply, which may be a [`Reply::Error`]. Pushes that
    /// arrive first are kept for [`push`](Self::push).
    pub fn cmd<A: AsRef<[u8]>>(&self, args: &[A]) -> Reply {
        self.try_cmd(args).unwrap_or_else(|error| panic!("no reply to {}: {error}", shown(args)))
    }

    /// Like [`cmd`](Self::cmd), but returns connection errors, and `TimedOut` after [`PATIENCE`].
    pub fn try_cmd<A: AsRef<[u8]>>(&self, args: &[A]) -> io::Result<Reply> {
        self.try_cmd_within(PATIENCE, args)
    }

    /// Like [`try_cmd`](Self::try_cmd), with a custom timeout.
    ///
    /// Discard the connection after `TimedOut`: a late reply would be matched to the next command.
    pub fn try_cmd_within<A: AsRef<[u8]>>(
        &self,
        timeout: Duration,
        args: &[A],
    ) -> io::Result<Reply> {
        let deadline = Instant::now() + timeout;
        let mut connection = self.connection();
        connection.socket.send(&resp::encode(args))?;
        connection.answer(deadline)
    }

    /// Sends one command without waiting. [`read`](Self::read) returns the reply.
    pub fn send<A: AsRef<[u8]>>(&self, args: &[A]) -> io::Result<()> {
        self.connection().socket.send(&resp::encode(args))
    }

    /// Waits up to `timeout` for the next reply or push.
    pub fn read(&self, timeout: Duration) -> io::Result<Reply> {
        let deadline = Instant::now() + timeout;
        let mut connection = self.connection();
        match connection.pushes.pop_front() {
            Some(push) => Ok(push),
            None => connection.message(deadline),
        }
    }

    /// Waits up to `timeout` for a push. Requires `HELLO 3`.
    pub fn push(&self, timeout: Duration) -> Option<Reply> {
        self.read(timeout).ok().filter(|message| matches!(message, Reply::Push(_)))
    }
}

impl fmt::Debug for Admin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Admin").finish_non_exhaustive()
    }
}

pub(crate) fn shown<A: AsRef<[u8]>>(args: &[A]) -> String {
    let words: Vec<String> =
        args.iter().map(|arg| arg.as_ref().escape_ascii().to_string()).collect();
    words.join(" ")
}

struct Connection {
    socket: Socket,
    buf: Vec<u8>,
    pushes: VecDeque<Reply>,
}

impl Connection {
    /// Reads the next reply. In RESP3 a subscription is confirmed by a push, which counts as a
    /// reply.
    fn answer(&mut self, deadline: Instant) -> io::Result<Reply> {
        loop {
            match self.message(deadline)? {
                push @ Reply::Push(_) if !confirms_subscription(&push) => {
                    self.pushes.push_back(push);
                }
                reply => return Ok(reply),
            }
        }
    }

    fn message(&mut self, deadline: Instant) -> io::Result<Reply> {
        let mut chunk = [0; 16 * 1024];
        loop {
            let parsed = resp::reply(&self.buf)
                .map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error.to_string()))?;
            if let Some((reply, taken)) = parsed {
                self.buf.drain(..taken);
                return Ok(reply);
            }
            let left = deadline.saturating_duration_since(Instant::now());
            match self.socket.receive(&mut chunk, left)? {
                0 => return Err(io::ErrorKind::UnexpectedEof.into()),
                taken => self.buf.extend_from_slice(&chunk[..taken]),
            }
        }
    }
}

pub(crate) fn confirms_subscription(message: &Reply) -> bool {
    let kind = message.parts().first().and_then(Reply::text);
    kind.is_some_and(|kind| kind.ends_with("subscribe"))
}

enum Socket {
    #[cfg(unix)]
    Unix(UnixStream),
    Tcp(TcpStream),
}

impl Socket {
    fn send(&mut self, bytes: &[u8]) -> io::Result<()> {
        match self {
            #[cfg(unix)]
            Socket::Unix(socket) => socket.write_all(bytes),
            Socket::Tcp(socket) => socket.write_all(bytes),
        }
    }

    fn receive(&mut self, chunk: &mut [u8], timeout: Duration) -> io::Result<usize> {
        if timeout.is_zero() {
            return Err(io::ErrorKind::TimedOut.into());
        }
        let read = match self {
            #[cfg(unix)]
            Socket::Unix(socket) => {
                unless_closed(socket.set_read_timeout(Some(timeout)))?;
                socket.read(chunk)
            }
            Socket::Tcp(socket) => {
                unless_closed(socket.set_read_timeout(Some(timeout)))?;
                socket.read(chunk)
            }
        };
        match read {
            // Unix reports a read timeout as `WouldBlock`.
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                Err(io::ErrorKind::TimedOut.into())
            }
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {
                self.receive(chunk, timeout)
            }
            other => other,
        }
    }
}

/// macOS refuses a socket option with `EINVAL` once the peer has closed. A read then cannot block,
/// and still finds the last reply.
fn unless_closed(option_set: io::Result<()>) -> io::Result<()> {
    option_set.or_else(|error| match error.kind() {
        io::ErrorKind::InvalidInput => Ok(()),
        _ => Err(error),
    })
}

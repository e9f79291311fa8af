//! The reactor on Unix, where the event loop also reads and writes the sockets.
//!
//! Python watches the sockets and calls [`Reactor::turn`]. Other threads wake the loop by writing
//! to a socket pair, so they never need the GIL.

use crate::callback::call;
use crate::native::asyncio::task::{ReadyEvent, ReadyQueue, TurnEnd, run_ready};
use pyo3::prelude::*;
use redismutex::event_loop::{self, Connection};
use redismutex::unstable::Notifier;
use redismutex::{Builder, Error, RedisMutex};
use redismutex_core::sync::{Mutex, lock, rank};
use std::collections::HashMap;
use std::io::{Read, Write};
use std::os::fd::{AsFd, AsRawFd, RawFd};
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::task::{Wake, Waker};

/// Socket work for the reactor's next turn.
pub(crate) enum IoEvent {
    /// This connection may have something to write.
    Flush(RawFd),
    Opened(Connection),
}

/// The writing end of the socket pair that wakes the event loop.
pub(crate) struct LoopNotifier(UnixStream);

impl Notifier for LoopNotifier {
    fn notify(&self) {
        // If the socket is full, the loop will wake anyway, so the error is ignored.
        let _ = (&self.0).write(&[1]);
    }
}

/// The waker of a connection that has bytes to write.
struct FlushWaker {
    queue: Arc<ReadyQueue>,
    fd: RawFd,
}

impl Wake for FlushWaker {
    fn wake(self: Arc<Self>) {
        self.queue.push(ReadyEvent::Io(IoEvent::Flush(self.fd)));
    }
}

struct WatchedConnection {
    connection: Connection,
    flusher: Waker,
    /// Whether unsent bytes are left, so that the event loop watches the socket for writing.
    writing: bool,
}

impl WatchedConnection {
    fn flush(&mut self, fd: RawFd, changes: &mut Vec<WatchChange>) {
        let left = self.connection.flush(&self.flusher);
        if left != self.writing {
            self.writing = left;
            changes.push(WatchChange { fd, direction: Direction::Write, is_wanted: left });
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Direction {
    Read,
    Write,
}

/// A socket that the event loop must start or stop watching.
struct WatchChange {
    fd: RawFd,
    direction: Direction,
    is_wanted: bool,
}

/// Does the socket I/O and polls the library's futures for one asyncio event loop.
#[pyclass(frozen, weakref, module = "redismutex._core")]
pub(crate) struct Reactor {
    pub(crate) queue: Arc<ReadyQueue>,
    wake_socket: UnixStream,
    /// Locked during reads and writes, because another thread may take a turn too. They run no
    /// Python, and their wakers only add to a queue.
    watched: Mutex<HashMap<RawFd, WatchedConnection>, { rank::FRONT_END }>,
    /// Closed connections, kept for one turn so that no descriptor is reused while the loop
    /// still watches it.
    closed: Mutex<Vec<WatchedConnection>>,
}

#[pymethods]
impl Reactor {
    #[new]
    fn new() -> PyResult<Self> {
        let (notify_socket, wake_socket) = UnixStream::pair()?;
        notify_socket.set_nonblocking(true)?;
        wake_socket.set_nonblocking(true)?;
        let queue = Arc::new(ReadyQueue::new(LoopNotifier(notify_socket)));
        Ok(Self { queue, wake_socket, watched: Mutex::default(), closed: Mutex::default() })
    }

    /// The socket by which other threads wake the loop.
    fn fileno(&self) -> RawFd {
        self.wake_socket.as_raw_fd()
    }

    /// Reads and writes `fd`, polls the woken tasks and completes their Python futures. Calls
    /// `watch(fd, writes, is_wanted)` for each change to the watched sockets.
    #[pyo3(signature = (watch, fd=None))]
    fn turn(&self, watch: &Bound<'_, PyAny>, fd: Option<RawFd>) -> PyResult<()> {
        // Unlock first: a connection may own a credential provider, whose drop runs Python.
        let closed = std::mem::take(&mut *lock(&self.closed));
        drop(closed);
        let turn = self.queue.begin_turn();
        let mut changes = Vec::new();
        if let Some(fd) = fd {
            self.ready(fd, &mut changes);
        }
        let finished = run_ready(turn, |event| self.serve(event, &mut changes));
        let mut end = TurnEnd::new(watch.py());
        for WatchChange { fd, direction, is_wanted } in changes {
            end.run(|| call(watch, (fd, direction == Direction::Write, is_wanted)).map(drop));
        }
        end.complete(&finished)
    }
}

impl Reactor {
    /// Builds a mutex whose connections this reactor drives.
    pub(crate) fn build(&self, builder: Builder) -> Result<RedisMutex, Error> {
        let queue = self.queue.clone();
        let opened = move |connection| queue.push(ReadyEvent::Io(IoEvent::Opened(connection)));
        event_loop::build(builder, opened)
    }

    fn ready(&self, fd: RawFd, changes: &mut Vec<WatchChange>) {
        if fd == self.wake_socket.as_raw_fd() {
            let _ = (&self.wake_socket).read(&mut [0; 64]);
            return;
        }
        let mut watched = lock(&self.watched);
        let Some(entry) = watched.get_mut(&fd) else {
            return;
        };
        if entry.connection.read_ready() {
            entry.flush(fd, changes);
        } else {
            for direction in [Direction::Write, Direction::Read] {
                changes.push(WatchChange { fd, direction, is_wanted: false });
            }
            lock(&self.closed).extend(watched.remove(&fd));
        }
    }

    fn serve(&self, event: IoEvent, changes: &mut Vec<WatchChange>) {
        match event {
            IoEvent::Flush(fd) => {
                if let Some(entry) = lock(&self.watched).get_mut(&fd) {
                    entry.flush(fd, changes);
                }
            }
            IoEvent::Opened(connection) => {
                let fd = connection.as_fd().as_raw_fd();
                let flusher = Waker::from(Arc::new(FlushWaker { queue: self.queue.clone(), fd }));
                let mut entry = WatchedConnection { connection, flusher, writing: false };
                changes.push(WatchChange { fd, direction: Direction::Read, is_wanted: true });
                entry.flush(fd, changes);
                lock(&self.watched).insert(fd, entry);
            }
        }
    }
}

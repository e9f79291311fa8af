//! Writes on a thread of its own: a full pipe, or a terminal that was stopped with Ctrl-S, blocks
//! that thread only.

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::{Errno, write};
use std::os::fd::AsFd;
use std::sync::mpsc::{SyncSender, channel, sync_channel};
use std::sync::{Arc, LazyLock, OnceLock};
use std::thread;
use std::time::Duration;

/// Lines beyond this limit are dropped. A run prints fewer lines than this in a week.
const MAX_QUEUED_LINES: usize = 1024;

enum WriterRequest {
    Text(String),
    /// Asks the writer thread to reply once all earlier messages are written.
    Flush(std::sync::mpsc::Sender<()>),
}

pub(super) type Destination = Arc<dyn AsFd + Send + Sync>;

/// A handle to a writer thread. Its clones share the thread and its queue.
#[derive(Clone)]
pub(super) struct BackgroundWriter {
    out: Destination,
    /// Empty until a message has started the writer thread.
    writer: Arc<OnceLock<SyncSender<WriterRequest>>>,
    /// Whether [`Self::finish`] has timed out once, after which it no longer waits.
    has_timed_out: bool,
}

impl BackgroundWriter {
    pub(super) fn new(out: Destination) -> Self {
        Self { out, writer: Arc::default(), has_timed_out: false }
    }

    /// Standard error has one queue, so its lines keep their order and one wait covers them all.
    pub(super) fn stderr() -> Self {
        static STDERR: LazyLock<BackgroundWriter> =
            LazyLock::new(|| BackgroundWriter::new(Arc::new(std::io::stderr())));
        STDERR.clone()
    }

    pub(super) fn emit(&self, text: String) {
        if self.writer.get().is_none()
            && let Some(writer) = start(self.out.clone())
        {
            let _ = self.writer.set(writer);
        }
        match self.writer.get() {
            Some(writer) => drop(writer.try_send(WriterRequest::Text(text))),
            // A limit on threads must not hide the error that it causes.
            None if has_room(&self.out) => write_all(&self.out, text.as_bytes()),
            None => {}
        }
    }

    /// Waits up to `timeout` for all queued text to be written. Returns whether it was.
    pub(super) fn wait(&self, timeout: Duration) -> bool {
        let (done, written) = channel();
        self.writer.get().is_none_or(|writer| {
            writer.try_send(WriterRequest::Flush(done)).is_ok()
                && written.recv_timeout(timeout).is_ok()
        })
    }

    /// Like [`Self::wait`], but returns at once if an earlier call has timed out.
    pub(super) fn finish(&mut self, timeout: Duration) {
        self.has_timed_out = self.has_timed_out || !self.wait(timeout);
    }
}

/// Spawns the writer thread.
fn start(out: Destination) -> Option<SyncSender<WriterRequest>> {
    let (writer, messages) = sync_channel(MAX_QUEUED_LINES);
    let work = move || {
        for message in messages {
            match message {
                WriterRequest::Text(text) => write_all(&out, text.as_bytes()),
                WriterRequest::Flush(done) => drop(done.send(())),
            }
        }
    };
    thread::Builder::new().name("writer".into()).spawn(work).ok().map(|_| writer)
}

/// Whether a line can be written without blocking.
fn has_room(out: &Destination) -> bool {
    poll(&mut [PollFd::new(out, PollFlags::OUT)], Some(&Timespec::default())) == Ok(1)
}

/// Ignores errors, so that a closed pipe does not stop the command.
fn write_all(out: &Destination, mut bytes: &[u8]) {
    while !bytes.is_empty() {
        match write(out, bytes) {
            Ok(count @ 1..) => bytes = &bytes[count..],
            Err(Errno::INTR) => {}
            Ok(0) | Err(_) => return,
        }
    }
}
